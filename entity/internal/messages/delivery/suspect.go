package delivery

import (
	"context"
	"math"
	"sync"
	"time"

	"github.com/meshnode/meshnode/rpc"
)

// suspicion says how likely it is that a message crashes processes. It is stored in store.Progress.Crashes.
//
// A message is a suspect if it was still Claimed when a node claimed it: the process that delivered or executed it
// has exited. Most crashes have other causes, so all new suspects run again at once. Those that see another crash
// run in ever smaller groups, one group at a time in the cluster; see turns. A suspect that completes is cleared, and
// only a crash while it ran alone counts against it for good. So poison causes at most six crashes.
//
// A crashed process cannot record anything, so a suspect stores the next suspicion before it runs.
type suspicion int

const (
	inAnyGroup suspicion = iota
	inLargeGroup
	inSmallGroup
	alone
	// crashedAlone is not yet a verdict, because calls and messages that are no suspects can cause a crash too.
	crashedAlone
	poison
)

// The sizes of groups.
const (
	anyGroup   = math.MaxInt32
	largeGroup = 64
	smallGroup = 8
)

// maxGroup returns how many suspects may run together with this one, including itself.
func (s suspicion) maxGroup() int {
	switch s {
	case inAnyGroup:
		return anyGroup
	case inLargeGroup:
		return largeGroup
	case inSmallGroup:
		return smallGroup
	default:
		return 1
	}
}

// afterCrash returns the suspicion after a crash in a group of the given size.
func (s suspicion) afterCrash(group int) suspicion {
	next := s + 1
	if group == 1 {
		return max(next, crashedAlone)
	}
	for next < alone && next.maxGroup() >= group { // such a group would tell nothing new
		next++
	}
	return next
}

// turnTimeout is how long a suspect waits for its turn before it is postponed.
const turnTimeout = 10 * time.Second

// awaitTurn waits until a suspect may run, and stores what a crash would mean for it. If it returns false,
// the attempt has ended. Otherwise call a.endTurn once the outcome is recorded.
func (a *attempt) awaitTurn() bool {
	m := &a.message
	current := suspicion(m.Crashes)
	var granted turn
	var timeout time.Duration
	var err error
	a.withLease(a.claims, func(ctx context.Context) {
		policy, _ := a.policies.of(ctx, m.Method, m.Target.Key)
		timeout = callTimeout(policy)
		ctx, cancel := context.WithTimeout(ctx, turnTimeout)
		defer cancel()
		granted, err = takeTurn(ctx, a.node, current.maxGroup())
	})
	if err != nil {
		// An interceptor that rejects the stream must not keep suspects from ever running.
		if !isPermanent(rpc.AsError(err)) {
			a.postponeUnsent(a.retryDelay())
			return false
		}
		granted = turn{group: current.maxGroup(), end: func() {}}
	}

	end := sync.OnceFunc(granted.end)
	expiry := time.AfterFunc(timeout+lease, end) // a node that has lost its store must not keep the turn
	a.endTurn = func() {
		expiry.Stop()
		end()
	}
	a.suspicion = current.afterCrash(granted.group)
	return a.commit(a.renewal()) == nil
}

// retryDelay returns when to ask for a turn again. A node that is leaving hands the message over at once.
func (a *attempt) retryDelay() time.Duration {
	if a.claims.Err() != nil {
		return 0
	}
	return idlePoll
}
