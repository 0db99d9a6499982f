package node

import (
	"time"

	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/internal/execution"
	"github.com/meshnode/meshnode/internal/mesh"
	"github.com/meshnode/meshnode/rpc"
)

// observe tells the observer of the call how an attempt at a peer ended. start counts from the
// node's start.
func (cc *clientCall) observe(t *attempt, start time.Duration, o outcome, owner string, err error) {
	cc.tell(rpc.Attempt{
		Began: cc.calling.started.Add(start), Ended: time.Now(), Node: t.name, Owner: owner, Hedge: cc.isHedge,
		Outcome: cc.observed(o, err), Err: err,
	})
}

// observed returns the outcome of the latest attempt as observers know it.
func (cc *clientCall) observed(o outcome, err error) string {
	switch {
	case o == redirect:
		return execution.AttemptRedirected
	case o == unsent:
		return execution.AttemptUnsent
	case err != nil && err != error(cc.answer):
		return execution.AttemptUnknown
	case err != nil && cc.refused:
		return execution.AttemptRefused
	}
	switch cc.served {
	case mesh.ServedByReplica:
		return execution.AttemptTakenOver
	case mesh.Relayed:
		return execution.AttemptRelayed
	case mesh.Spilled:
		return execution.AttemptSpilled
	}
	return execution.AttemptAnswered
}

// waits returns when a wait begins, for waitEnds. It is zero if nobody observes the call.
func (cc *clientCall) waits() (began time.Time) {
	if cc.call.Attempts != nil {
		began = time.Now()
	}
	return began
}

// waitEnds tells the observer of the call of a wait that began then. These are two functions
// because a closure would move each call to the heap.
func (cc *clientCall) waitEnds(began time.Time) {
	if !began.IsZero() {
		cc.tell(rpc.Attempt{Began: began, Ended: time.Now(), Outcome: execution.AttemptWaited, Hedge: cc.isHedge})
	}
}

// tell calls the observer, which is the program's own code, behind a guard.
func (cc *clientCall) tell(a rpc.Attempt) {
	dispatch.GuardTo(func() (any, error) {
		cc.call.Attempts.Attempted(a)
		return nil, nil
	}, func(_ any, err error) {
		if p, panicked := err.(*execution.PanicError); panicked {
			cc.calling.panicked(p, "observer of attempts", cc.call.Spec.Name())
		}
	})
}
