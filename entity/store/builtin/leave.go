package builtin

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/meshnode/meshnode/entity/store/builtin/internal/roster"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/rpc"
)

var errNotReplaced = errors.New("no spare has taken over this node's copy of the store, so keep its data directory; " +
	"before you discard a machine, run 'meshnode drain'")

// leaveElections is the number of election timeouts for which a leaving voter waits for a leader.
const leaveElections = 8

// leave delays the exit of a voter's node until the leadership is handed off. If the other voters could
// not lose another, it also waits until a spare has replaced it. It fails if there is a spare, but the
// store has no majority without this node. Without a spare it only warns, because waiting cannot help.
func (s *Store) leave(ctx context.Context) error {
	if deadline, ok := ctx.Deadline(); ok { // reserve a quarter of the time for the node's own shutdown
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(deadline)*3/4)
		defer cancel()
	}
	candidates := make(map[string]bool) // the nodes that could take a copy, by their latest reports
	for leaderSeen := time.Now(); ; {
		r := s.dir.current()
		if r == nil {
			return nil
		}
		id, v := r.Status().ID, s.surveyAll(s.ctx) // with ctx, the last survey would find nobody
		situation, _ := s.situation(v)
		if situation != nil && situation.MayLeave(id) {
			if v.config.Slack(func(m roster.Member) bool { return v.describeReplica(m).Healthy }) < 0 {
				s.log.Warn().Msg("leaving although the store's quorum depends on this node")
			}
			return nil
		}
		for name, report := range v.reports {
			candidates[name] = report.Next != 0 && !report.Leaving && !v.isVoter(report)
		}
		mayBeSlow := func(m membership.Member) bool { return v.reports[m.Name] == nil && m.State != membership.StateDraining }
		outageConfirmed := v.outage() != nil && !slices.ContainsFunc(s.node.Members().Members, mayBeSlow)
		expired := !pause.Sleep(ctx, 2*minRound)
		if v.leader() != nil {
			leaderSeen = time.Now()
		} else if outageConfirmed || expired || time.Since(leaderSeen) > leaveElections*s.cfg.ElectionTimeout {
			stays := func(m membership.Member) bool { return candidates[m.Name] && m.State != membership.StateDraining }
			if self, _ := v.config.Member(id); self.Votes() && slices.ContainsFunc(s.node.Members().Members, stays) {
				return errNotReplaced
			}
			return nil
		}
		if expired {
			return s.leaveEarly(v)
		}
	}
}

// leaveEarly fails unless the remaining voters can complete the spare's copy without this node.
func (s *Store) leaveEarly(v *survey) error {
	if v.config.Slack(v.isWhole) < 0 {
		return errNotReplaced
	}
	s.log.Warn().Msg("leaving while a spare still copies the store from the other voters; keep this data directory until 'meshnode store status' succeeds")
	return nil
}

func (v *survey) isVoter(r *report) bool {
	return slices.ContainsFunc(v.config.Members, func(m roster.Member) bool { return m.Votes() && r.runs(m.ID) })
}

// giveUpCopy blocks until a spare has replaced the replica of this cordoned node. It fails if there is no spare.
func (s *Store) giveUpCopy(ctx context.Context) error {
	name := s.node.Name()
	why := "the store has no leader"
	for s.isCordoned(name) {
		v := s.surveyAll(ctx)
		situation, _ := s.situation(v)
		switch {
		case v.route.Store == 0 && s.report().Condition == empty:
			return nil
		case situation == nil:
		case !slices.ContainsFunc(situation.Replicas, func(r roster.Replica) bool { return r.Node == name }):
			return nil
		case len(situation.Spares) == 0 && len(situation.Replicas) <= situation.Target && len(v.reports) == len(s.node.Members().Members):
			return rpc.Errorf(rpc.FailedPrecondition, "%s has handed off its keys, but no spare can take its copy of the store, so keep its data directory; "+
				"start another node with a data directory, and drain it again", name)
		default:
			why = "a spare is still copying the data"
		}
		if !pause.Sleep(ctx, busyRound) {
			return rpc.Errorf(rpc.DeadlineExceeded, "%s has handed off its keys, but not yet its copy of the store: %s; drain it again to wait longer", name, why)
		}
	}
	return rpc.Errorf(rpc.Aborted, "%s was uncordoned meanwhile", name)
}

// whyBehind returns a reason until the replica that this node had at its start is a healthy voter, or has
// been replaced. Only then may a rolling restart stop the next node.
func (s *Store) whyBehind(ctx context.Context) string {
	if s.dir == nil || s.caughtUp.Load() {
		return ""
	}
	v := s.survey(ctx, s.locator.current().Leader)
	for _, m := range v.config.Members {
		if m.Node == s.node.Name() && (!m.Votes() || v.leader() == nil || !v.describeReplica(m).Healthy) {
			return "its copy of the store has not caught up yet"
		}
	}
	s.caughtUp.Store(v.leader() != nil)
	return ""
}
