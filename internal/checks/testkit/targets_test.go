package testkit

import (
	"testing"
	"time"
)

// recorder counts the errors of a test instead of failing it.
type recorder struct {
	testing.TB
	errors int
}

func (r *recorder) Errorf(string, ...any) { r.errors++ }

func TestMissedTargetsFailOnlyIfEnforced(t *testing.T) {
	for setting, want := range map[string]struct {
		errors  int
		timeout time.Duration
	}{
		"":  {0, Timeout},
		"1": {2, time.Second},
	} {
		t.Setenv("ENFORCE_TARGETS", setting)
		r := &recorder{TB: t}
		TargetAtMost(r, "met", 2, 2)
		TargetAtMost(r, "missed", 3, 2)
		TargetAtLeast(r, "met", 2, 2)
		TargetAtLeast(r, "missed", 1, 2)
		if r.errors != want.errors {
			t.Errorf("ENFORCE_TARGETS=%s: %d errors, want %d", setting, r.errors, want.errors)
		}
		if got := TargetTimeout(time.Second); got != want.timeout {
			t.Errorf("ENFORCE_TARGETS=%s: the timeout is %v, want %v", setting, got, want.timeout)
		}
	}
}
