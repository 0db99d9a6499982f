package testkit

import (
	"cmp"
	"os"
	"testing"
	"time"
)

// Timeout limits a wait for real processes, servers or browsers. It only turns a hang into a failure,
// so it is far longer than any such wait takes on a slow and busy machine.
const Timeout = 2 * time.Minute

// EnforcesTargets reports whether the tests run as a benchmark on a quiet machine, as in
// .ci/run timings. Only then may a test fail because something took too long in real time.
func EnforcesTargets() bool { return os.Getenv("ENFORCE_TARGETS") == "1" }

// TargetAtMost logs a measurement that depends on the machine's speed. If targets are enforced, it
// fails the test if the measurement exceeds the target.
func TargetAtMost[T cmp.Ordered](t testing.TB, what string, got, target T) {
	t.Helper()
	reportTarget(t, got <= target, "%s: %v (target: at most %v)", what, got, target)
}

// TargetAtLeast is like TargetAtMost, for a measurement that should be high, such as a rate.
func TargetAtLeast[T cmp.Ordered](t testing.TB, what string, got, target T) {
	t.Helper()
	reportTarget(t, got >= target, "%s: %v (target: at least %v)", what, got, target)
}

// TargetTimeout returns the timeout for something that should take at most target: that duration if
// targets are enforced, and Timeout otherwise.
func TargetTimeout(target time.Duration) time.Duration {
	if EnforcesTargets() {
		return target
	}
	return Timeout
}

func reportTarget(t testing.TB, met bool, format string, args ...any) {
	t.Helper()
	if !met && EnforcesTargets() {
		t.Errorf(format, args...)
		return
	}
	t.Logf(format, args...)
}
