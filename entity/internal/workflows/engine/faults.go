package engine

import "github.com/meshnode/meshnode/entity/internal/workflows/machine"

// A journal with more than alwaysReplayed entries is replayed only after it has grown by a tenth, because the cost
// would otherwise be quadratic.
const alwaysReplayed = 200

// forcesReplay reports whether the pending events must go to a new instance, as after a crash.
func (x *execution) forcesReplay() bool {
	enabled := x.w.kind.InjectsFaults() || x.w.cfg.Load().Replay
	entries := x.m.Entries()
	return enabled && (entries <= alwaysReplayed || entries >= x.replayedAt+x.replayedAt/10)
}

// discardsResult reports whether an attempt's outcome must be lost, as in a crash before its commit.
func (x *execution) discardsResult(step machine.Step, out *machine.Outcome) bool {
	succeeded := out.Error == nil && out.Invalid == ""
	return x.w.kind.InjectsFaults() && succeeded && !step.Unknown && !step.Canceled
}

// discardsEnd reports whether a turn must be lost, so that the code after the function's last operation runs twice too.
func (x *execution) discardsEnd(result *TurnResult) bool {
	n := len(result.Reactions)
	if !x.w.kind.InjectsFaults() || n == 0 || result.Reactions[n-1].End == nil || result.Reactions[n-1].End.Invalid != "" {
		return false
	}
	x.discardedEnd = !x.discardedEnd
	return x.discardedEnd
}
