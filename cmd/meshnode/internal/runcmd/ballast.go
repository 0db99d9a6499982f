package main

import (
	"math"
	"runtime"
	"runtime/debug"
)

// headroom is how much memory a node may fill before it looks for garbage, in bytes, even if it
// uses little.
const headroom = 32 << 20

// rareGarbageCollection makes garbage collection rarer until the returned function is called. By
// default it begins whenever the heap has doubled. That is dozens of times a second for a node that
// keeps a few megabytes and serves thousands of requests, and each time they wait.
//
// The memory that it takes for this is never touched, so it costs only address space. If
// GOMEMLIMIT is set, it would count there, so there is none.
func rareGarbageCollection() (end func()) {
	if debug.SetMemoryLimit(-1) != math.MaxInt64 {
		return func() {}
	}
	untouched := make([]byte, headroom)
	return func() { runtime.KeepAlive(untouched) }
}
