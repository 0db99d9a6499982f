//go:build !wasip1

package simtime

import (
	"fmt"
	"runtime/debug"
	"strings"
	"testing"
	"testing/synctest"
)

// Test runs a test in virtual time, like synctest.Test. Unlike it, Test also works under wasip1.
//
// Do not run it in parallel with tests that use real sockets. A bubble is never idle, and a process
// without an idle processor polls its sockets only every 10 ms.
func Test(t *testing.T, f func(t *testing.T)) {
	t.Helper()
	synctest.Test(t, f)
}

// TestLeaking is Test, but does not panic if goroutines remain blocked after f. It returns the functions on the stack of each,
// the innermost first. Those goroutines never run again.
func TestLeaking(t *testing.T, f func(t *testing.T)) (left [][]string) {
	t.Helper()
	var bubble string
	var inner *testing.T
	defer func() {
		value := recover()
		if value == nil {
			return
		}
		if !strings.Contains(fmt.Sprint(value), "main bubble goroutine has exited") { // Go exports no type for this panic.
			panic(value)
		}
		for _, g := range parseStacks(string(allStacks())) {
			if g.bubble == bubble && !strings.HasPrefix(g.state, "synctest.Run") {
				left = append(left, g.functions)
			}
		}
		if inner.Failed() {
			t.FailNow() // as synctest.Test would have done
		}
	}()
	Test(t, func(t *testing.T) {
		bubble = parseStacks(string(debug.Stack()))[0].bubble
		inner = t
		f(t)
	})
	return nil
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
