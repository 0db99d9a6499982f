package runcmd

import (
	"math"
	"runtime"
	"runtime/debug"
)

// ballastSize is the minimum heap growth between garbage collections, in bytes.
const ballastSize = 32 << 20

// allocateBallast makes garbage collection less frequent until release is called. By default the
// collector runs whenever the heap doubles. With a live heap of a few megabytes under load, that is
// dozens of times per second, which adds latency.
//
// The ballast is never written, so it only uses address space. It would count against GOMEMLIMIT,
// so it is skipped when a limit is set.
func allocateBallast() (release func()) {
	if debug.SetMemoryLimit(-1) != math.MaxInt64 {
		return func() {}
	}
	ballast := make([]byte, ballastSize)
	return func() { runtime.KeepAlive(ballast) }
}
