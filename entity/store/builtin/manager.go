package builtin

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/meshnode/meshnode/entity/store/builtin/internal/replica"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/roster"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/state"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/membership"
)

// Pauses between the manager's rounds.
const (
	minRound  = 10 * time.Millisecond  // even if an event wakes the manager
	busyRound = 100 * time.Millisecond // while a change is in progress
	idleRound = time.Second
)

// settledInterval is the pause between the rounds while all voters are healthy.
const settledInterval = 4 * time.Second

// fullSurveyInterval is the maximum interval between the leader's surveys of all members.
const fullSurveyInterval = 10 * time.Second

// manage maintains the voters whenever this node leads, until the store is closed.
func (s *Store) manage() {
	var nextFull time.Time // when to probe all members again
	for stopping := s.node.Stopping(); ; {
		changed := s.node.Changed()
		wait := idleRound
		s.dir.supersede(s.locator.current().Group, false)
		if r := s.dir.current(); s.dir.conflicts() {
			s.announceSplitBrain(r)
		} else if r != nil && r.Status().Leads() {
			wait = s.manageOnce(r, &nextFull)
		} else {
			s.peerConflicts.Store(false)
			s.quorumNeedsDamaged.Store(false)
			if r != nil && r.Status().Leader == 0 {
				pause.Wake(s.locator.wanted) // the replica may have been removed or superseded
			}
		}
		if !pause.Sleep(s.ctx, minRound) {
			return
		}
		select {
		case <-time.After(wait):
			continue
		case <-stopping:
			stopping = nil
		case <-changed:
		case <-s.wake:
		case <-s.ctx.Done():
		}
		nextFull = time.Time{}
	}
}

// manageOnce starts at most one change, and returns when to plan again.
func (s *Store) manageOnce(r *replica.Replica, nextFull *time.Time) (wait time.Duration) {
	before := r.Status()
	full := !time.Now().Before(*nextFull)
	var v *survey
	if full {
		v, *nextFull = s.surveyAll(s.ctx), time.Now().Add(fullSurveyInterval)
		s.peerConflicts.Store(len(v.conflictingNodes()) > 0)
		if len(v.reports) < len(s.node.Members().Names()) {
			*nextFull = time.Now().Add(idleRound) // a new member answers only when it knows this one
		}
	} else {
		v = s.survey(s.ctx)
	}
	// A report that is older than the configuration may propose an id that has been used since.
	situation, leader := s.situation(v)
	if situation == nil || leader.Identity != before.Identity || leader.Term != before.Term || leader.Config.Index != before.Config.Index {
		return busyRound
	}
	if s.peerConflicts.Load() { // a spare may hold the other history
		*nextFull = time.Time{}
		return idleRound
	}
	s.containDamage(r, v)
	if change := situation.Plan(); !change.IsZero() {
		r.Reconfigure(s.ctx, leader, change)
		*nextFull = time.Time{}
		return busyRound
	}
	if situation.IsSettled() && !v.any((*report).isDamaged) {
		return min(settledInterval, time.Until(*nextFull))
	}
	if soon := time.Now().Add(idleRound); soon.Before(*nextFull) {
		*nextFull = soon
	}
	if len(leader.Config.Members) > leader.Config.Voters() {
		return busyRound
	}
	return idleRound
}

// propose executes a request of the manager on its replica. After a failure, the next round tries again.
func (s *Store) propose(r *replica.Replica, req *state.Request) error {
	ctx, cancel := context.WithTimeout(s.ctx, s.cfg.ElectionTimeout)
	defer cancel()
	_, err := r.Execute(ctx, req.Encode(), replica.Sender{})
	return err
}

// situation returns the planner's input, and the leader's status that it is based on. It is nil if no
// leader has answered, or if a change of the voters is in progress.
func (s *Store) situation(v *survey) (*roster.Situation, *replica.Status) {
	leader := v.leader()
	if leader == nil || leader.Status.Config.Joint() {
		return nil, nil
	}
	status := leader.Status
	situation := &roster.Situation{Leader: status.ID, Target: v.replicas(), ReplaceAfter: s.cfg.ReplaceAfter}
	for _, m := range status.Config.Members {
		progress := status.Progress[m.ID]
		unwanted := s.isCordoned(m.Node)
		if r := v.reports[m.Node]; r != nil {
			m.Zone = r.Zone
			unwanted = unwanted || r.runs(m.ID) && (r.isDamaged() || r.Released)
		} else if m.Voter && progress.Silent < s.cfg.ElectionTimeout { // it runs, but its Config.Replicas is unknown
			situation.Target = max(situation.Target, status.Config.Voters())
		}
		situation.Replicas = append(situation.Replicas, roster.Replica{
			Member: m, Presence: v.presence(m), Silent: progress.Silent, CaughtUp: progress.CaughtUp, Cordoned: unwanted,
		})
	}
	for _, name := range slices.Sorted(maps.Keys(v.reports)) {
		if !s.isCordoned(name) && !leader.isDamaged() && v.isSpare(name, status) { // A damaged leader cannot send a snapshot.
			situation.Spares = append(situation.Spares, roster.Member{ID: v.reports[name].Next, Node: name, Zone: v.reports[name].Zone})
		}
	}
	return situation, status
}

func (s *Store) isCordoned(name string) bool {
	m, _ := s.node.Members().Find(name)
	return m.State == membership.StateCordoned
}

// isSpare reports whether the leader may add a node as a learner, which empties its directory.
func (v *survey) isSpare(name string, leader *replica.Status) bool {
	r := v.reports[name]
	_, invited := leader.Config.Member(r.Next)
	hasData := slices.ContainsFunc(leader.Config.Members, func(m roster.Member) bool { return r.runs(m.ID) || m.Node == name && m.Votes() && r.needsRebuild() })
	if hasData && (!r.Released || r.Status.Leads() || !v.hasWholeMajorityWithout(name)) {
		return false
	}
	return r.Next != 0 && !invited && !r.Leaving && r.Format >= leader.Format && (r.Route.Store == 0 || r.Route.Group == leader.Group)
}

// replicas returns the requested number of voters: the highest among the voters' nodes, so that one
// misconfigured leader cannot shrink the group.
func (v *survey) replicas() (n int) {
	for _, m := range v.config.Members {
		if r := v.reports[m.Node]; r != nil && m.Voter {
			n = max(n, r.Replicas)
		}
	}
	return n
}
