package testkit

import (
	"fmt"
	"testing"
	"time"
)

// The pause between two polls grows with the time waited so far. Short waits stay precise, and a
// long wait in virtual time, which costs only its polls, stays cheap.
const (
	minPollPause    = 2 * time.Millisecond
	maxPollPause    = 20 * time.Millisecond
	pollPauseGrowth = 16 // the pause grows by 1 ms for every 16 ms waited
)

// Eventually polls cond until it is true and returns the elapsed time. It fails the test after the
// timeout. what describes the condition in the failure message.
func Eventually(t testing.TB, timeout time.Duration, what string, cond func() bool) time.Duration {
	t.Helper()
	return EventuallyWithReason(t, timeout, cond, func() string { return what })
}

// EventuallyNoError is like Eventually, but polls until check returns nil. The failure message
// includes the last error.
func EventuallyNoError(t testing.TB, timeout time.Duration, what string, check func() error) time.Duration {
	t.Helper()
	var err error
	succeeds := func() bool {
		err = check()
		return err == nil
	}
	return EventuallyWithReason(t, timeout, succeeds, func() string { return fmt.Sprintf("%s: %v", what, err) })
}

// EventuallyWithReason is like Eventually, but calls reason for the failure message after the
// timeout, so that the message can include the last state or a log.
func EventuallyWithReason(t testing.TB, timeout time.Duration, cond func() bool, reason func() string) time.Duration {
	t.Helper()
	start := time.Now()
	for !cond() {
		waited := time.Since(start)
		if waited > timeout {
			t.Fatalf("timed out after %v: %s", timeout, reason())
		}
		<-time.After(min(minPollPause+waited/pollPauseGrowth, maxPollPause))
	}
	return time.Since(start)
}
