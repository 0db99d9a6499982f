package caller

import (
	"time"

	"github.com/meshnode/meshnode/internal/codec/wire"
	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/internal/execution"
	"github.com/meshnode/meshnode/rpc"
)

// observe tells the observer of the call how an attempt at a peer ended. start counts from the
// node's start.
func (cc *clientCall) observe(t *attempt, start time.Duration, o outcome, owner string, err error) {
	cc.tell(rpc.Attempt{
		Began: cc.caller.router.Started.Add(start), Ended: time.Now(), Node: t.name, Owner: owner, Hedge: cc.isHedge,
		Outcome: cc.observed(o, err), Err: err,
	})
}

// observed returns the outcome of the latest attempt as observers know it.
func (cc *clientCall) observed(o outcome, err error) rpc.AttemptOutcome {
	switch {
	case o == redirect:
		return rpc.AttemptRedirected
	case o == unsent:
		return rpc.AttemptUnsent
	case err != nil && err != error(cc.answer):
		return rpc.AttemptUnknown
	case err != nil && cc.refused:
		return rpc.AttemptRefused
	}
	switch cc.served {
	case wire.ServedByFallback:
		return rpc.AttemptTakenOver
	case wire.Relayed:
		return rpc.AttemptRelayed
	case wire.Spilled:
		return rpc.AttemptSpilled
	}
	return rpc.AttemptAnswered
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
		cc.tell(rpc.Attempt{Began: began, Ended: time.Now(), Outcome: rpc.AttemptWaited, Hedge: cc.isHedge})
	}
}

// tell calls the observer, which is the program's own code, behind a guard.
func (cc *clientCall) tell(a rpc.Attempt) {
	dispatch.GuardTo(func() (any, error) {
		cc.call.Attempts.Attempted(a)
		return nil, nil
	}, func(_ any, err error) {
		if p, panicked := err.(*execution.PanicError); panicked {
			cc.caller.guard.Panicked(p, "observer of attempts", cc.call.Spec.Name())
		}
	})
}
