//go:build wasip1

package simtime

import "testing"

// Test runs f. The host's clock is already virtual.
func Test(t *testing.T, f func(t *testing.T)) { f(t) }

// TestLeaking runs f. Without a bubble, it cannot tell which goroutines f has left.
func TestLeaking(t *testing.T, f func(t *testing.T)) (left [][]string) {
	f(t)
	return nil
}

// Run runs f. The host's clock is already virtual. Run returns an error if f panics.
func Run(f func()) error { return catch(f) }

// Virtual reports whether Run itself makes time virtual, as opposed to the host.
const Virtual = false
