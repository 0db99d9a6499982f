package builtin

import (
	"context"
	"sync"
	"time"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/replica"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/roster"
	"github.com/meshnode/meshnode/internal/base/pause"
)

// route names the latest known leader. Leader is empty if there is none, and Group is zero if no
// store is known.
type route struct {
	replica.Group
	Term   uint64
	Leader string
}

// searchResult is the outcome of one search for the leader.
type searchResult struct {
	answered              bool  // the leader has answered
	exists                bool  // some node holds the known store
	followerReachesLeader bool  // the leader has not answered this node, but a follower is in contact with it
	outage                error // why no leader can be elected; nil if one can
}

// locator tracks which store this node uses, and its leader.
//
// Invariant: within one store, the route's epoch and term never decrease. Once pinned, the store
// never changes, so two stores do not merge through a node that has used one of them.
type locator struct {
	search func(context.Context) searchResult
	grace  time.Duration // the election timeout; the unit of the thresholds below
	wanted chan struct{} // receives a value when a search should run

	mu      sync.Mutex
	route   route
	pinned  bool
	config  roster.Config // the latest known configuration of the route's group
	changed chan struct{} // closed when learn adopts a route

	latest       searchResult
	missingSince time.Time // when searches began to fail; zero once the leader is found
	searched     time.Time // when latest was recorded
}

const (
	// searchGap is the shortest pause between searches.
	searchGap = 20 * time.Millisecond
	// searchTTL is how long a search result is valid, in addition to one grace period.
	searchTTL = 3 * time.Second
)

// Thresholds for a missing leader, in grace periods. After one, requests fail if there is no quorum.
const (
	slowSearchAfter = 3 // searches become less frequent
	noQuorumAfter   = 5 // callers stop retrying; it exceeds a failover, so late probes fail no call
)

// noQuorum adds store.ErrNoQuorum to an error, and keeps its text.
type noQuorum struct{ error }

func (e noQuorum) Unwrap() []error { return []error{e.error, store.ErrNoQuorum} }

func newLocator(search func(context.Context) searchResult, grace time.Duration) *locator {
	return &locator{search: search, grace: grace, wanted: make(chan struct{}, 1), changed: make(chan struct{})}
}

// run searches on request until ctx is done.
func (l *locator) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-l.wanted:
		}
		before := l.current()
		if l.record(before, l.search(ctx)) {
			pause.Sleep(ctx, l.grace/3)
		} else {
			pause.Sleep(ctx, searchGap)
		}
	}
}

// record saves the result of a search, unless the route has changed since the search began. It
// reports whether the leader has been missing for slowSearchAfter.
func (l *locator) record(before route, f searchResult) (slowDown bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.route != before {
		return false
	}
	if !f.exists && !l.pinned {
		l.route = route{}
		l.config = roster.Config{}
	}
	if f.answered {
		l.missingSince = time.Time{}
	} else if !l.isMissingLocked() {
		l.missingSince = time.Now()
	}
	l.latest = f
	l.searched = time.Now()
	return !f.answered && time.Since(l.missingSince) >= slowSearchAfter*l.grace
}

// isMissingLocked reports whether a recent search has failed to find the leader.
func (l *locator) isMissingLocked() bool {
	return !l.missingSince.IsZero() && time.Since(l.searched) <= searchTTL+l.grace
}

func (l *locator) current() route {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.route
}

// known returns the route that this node advertises, which is zero unless it is pinned, and the
// latest known configuration.
func (l *locator) known() (route, roster.Config) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.pinned {
		return route{}, l.config
	}
	return l.route, l.config
}

// target returns where a request should go, or the reason why it should fail at once.
func (l *locator) target() (route, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.isMissingLocked() {
		return l.route, nil
	}
	pause.Wake(l.wanted)
	switch missing := l.searched.Sub(l.missingSince); {
	case l.latest.followerReachesLeader: // Either the transport finds a relay, or the followers elect another leader.
	case missing >= noQuorumAfter*l.grace && l.latest.outage != nil:
		return l.route, noQuorum{l.latest.outage}
	case missing >= l.grace:
		return l.route, l.latest.outage
	}
	return l.route, nil
}

// await requests a search, and waits up to d for the route to change from old.
func (l *locator) await(ctx context.Context, old route, d time.Duration) {
	pause.Wake(l.wanted)
	l.mu.Lock()
	changed := l.changed
	same := l.route.Group == old.Group && l.route.Leader == old.Leader
	l.mu.Unlock()
	if !same {
		return
	}
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-changed:
	case <-timer.C:
	case <-ctx.Done():
	}
}

// confirm records that the target has executed a request.
func (l *locator) confirm(to route) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.pinLocked(to.Group)
	l.missingSince = time.Time{}
}

// pin binds this node to the group's store, unless the group is zero or the node is already pinned.
func (l *locator) pin(group replica.Group) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.pinLocked(group)
}

func (l *locator) pinLocked(group replica.Group) {
	if l.pinned || group.Store == 0 {
		return
	}
	l.pinned = true
	if l.route.Store != group.Store {
		l.route = route{Group: group}
		l.config = roster.Config{}
	}
}

// prefer makes a node that is not pinned yet look for the given store.
func (l *locator) prefer(id uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.pinned && l.route.Store != id {
		l.route = route{Group: replica.Group{Store: id}}
		l.config = roster.Config{}
	}
}

// learn adopts a route if it is newer than the known one.
func (l *locator) learn(r route) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch old := l.route; {
	case r.Store == 0 || old.Store != 0 && r.Store != old.Store || r.Epoch < old.Epoch:
		return
	case r.Group != old.Group:
		l.config = roster.Config{}
	case r.Leader == "" || r.Term <= old.Term:
		return
	}
	l.route = r
	l.missingSince = time.Time{}
	close(l.changed)
	l.changed = make(chan struct{})
}

// learnFrom adopts a replica's leader and configuration if they are newer than the known ones.
func (l *locator) learnFrom(s *replica.Status) {
	r := route{Group: s.Group}
	if leader, ok := s.Config.Member(s.Leader); ok {
		r.Term = s.Term
		r.Leader = leader.Node
	}
	l.learn(r)
	l.mu.Lock()
	defer l.mu.Unlock()
	if s.Group == l.route.Group && s.Config.Index > l.config.Index {
		l.config = s.Config
	}
}
