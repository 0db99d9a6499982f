package node

import (
	"time"

	"github.com/meshnode/meshnode/router"
)

const (
	minClaimPause = 10 * time.Millisecond // after a round without progress, doubling each time
	maxClaimPause = 100 * time.Millisecond
	stuckPause    = 8 * minClaimPause // a search whose pause has grown to this is stuck
	finalRounds   = 4                 // after the time is up
)

// searchEnd is how a search has ended.
type searchEnd uint8

const (
	searchDone    searchEnd = iota // every partition has a record here
	searchPaused                   // some may have none yet
	searchDropped                  // nothing is to be told: the table has changed, for example
)

// searchTime is how long a search waits for former owners.
type searchTime struct {
	patience time.Duration
	due      time.Time
}

func newSearchTime(patience time.Duration) *searchTime {
	return &searchTime{patience, time.Now().Add(patience)}
}

// resolveOwners makes this node the end of the chain of every partition in gained, within the given
// time. That time begins anew while state is on its way to a former owner, which has a bound of its
// own. before is the table before v's, or nil if there was none. While the search is stuck, it asks
// pauses, with the number of open partitions, whether to return early. pauses may be nil.
func (k *keyspace) resolveOwners(v *view, before *router.Table, gained []uint32, t *searchTime, pauses func(open int) bool) searchEnd {
	eager := k.cfg.Sim.Hooks.Planted().EagerClaim
	s := &search{keyspace: k, v: v, silent: make(map[string]bool), plain: make(map[string]bool), final: eager}
	if !s.alone(func() { s.begin(before, gained) }) {
		return searchDropped
	}
	for pause, left := minClaimPause, finalRounds; len(s.open) > 0; {
		progress := false
		s.coming = false
		if !s.alone(func() { progress = s.round() }) {
			return searchDropped
		}
		if s.coming && !eager {
			t.due, s.final = time.Now().Add(t.patience), false
		}
		switch {
		case len(s.open) == 0:
		case s.final && (!progress || left == 0):
			if !s.alone(s.giveUp) {
				return searchDropped
			}
		case s.final:
			left--
		case !time.Now().Before(t.due):
			s.final = true
		case progress:
			pause = minClaimPause
		case pause >= stuckPause && pauses != nil && pauses(len(s.open)):
			return searchPaused
		default:
			s.wait(pause)
			pause = min(2*pause, maxClaimPause)
		}
	}
	return searchDone
}

// alone runs one step of the search while the searches of other hooks wait. So none has to wait
// for the end of another. It reports whether the search is still of use.
func (s *search) alone(step func()) bool {
	k := s.keyspace
	select {
	case k.chain.resolving <- struct{}{}:
		defer func() { <-k.chain.resolving }()
	case <-k.ctx.Done():
		return false
	}
	if s.outdated() {
		return false
	}
	s.forgetFound() // by another hook
	step()
	return !s.outdated()
}

// outdated reports whether the table has changed since the search began, or the node is ending.
func (s *search) outdated() bool {
	k := s.keyspace
	return k.ctx.Err() != nil || !same(k.tableIn(k.view.Load()), k.tableIn(s.v))
}

// wait waits for a change of the view, but no longer than pause.
func (s *search) wait(pause time.Duration) {
	timer := time.NewTimer(pause)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-s.keyspace.view.Load().changed:
	case <-s.keyspace.ctx.Done():
	}
}
