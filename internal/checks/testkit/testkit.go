// Package testkit provides the TestMain wrapper, wait functions and test doubles that the tests of
// several packages share.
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

// Run is RunAndCheckLeaks with settings that make most tests faster.
//
// Unless -parallel is set, Run allows more parallel tests than there are CPUs, because they mostly
// wait. It keeps the default for fuzzing and for the race detector, which are CPU-bound.
//
// Unless GOGC is set, Run sets it to 400. Test heaps are small, so the default would spend a third
// of the time in garbage collection.
func Run(m *testing.M, grace time.Duration) int {
	flag.Parse()
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(400)
	}
	if f := flag.Lookup("test.parallel"); f.Value.String() == f.DefValue && flag.Lookup("test.fuzz").Value.String() == "" && !raceDetector() {
		_ = f.Value.Set(strconv.Itoa(min(6*runtime.GOMAXPROCS(0), 12)))
	}
	return RunAndCheckLeaks(m, grace)
}

// RunAndCheckLeaks runs a package's tests, checks for leaked goroutines and returns the exit status
// for TestMain. Goroutines get the grace period to exit, because memberlist does not wait for its
// probes.
func RunAndCheckLeaks(m *testing.M, grace time.Duration) int {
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

// RunSimulations is Run for a package whose tests run one after another in virtual time. A small
// cluster rarely has two runnable goroutines there, so further processors only spin, which costs a
// quarter of the time. The long tests and the race detector use all, to cover parallel execution.
func RunSimulations(m *testing.M, grace time.Duration) int {
	if !isLong && !raceDetector() {
		runtime.GOMAXPROCS(1)
	}
	return Run(m, grace)
}

// raceDetector reports whether the tests were built with -race.
func raceDetector() bool {
	info, ok := debug.ReadBuildInfo()
	return ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
}

// Await receives from ch, and fails the test after the timeout. what describes the event in the
// failure message.
func Await[T any](t testing.TB, timeout time.Duration, what string, ch <-chan T) (v T) {
	t.Helper()
	select {
	case v = <-ch:
	case <-time.After(timeout):
		t.Fatalf("%s: timed out after %v", what, timeout)
	}
	return v
}

// Log is a buffer that is safe for concurrent use. The zero value is ready to use.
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

// String returns everything written so far.
func (l *Log) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.String()
}
