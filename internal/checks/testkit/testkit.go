// Package testkit is what the tests of several packages share: how they run, and how they wait.
package testkit

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"runtime"
	"runtime/debug"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"
)

// Run runs the tests of a package and then fails if they have left goroutines behind. Goroutines
// may take until grace to end: memberlist, for example, does not wait for its probes. Run returns
// the exit status for TestMain.
//
// It lets more tests run in parallel than there are processors, because tests that use Run mostly
// wait. -parallel overrides that. Fuzzing does not wait: it gets a worker for each processor. Nor
// do tests under the race detector, where twelve at once make a call on loopback take 60 ms.
//
// It collects garbage at five times the live heap, unless GOGC says otherwise. The live heap of a
// test is small, so that the default would spend a third of the time on that.
func Run(m *testing.M, grace time.Duration) int {
	flag.Parse()
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(400)
	}
	if f := flag.Lookup("test.parallel"); f.Value.String() == f.DefValue && flag.Lookup("test.fuzz").Value.String() == "" && !raceDetector() {
		_ = f.Value.Set(strconv.Itoa(min(6*runtime.GOMAXPROCS(0), 12)))
	}
	if code := m.Run(); code != 0 {
		return code
	}
	for end := time.Now().Add(grace); ; {
		err := goleak.Find()
		if err == nil {
			return 0
		}
		if time.Now().After(end) {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
	}
}

// raceDetector reports whether the tests were built with -race.
func raceDetector() bool {
	info, ok := debug.ReadBuildInfo()
	return ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
}

// Await waits until a channel has a value or is closed, and returns the value. It fails the test
// after the given time. what names the event in the message.
func Await[T any](t testing.TB, within time.Duration, what string, ch <-chan T) (v T) {
	t.Helper()
	select {
	case v = <-ch:
	case <-time.After(within):
		t.Fatalf("%s: not within %v", what, within)
	}
	return v
}

// Eventually waits until cond is true, for conditions that send no signal. It returns how long that
// took, and fails the test after the given time. what names the condition in the message.
func Eventually(t testing.TB, within time.Duration, what string, cond func() bool) time.Duration {
	t.Helper()
	start := time.Now()
	tick := time.NewTicker(2 * time.Millisecond)
	defer tick.Stop()
	for !cond() {
		if time.Since(start) > within {
			t.Fatalf("%s: not within %v", what, within)
		}
		<-tick.C
	}
	return time.Since(start)
}

// Log is a buffer that can be read while other goroutines write to it. The zero value is ready.
type Log struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

// Write appends p.
func (l *Log) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.Write(p)
}

// String returns all that was written.
func (l *Log) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.String()
}
