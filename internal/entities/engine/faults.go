package engine

import wf "github.com/meshnode/meshnode/internal/entities/workflowrpc"

// A journal with more than alwaysReplayed entries is replayed only after it has grown by a tenth, because the cost
// would otherwise be quadratic.
const alwaysReplayed = 200

// forcesReplay reports whether the pending events must go to a new instance, as after a crash.
func (x *execution) forcesReplay() bool {
	enabled := x.w.faults || x.w.cfg.Load().Replay
	affordable := x.m.entries <= alwaysReplayed || x.m.entries >= x.replayedAt+x.replayedAt/10
	return enabled && affordable && len(x.attempts) == 0
}

// discardsResult reports whether a step that has succeeded must run again, as after a crash before its commit.
func (x *execution) discardsResult(op wf.Op) bool {
	if !x.w.faults || x.discarded[op] {
		delete(x.discarded, op)
		return false
	}
	x.discarded[op] = true
	x.w.kind.CountFault()
	return true
}
