package builtin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/meshnode/meshnode/entity/store/builtin/internal/kv"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/replica"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/roster"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/rpc"
)

// A replica is rebuilt in place if it is damaged or copied, or if a second copy does not fit on its volume:
//
//  1. The other voters scrub their copies.
//  2. If those that are whole form a majority, the replica's node is released for releaseFor.
//  3. The leader adds that node as a new learner, which empties its directory.
//
// A spare needs none of this, because the old replica stays until the new one votes.
const (
	releaseFor   = 30 * time.Second
	scrubTimeout = 12 * time.Hour
)

// isDamaged reports whether the node's copy is known to be damaged, whether or not it runs. r may be nil.
func (r *report) isDamaged() bool {
	return r != nil && (r.Condition == damaged || r.Condition == salvaging || r.Status != nil && r.Status.Damage != "")
}

// needsRebuild reports whether the node has data that cannot serve as a healthy replica. r may be nil.
func (r *report) needsRebuild() bool {
	return r.isDamaged() || r != nil && (r.Condition == copied || r.Status != nil && r.Status.NoRoom)
}

// isWhole reports whether a replica follows the leader, stays, and has no known damage.
func (v *survey) isWhole(m roster.Member) bool {
	r := v.reports[m.Node]
	return r.runs(m.ID) && !r.Released && !r.isDamaged() && v.describeReplica(m).Healthy
}

// hasWholeMajorityWithout reports whether the voters on other nodes form a whole majority, and none is being replaced.
func (v *survey) hasWholeMajorityWithout(node string) bool {
	settled := len(v.config.Members) == v.config.Voters()
	return settled && v.config.Slack(func(m roster.Member) bool { return m.Node != node && v.isWhole(m) }) >= 0
}

// quorumNeedsDamaged reports whether the quorum depends on a damaged voter.
func (v *survey) quorumNeedsDamaged() bool {
	isDamaged := func(m roster.Member) bool { return v.reports[m.Node].isDamaged() }
	return slices.ContainsFunc(v.config.Members, isDamaged) && v.config.Slack(func(m roster.Member) bool { return v.isUp(m) && !isDamaged(m) }) < 0
}

// containDamage keeps the damaged voters running while the quorum needs them, and starts to rebuild one otherwise.
func (s *Store) containDamage(leader *replica.Replica, v *survey) {
	var avoid []kv.Gap
	needed := v.quorumNeedsDamaged()
	for _, m := range v.config.Members {
		if r := v.reports[m.Node]; needed && r.runs(m.ID) {
			avoid = append(avoid, r.Status.Gaps...)
		}
	}
	leader.Avoid(avoid)
	s.quorumNeedsDamaged.Store(needed)

	i := slices.IndexFunc(v.config.Members, func(m roster.Member) bool {
		return v.reports[m.Node].needsRebuild() && v.hasWholeMajorityWithout(m.Node)
	})
	if i < 0 || v.any(func(r *report) bool { return r.Released }) || s.repairing.Swap(true) {
		return
	}
	s.workers.Go(func() {
		defer s.repairing.Store(false)
		err := s.release(s.ctx, v.config.Members[i])
		if pause.Wake(s.wake); err != nil && s.ctx.Err() == nil {
			s.log.Warn().Err(err).Str("member", v.config.Members[i].Node).Msg("cannot rebuild a copy of the store")
			pause.Sleep(s.ctx, settledInterval)
		}
	})
}

// release lets the leader rebuild a replica in place, once the others have proved to be a whole majority.
func (s *Store) release(ctx context.Context, target roster.Member) error {
	v := s.survey(ctx)
	others := slices.DeleteFunc(slices.Clone(v.config.Members), func(m roster.Member) bool { return m.Node == target.Node || !v.isWhole(m) })
	failed := s.scrub(ctx, others)
	v = s.survey(ctx)
	verified := func(m roster.Member) bool { return slices.Contains(others, m) && failed[m.Node] == nil && v.isWhole(m) }
	if _, isMember := v.config.Member(target.ID); !isMember { // A spare has replaced it meanwhile.
		return nil
	}
	if v.reports[target.Node] == nil {
		return errors.New("its node does not answer")
	}
	if v.config.Slack(verified) < 0 {
		return errors.New("the other voters do not form a verified majority")
	}
	_, err := releaseMethod.Call(ctx, s.mesh.caller, &v.reports[target.Node].Next, rpc.Peer(target.Node))
	return err
}

// scrub verifies replicas at once. It returns the errors of those that could not finish, by node.
func (s *Store) scrub(ctx context.Context, members []roster.Member) map[string]error {
	errs := make([]error, len(members))
	var all sync.WaitGroup
	for i, m := range members {
		all.Go(func() {
			_, errs[i] = scrubMethod.Call(ctx, s.mesh.caller, nil, rpc.Peer(m.Node), rpc.Timeout(scrubTimeout))
		})
	}
	all.Wait()
	failed := map[string]error{}
	for i, m := range members {
		if errs[i] != nil {
			failed[m.Node] = errs[i]
		}
	}
	return failed
}

// serveRelease takes the report.Next that the caller has seen, so that it cannot release a later replica.
func (s *Store) serveRelease(ctx context.Context, _ string, next *uint64) (*struct{}, error) {
	if s.dir == nil || !s.dir.release(*next) {
		return nil, rpc.Errorf(rpc.Unavailable, "its directory has failed or changed lately; try again in a minute")
	}
	s.survey(ctx) // wakes the leader
	pause.Wake(s.wake)
	return nil, nil
}

// onReplica returns the handler of a task for this node's replica.
func (s *Store) onReplica(task func(*replica.Replica, context.Context) error) func(context.Context, string, *struct{}) (*struct{}, error) {
	return func(ctx context.Context, _ string, _ *struct{}) (*struct{}, error) {
		r := s.dir.current()
		if r == nil {
			return nil, rpc.Errorf(rpc.Unavailable, "its replica does not run")
		}
		if err := task(r, ctx); err != nil {
			return nil, rpc.Errorf(rpc.Unavailable, "%v", err)
		}
		return nil, nil
	}
}

func (s *Store) serveVerify(ctx context.Context, _ *struct{}) (*admin.StoreStatusReply, error) {
	v := s.surveyAll(ctx)
	failed := s.scrub(ctx, v.config.Members)
	compared := s.compareNow(ctx)
	status, err := s.serveStatus(ctx, nil)
	for _, w := range compared {
		if !slices.Contains(status.Warnings, w) {
			status.Warnings = append(status.Warnings, w)
		}
	}
	for _, node := range slices.Sorted(maps.Keys(failed)) {
		text := fmt.Sprintf("the copy on %s was not verified: %s", node, rpc.AsError(failed[node]).Message)
		status.Warnings = append(status.Warnings, admin.Warning{Type: admin.ScrubOverdue, Node: node, Text: text})
	}
	return status, err
}

// serveCompact compacts one replica after the other, so that at most one is slowed down or rebuilt.
func (s *Store) serveCompact(ctx context.Context, _ *struct{}) (*admin.StoreStatusReply, error) {
	v := s.surveyAll(ctx)
	if len(v.config.Members) == 0 {
		return nil, rpc.Errorf(rpc.Unavailable, "%v", v.outage())
	}
	var failed []string
	for _, m := range v.config.Members {
		if err := s.compact(ctx, m); err != nil {
			failed = append(failed, fmt.Sprintf("%s (%s)", m.Node, rpc.AsError(err).Message))
		}
	}
	if len(failed) > 0 {
		return nil, rpc.Errorf(rpc.Unavailable, "cannot compact the copy on %s", strings.Join(failed, ", "))
	}
	return s.serveStatus(ctx, nil)
}

func (s *Store) compact(ctx context.Context, m roster.Member) error {
	v := s.awaitSettled(ctx)
	if _, isMember := v.config.Member(m.ID); !isMember { // An earlier command has had it rebuilt.
		return ctx.Err()
	}
	r := v.reports[m.Node]
	if !r.runs(m.ID) || r.Status.Shortfall == 0 {
		_, err := compactMethod.Call(ctx, s.mesh.caller, nil, rpc.Peer(m.Node), rpc.Timeout(time.Hour))
		return err
	}
	if err := s.release(ctx, m); err != nil {
		return rpc.Errorf(rpc.ResourceExhausted, "its volume lacks %d MiB for a second copy, and it cannot be rebuilt in place: %v", r.Status.Shortfall>>20+1, err)
	}
	if _, remains := s.awaitSettled(ctx).config.Member(m.ID); remains {
		return rpc.Errorf(rpc.Unavailable, "it was not rebuilt; see 'meshnode store status'")
	}
	return nil
}

// awaitSettled waits until no replica is being rebuilt, or ctx is done.
func (s *Store) awaitSettled(ctx context.Context) *survey {
	for {
		v := s.survey(ctx)
		rebuilding := len(v.config.Members) > v.config.Voters() || v.any(func(r *report) bool { return r.Released || r.Joining != 0 })
		if !rebuilding || v.outage() != nil || !pause.Sleep(ctx, busyRound) {
			return v
		}
	}
}

// Capacity returns about how many bytes of data fit on each voter, or 0 if that is unknown. It is unstable: only a restore needs it.
func (s *Store) Capacity(ctx context.Context) (bytes int64, err error) {
	v := s.survey(ctx)
	for _, m := range v.config.Members {
		if r := v.reports[m.Node]; r.runs(m.ID) && r.Status.Capacity > 0 {
			bytes = min(cmp.Or(bytes, r.Status.Capacity), r.Status.Capacity)
		}
	}
	return bytes, v.outage()
}
