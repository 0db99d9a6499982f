package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
)

// failingMove lets "b" join "a", while fail takes the place of Export or Import in the bad
// partitions. It returns an error if another partition lost its state.
func failingMove(t *testing.T, within time.Duration, exporting bool, bad func(uint32) bool, fail func() error) (lost error) {
	l := newLab(t)
	a, _ := l.tallying("a", func(h *Handover) {
		export := h.Export
		h.Within = within
		h.Export = func(p uint32, w io.Writer) error {
			if exporting && bad(p) {
				return fail()
			}
			return export(p, w)
		}
	})
	if failed := count(t, a, 1); len(failed) > 0 {
		t.Fatal(failed)
	}
	b, counts := l.tallying("b", func(h *Handover) {
		take := h.Import
		h.Within = within
		h.Import = func(a *Arrival) error {
			if !exporting && bad(a.Partition) && a.State != nil {
				_ = take(&Arrival{Gain: a.Gain})
				return fail()
			}
			return take(a)
		}
	})
	agree(t, a, b)
	for p, err := range count(t, a, 2) {
		if !bad(p) || err.Error() != "1" {
			lost = errors.Join(lost, fmt.Errorf("partition %d: %w", p, err))
		}
	}
	if a.Count(HandoverFailures)+b.Count(HandoverFailures) == 0 {
		t.Error("no failure was counted")
	}
	counts.mu.Lock()
	defer counts.mu.Unlock()
	if exporting && !slices.ContainsFunc(counts.arrivals, func(a Arrival) bool { return a.Err != nil && a.From == "a" }) {
		t.Error("Import was not told of the failure")
	}
	return lost
}

// A partition that cannot be exported or imported begins anew. The others are not affected.
func TestHandoverFails(t *testing.T) {
	t.Parallel()
	hang := make(chan struct{})
	t.Cleanup(func() { close(hang) })
	for _, exporting := range []bool{true, false} {
		for name, fail := range map[string]func() error{
			"error": func() error { return errors.New("no") },
			"panic": func() error { panic("no") },
			"exit":  func() error { runtime.Goexit(); return nil },
		} {
			t.Run(fmt.Sprintf("%s, export %v", name, exporting), func(t *testing.T) {
				t.Parallel()
				if err := failingMove(t, patience, exporting, func(p uint32) bool { return p%8 == 3 }, fail); err != nil {
					t.Error(err)
				}
			})
		}
		t.Run(fmt.Sprintf("blocked, export %v", exporting), func(t *testing.T) {
			t.Parallel()
			// The test has to wait for the limit, so it begins with a short one. A busy machine can
			// make other partitions miss it. If the blocked one held them up, they would miss any.
			within := time.Second
			eventually(t, "the other partitions arrive", func() error {
				within *= 2
				return failingMove(t, within, exporting, func(p uint32) bool { return p == 3 }, func() error { <-hang; return nil })
			})
		})
	}
}

// Import learns that the state was lost with its node.
func TestStateIsLostWithItsNode(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	a, counts := l.tallying("a")
	b, _ := l.tallying("b")
	agree(t, a, b)
	if failed := count(t, a, 1); len(failed) > 0 {
		t.Fatal(failed)
	}
	counts.mu.Lock()
	counts.arrivals = nil
	counts.mu.Unlock()
	theirs := a.Table().Owned("b")
	b.Close()
	agree(t, a)
	for p, err := range count(t, a, 2) {
		if err.Error() != "1" || !slices.Contains(theirs, p) {
			t.Errorf("partition %d: %v", p, err)
		}
	}
	counts.mu.Lock()
	defer counts.mu.Unlock()
	for _, arrival := range counts.arrivals {
		if arrival.Fate != FateCrashed || arrival.Err == nil || arrival.From != "b" {
			t.Fatalf("%+v", arrival)
		}
	}
	if len(counts.arrivals) != len(theirs) {
		t.Errorf("%d arrivals of %d partitions", len(counts.arrivals), len(theirs))
	}
}

// A call that takes too long does not keep its key from moving. Its caller gets an error.
func TestLongCallsAreCut(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	began, hang := make(chan struct{}, 1), make(chan struct{})
	slow := rpc.NewMethod[string, int]("tally.Slow")
	start := func(name string) *Node {
		n := l.build(l.config(name))
		tallied(t, n, func(h *Handover) { h.Within = time.Second })
		slow.Handle(n, func(context.Context, *string) (*int, error) { began <- struct{}{}; <-hang; return nil, nil })
		if err := n.Start(t.Context()); err != nil {
			t.Fatal(err)
		}
		l.nodes = append(l.nodes, n)
		return n
	}
	a := start("a")
	table, err := a.Table().With([]router.Member{{Name: "a", Weight: 1}, {Name: "b", Weight: 1}})
	if err != nil {
		t.Fatal(err)
	}
	key := "0"
	for i := 1; table.Owner(table.Partition(key)) != "b"; i++ {
		key = fmt.Sprint(i)
	}
	ended := make(chan error, 1)
	go func() {
		_, err := slow.Call(t.Context(), a, nil, rpc.Key(key), rpc.Timeout(patience))
		ended <- err
	}()
	await(t, "the handler", began)
	agree(t, a, start("b"))
	if got, err := countUp.Call(t.Context(), a, nil, rpc.Key(key)); err != nil || *got != 1 {
		t.Errorf("%v, %v", got, err)
	}
	close(hang)
	if err := await(t, "the call", ended); rpc.CodeOf(err) != rpc.Unavailable || rpc.NotExecuted(err) || !strings.Contains(err.Error(), "has moved") {
		t.Error(err)
	}
	if a.Count(CallsCut) != 1 {
		t.Errorf("%d partitions with cut calls", a.Count(CallsCut))
	}
}

func TestWrongHandovers(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	n, _ := l.tallying("a")
	good := Handover{Export: func(uint32, io.Writer) error { return nil }, Import: func(*Arrival) error { return nil }}
	for want, err := range map[string]error{
		"has a Handover already":  n.HandOver("tally", good),
		"bad service name":        n.HandOver("mesh", good),
		"needs Export and Import": n.HandOver("other", Handover{}),
		"negative":                n.HandOver("other", Handover{Export: good.Export, Import: good.Import, Rate: -1}),
	} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v; want %q", err, want)
		}
	}
}
