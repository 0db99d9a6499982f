package simtime_test

import (
	"fmt"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/sim/simtime"
)

func TestRun(t *testing.T) {
	real := time.Now()
	var took time.Duration
	if err := simtime.Run(func() {
		start := time.Now()
		time.Sleep(24 * time.Hour)
		took = time.Since(start)
	}); err != nil {
		t.Fatal(err)
	}
	if took != 24*time.Hour || time.Since(real) > time.Hour {
		t.Errorf("a day took %v, and really %v", took, time.Since(real))
	}
}

func TestPanicsAndDeadlocksAreErrors(t *testing.T) {
	if err := simtime.Run(func() { panic("oh no") }); err == nil || !strings.Contains(err.Error(), "oh no") {
		t.Errorf("got %v", err)
	}
	endless := map[string]any{}
	endless["itself"] = endless
	if err := simtime.Run(func() { panic(endless) }); err == nil || !strings.Contains(err.Error(), "map[string]interface {}") {
		t.Errorf("got %v", err)
	}
	if err := simtime.Run(func() { <-make(chan int) }); err == nil || !strings.Contains(err.Error(), "deadlock") {
		t.Errorf("got %v", err)
	}
}

// A real wait stops virtual time, and the watchdog reports it.
func TestStall(t *testing.T) {
	release, seen := make(chan struct{}), make(chan *simtime.Stalled, 1)
	var stacks []byte
	w := simtime.Watch(200*time.Millisecond, func(err error, all []byte) {
		stacks = all
		seen <- err.(*simtime.Stalled)
		close(release)
	})
	defer w.Stop()
	err := simtime.Run(func() {
		defer w.Pulse()()
		time.Sleep(time.Second)
		<-release // made outside the bubble, so this wait is not durably blocked
	})
	if err != nil {
		t.Fatal(err)
	}
	s := <-seen
	if s.At < 900*time.Millisecond || s.At > time.Second || !strings.Contains(string(stacks), "TestStall") {
		t.Errorf("at %v: %v", s.At, s)
	}
}

func TestStallNamesBothLinesOfAMutex(t *testing.T) {
	var mu sync.Mutex
	seen := make(chan error, 1)
	w := simtime.Watch(time.Second, func(err error, _ []byte) {
		seen <- err
		mu.Unlock()
	})
	defer w.Stop()
	_, file, line, _ := runtime.Caller(0)
	use := func() {
		mu.Lock()
		time.Sleep(time.Second)
	}
	if err := simtime.Run(func() {
		var both sync.WaitGroup
		both.Go(use)
		both.Go(use)
		both.Wait()
	}); err != nil {
		t.Fatal(err)
	}
	want := fmt.Sprintf("waits for the mutex: %s:%d\n\tprobably holds it:   %[1]s:%[3]d\nUnlock before the call", file, line+2, line+3)
	if err := <-seen; !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %s", err, want)
	}
}
