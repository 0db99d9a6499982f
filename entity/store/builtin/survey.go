package builtin

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/meshnode/meshnode/entity/internal/storage/agreement"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/replica"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/roster"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/call/outbound"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/rpc"
)

// probe asks a node for its report, and carries the sender's latest route.
type probe struct {
	Route  route
	Urgent bool // the sender is shutting down, is released, or conflicts with a recovery, so the leader should act now
}

// report describes a node's part in the store.
type report struct {
	Route    route // zero unless the node has used a store, or its directory belongs to one
	Zone     string
	Replicas int   // Config.Replicas
	Format   int   // the newest that it supports
	Wall     int64 // its wall clock, in Unix microseconds
	Leaving  bool
	Refusal  string // why it rejects requests as the leader

	Condition     condition
	Problem       string // why the directory's replica does not run
	Full          bool   // the problem is a full disk
	Status        *replica.Status
	Next          uint64 // the id with which it would join as a learner; 0 if it cannot now
	Joining       uint64 // the id of the new learner that it is opening, or 0
	Bootstrapping bool   // Init is in progress
	Conflicts     bool   // see directory.supersede
	Released      bool   // the leader may rebuild its replica in place; see repair.go
}

// runs reports whether the node runs the replica with the given id. r may be nil.
func (r *report) runs(id uint64) bool { return r != nil && r.Condition == running && r.Status.ID == id }

func (s *Store) isLeaving() bool {
	select {
	case <-s.node.Stopping():
		return true
	default:
		return false
	}
}

func (s *Store) report() *report {
	r := &report{Zone: s.zone, Replicas: s.cfg.Replicas, Format: s.format, Wall: s.wall().UnixMicro(), Leaving: s.isLeaving()}
	if s.dir != nil {
		s.dir.describe(r)
	}
	r.Route, _ = s.locator.known()
	switch {
	case !r.Status.Leads():
	case s.isSplitBrain():
		r.Refusal = errSplitBrain.Error()
	case !r.Status.Writable:
		r.Refusal = tooFewVoters(r.Status, s.cfg.Replicas)
	case r.Status.Full:
		r.Refusal = replica.ErrFull.Error()
	}
	return r
}

func (s *Store) serveProbe(_ context.Context, _ string, p *probe) (*report, error) {
	before := s.locator.current()
	s.learn(p.Route)
	if p.Urgent || s.locator.current() != before {
		pause.Wake(s.wake)
	}
	return s.report(), nil
}

// survey holds the answers to one round of probes.
type survey struct {
	route   route              // the locator's route after the round
	config  roster.Config      // the latest known configuration of the route's group
	reports map[string]*report // by node; a node that does not use the built-in store has an empty one
	slow    []string           // the nodes whose probes have timed out
}

// maxProbes limits the concurrent probes of a survey.
const maxProbes = 64

// survey probes the given nodes and those of the known replicas, and learns from their reports.
func (s *Store) survey(ctx context.Context, nodes ...string) *survey {
	known, config := s.locator.known()
	nodes = slices.Clone(nodes)
	for _, m := range config.Members {
		nodes = append(nodes, m.Node)
	}
	slices.Sort(nodes)
	result := &survey{reports: make(map[string]*report)}
	own := s.report()
	req := &probe{Route: known, Urgent: own.Leaving || own.Conflicts || own.Released}
	var mu sync.Mutex
	var probes sync.WaitGroup
	slots := make(chan struct{}, maxProbes)
	members := s.node.Members()
	for _, name := range slices.Compact(nodes) {
		if _, alive := members.Find(name); !alive || name == s.node.Name() {
			continue
		}
		slots <- struct{}{}
		probes.Go(func() {
			defer func() { <-slots }()
			r, timedOut := s.probe(ctx, name, req)
			mu.Lock()
			defer mu.Unlock()
			if r != nil {
				result.reports[name] = r
			} else if timedOut {
				result.slow = append(result.slow, name)
			}
		})
	}
	probes.Wait()
	result.reports[s.node.Name()] = s.report()
	result.route = s.locator.current()
	_, result.config = s.locator.known()
	return result
}

func (s *Store) surveyAll(ctx context.Context) *survey {
	return s.survey(ctx, s.node.Members().Names()...)
}

// probe returns a node's report, or nil if it does not answer.
func (s *Store) probe(ctx context.Context, name string, req *probe) (_ *report, timedOut bool) {
	r, err := probeMethod.Call(ctx, outbound.PlusLatency(s.mesh.caller), req, rpc.Peer(name), rpc.Timeout(s.cfg.ElectionTimeout/2))
	switch {
	case errors.Is(err, rpc.Unimplemented):
		return new(report), false
	case err != nil || r.Condition == running && r.Status == nil:
		return nil, errors.Is(err, rpc.DeadlineExceeded)
	}
	s.learn(r.Route)
	if r.Status != nil {
		s.locator.learnFrom(r.Status)
	}
	if r.Conflicts && r.Route.Group == s.locator.current().Group {
		s.peerConflicts.Store(true) // now, because the survey may wait for a silent member
	}
	return r, false
}

// learn adopts another node's route if it is newer. A node without a store prefers the one that the members
// announce as usable, so that it does not follow an old machine to an earlier store.
func (s *Store) learn(r route) {
	if known, _ := s.locator.known(); known.Store == 0 {
		members := s.node.Members().Members
		if i := slices.IndexFunc(members, func(m member.Info) bool { return agreement.Of(m).Usable }); i >= 0 {
			s.locator.prefer(agreement.Of(members[i]).Store)
		}
	}
	s.locator.learn(r)
	s.dir.supersede(s.locator.current().Group, false)
}

// nodes returns the names of the nodes that have answered and match, sorted.
func (v *survey) nodes(match func(*report) bool) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(v.reports)), func(name string) bool { return !match(v.reports[name]) })
}

func (v *survey) any(match func(*report) bool) bool { return len(v.nodes(match)) > 0 }

// leader returns the report of the leader, or nil if it has not answered or has stepped down.
func (v *survey) leader() *report {
	if r := v.reports[v.route.Leader]; r != nil && r.Condition == running && r.Status.Leads() && r.Status.Group == v.route.Group {
		return r
	}
	return nil
}

// presence classifies a replica by its node's report.
func (v *survey) presence(m roster.Member) roster.Presence {
	switch r := v.reports[m.Node]; {
	case r == nil || r.Condition == "" || r.Condition == failing || r.Condition == outdated || r.Condition == salvaging:
		return roster.Absent
	case r.Condition != opening && !r.runs(m.ID) && r.Next != m.ID, r.Joining != 0 && r.Joining != m.ID, r.runs(m.ID) && r.Status.NoRoom:
		return roster.Disowned
	case r.Leaving:
		return roster.Leaving
	}
	return roster.Present
}

func (v *survey) isUp(m roster.Member) bool {
	p := v.presence(m)
	return p == roster.Present || p == roster.Leaving
}

// whyDown explains why a replica is not up.
func (v *survey) whyDown(m roster.Member) string {
	switch r := v.reports[m.Node]; {
	case r == nil:
		return "unreachable"
	case r.Problem != "":
		return r.Problem
	case r.runs(m.ID):
		return "a snapshot does not fit beside its copy; the leader rebuilds it"
	case r.Condition == "":
		return "it runs without its data directory"
	}
	return "its data directory no longer holds the replica"
}

// outage returns why no leader can be elected, or nil if one can.
func (v *survey) outage() error {
	if len(v.config.Members) == 0 {
		return v.outageWithoutConfig()
	}
	if v.config.Slack(v.isUp) >= 0 {
		return nil
	}
	cause := store.ErrUnavailable
	missing := []string(nil)
	for _, m := range v.config.Members {
		if m.Votes() && !v.isUp(m) {
			missing = append(missing, fmt.Sprintf("%s (%s)", m.Node, v.whyDown(m)))
			if r := v.reports[m.Node]; r != nil && r.Full {
				cause = store.ErrFull
			}
		}
	}
	return fmt.Errorf("%w: no majority of its %d voters; missing: %s", cause, v.config.Voters(), strings.Join(missing, ", "))
}

func (v *survey) outageWithoutConfig() error {
	broken := v.nodes(func(r *report) bool { return r.Problem != "" })
	switch {
	case v.any(func(r *report) bool { return r.Condition == opening }):
		return nil
	case len(broken) > 0:
		return fmt.Errorf("%w: no reachable node has a usable copy; %s: %s", store.ErrUnavailable, broken[0], v.reports[broken[0]].Problem)
	case v.route.Store != 0:
		return fmt.Errorf("%w: none of its voters is reachable", store.ErrUnavailable)
	case !v.any(func(r *report) bool { return r.Condition != "" }):
		return fmt.Errorf("%w: no reachable node has a data directory (--data-dir) to hold it", store.ErrUnavailable)
	}
	return fmt.Errorf("%w: no reachable node holds it; in a new cluster, run 'meshnode store init', and otherwise check 'meshnode members'", store.ErrUnavailable)
}

// searchWidth is the number of random members that a search asks besides the known replicas. Any
// node that uses the store knows the leader.
const searchWidth = 16

// search probes the known replicas and some random members to find the leader.
func (s *Store) search(ctx context.Context) searchResult {
	names := slices.Clone(s.node.Members().Names())
	if len(names) > searchWidth { // a random window
		start := int(newID() % uint64(len(names)))
		names = slices.Concat(names[start:], names[:start])
	}
	v := s.survey(ctx, append(names[:min(len(names), searchWidth)], s.locator.current().Leader)...)
	f := searchResult{answered: v.leader() != nil, outage: v.outage()}
	f.exists = v.any(func(r *report) bool { return r.Route.Store == v.route.Store })
	followers := v.nodes(func(r *report) bool {
		return r.Condition == running && r.Status.Group == v.route.Group && r.Status.Leader != 0 && r.Status.Term == v.route.Term
	})
	followers = slices.DeleteFunc(followers, func(name string) bool { return name == s.node.Name() })
	f.followerReachesLeader = len(followers) > 0 && v.reports[v.route.Leader] == nil
	return f
}
