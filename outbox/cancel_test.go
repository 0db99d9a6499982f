package outbox

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/rpc"
)

// typo is a method that no node serves.
var typo = rpc.NewMethod[add, sum]("test.Ad")

// poison enqueues a call that no node serves, and waits until it has been tried.
func (m *machine) poison(key string) string {
	m.h.Helper()
	id, err := typo.Enqueue(m.h.within(), m.box, &add{N: 1}, rpc.Key(key))
	if err != nil {
		m.h.Fatal(err)
	}
	m.h.until("it was tried", func() error {
		if info := m.show(id); info.Attempts == 0 || info.Reason == "" {
			return fmt.Errorf("%+v", info)
		}
		return nil
	})
	return id
}

func (m *machine) show(id string) CallInfo {
	m.h.Helper()
	info, err := m.box.Show(id)
	if err != nil {
		m.h.Fatal(err)
	}
	return info
}

// A call that waits for another of its key shows which one, and the state of that one.
func TestBlockedSaysBy(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	a := h.start("a")
	poison := a.poison("k")
	first, second := a.enqueue("k", &add{N: 1}), a.enqueue("k", &add{N: 2})
	for _, id := range []string{first, second} {
		info := a.show(id)
		b := info.Behind
		if b == nil || b.ID != poison || b.Method != "test.Ad" || b.Key != "k" || b.Attempts == 0 || !strings.Contains(b.Reason, "Unimplemented") {
			t.Fatalf("%+v, behind %+v", info, b)
		}
		for _, want := range []string{"waits for " + poison, "test.Ad", `"k"`, "Unimplemented"} {
			if !strings.Contains(info.Reason, want) {
				t.Errorf("%q is not in %q", want, info.Reason)
			}
		}
	}
	over, cancel := context.WithTimeout(t.Context(), 0)
	defer cancel()
	if _, err := a.box.Await(over, first); rpc.CodeOf(err) != rpc.DeadlineExceeded || !strings.Contains(err.Error(), "waits for "+poison) {
		t.Errorf("a wait that has run out: %v", err)
	}
	if info := a.show(poison); info.Behind != nil || info.MayHaveRun || time.Until(info.GivesUp) < DefaultGiveUpAfter/2 {
		t.Errorf("the first: %+v", info)
	}
	if s := a.box.Status(); s.Pending != 3 || s.Blocked != 2 || s.Failing != 1 {
		t.Errorf("%+v", s)
	}
}

// A pending call can be cancelled in every situation: before any attempt, behind another call,
// during a pause, and while it is being executed. The next call of its key is made, and waiting
// callers are informed. The result reports whether the call may have been executed.
func TestCancel(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	h.cfg.BackoffMin, h.cfg.BackoffMax = time.Hour, time.Hour // the first pause lasts until the cancel
	inside, out := make(chan struct{}), make(chan struct{})
	h.serve = func(m *machine) {
		addMethodSlow.Handle(m.box.Guard(m.n), func(context.Context, *add) (*sum, error) {
			close(inside)
			<-out
			return &sum{}, nil
		})
	}
	a := h.start("a")
	t.Cleanup(func() { close(out) }) // before the machine stops
	h.sumOf(a, "k")                  // the partition is held, so no other call fails and pauses
	poison := a.poison("k")
	behind, last := a.enqueue("k", &add{N: 1}), a.enqueue("k", &add{N: 2})
	heard := make(chan error, 1)
	go func() {
		_, err := a.await(behind)
		heard <- err
	}()
	info, err := a.box.Cancel(h.within(), behind)
	if err != nil || info.State != "dead" || info.MayHaveRun || !strings.Contains(info.Reason, "no attempt") {
		t.Errorf("behind another: %+v, %v", info, err)
	}
	if err := <-heard; !errors.Is(err, rpc.Canceled) {
		t.Errorf("who waited for it heard %v", err)
	}
	if info, err = a.box.Cancel(h.within(), poison); err != nil || info.MayHaveRun || !strings.Contains(info.Reason, "Unimplemented") {
		t.Errorf("in a pause: %+v, %v", info, err)
	}
	if s, err := a.await(last); err != nil || *s != (sum{2, 1}) {
		t.Errorf("the next one: %+v, %v", s, err)
	}
	slow, err := addMethodSlow.Enqueue(h.within(), a.box, &add{}, rpc.Key("k"))
	if err != nil {
		t.Fatal(err)
	}
	<-inside
	next := a.enqueue("k", &add{N: 3})
	if info, err = a.box.Cancel(h.within(), slow); err != nil || !info.MayHaveRun || !strings.Contains(info.Reason, "may have been executed") {
		t.Errorf("while it is executed: %+v, %v", info, err)
	}
	if s, err := a.await(next); err != nil || *s != (sum{5, 2}) {
		t.Errorf("the one after that: %+v, %v", s, err)
	}
	for id, want := range map[string]rpc.Code{"none": rpc.NotFound, slow: rpc.FailedPrecondition, last: rpc.FailedPrecondition} {
		if _, err := a.box.Cancel(h.within(), id); !errors.Is(err, want) {
			t.Errorf("%s: %v, want %v", id, err, want)
		}
	}
}

var addMethodSlow = rpc.NewMethod[add, sum]("test.Slow")

// A cancelled call stays cancelled after a restart, also from a checkpoint, and keeps its details.
// A call can also be cancelled in a directory that no process uses.
func TestCancelStays(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	a := h.start("a")
	poison := a.poison("k")
	info, err := a.box.Cancel(h.within(), poison)
	if err != nil {
		t.Fatal(err)
	}
	other, after := a.poison("k"), a.enqueue("k", &add{N: 1})
	if err := a.box.Checkpoint(); err != nil {
		t.Fatal(err)
	}
	a.crash()
	box, err := Open(a.dir, Config{})
	if err != nil {
		t.Fatal(err)
	}
	if again, err := box.Show(poison); err != nil || again.State != "dead" || again.Reason != info.Reason || again.MayHaveRun {
		t.Errorf("%+v, %v; was %+v", again, err, info)
	}
	if info, err := box.Cancel(t.Context(), other); err != nil || !info.MayHaveRun {
		t.Errorf("of an earlier process: %+v, %v", info, err)
	}
	if err := box.Drop(other); err != nil {
		t.Error(err)
	}
	if err := box.Close(); err != nil {
		t.Fatal(err)
	}
	a = h.start("a")
	if s, err := a.await(after); err != nil || *s != (sum{1, 1}) {
		t.Errorf("%+v, %v", s, err)
	}
	if _, err := a.await(poison); !errors.Is(err, rpc.Canceled) {
		t.Errorf("%v", err)
	}
	if err := a.box.Retry(poison); err != nil { // an operator can still retry it
		t.Error(err)
	}
	h.until("it is tried again", func() error {
		if info := a.show(poison); info.State != "pending" || info.Attempts == 0 {
			return fmt.Errorf("%+v", info)
		}
		return nil
	})
}
