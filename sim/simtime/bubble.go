//go:build !wasip1

package simtime

import (
	"fmt"
	"testing"
	"testing/synctest"
)

// Test runs a test in virtual time, like synctest.Test. Unlike it, Test is safe with the race
// detector.
//
// Do not run it in parallel with tests that use real sockets. A bubble is never idle, and a process
// without an idle processor polls its sockets only every 10 ms.
func Test(t *testing.T, f func(t *testing.T)) {
	t.Helper()
	defer oneProcessor()()
	synctest.Test(t, f)
}

// Run runs f in virtual time and waits for all goroutines that f started. It returns an error if f
// panics or if goroutines deadlock.
func Run(f func()) (err error) {
	defer func() {
		if r := recover(); r != nil { // the bubble itself panics on a deadlock
			err = fmt.Errorf("simulation: %v", r)
		}
	}()
	var t testing.T
	Test(&t, func(*testing.T) { err = catch(f) })
	return err
}

// Virtual reports whether Run itself makes time virtual, as opposed to the host.
const Virtual = true
