package mux

import (
	"fmt"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"github.com/meshnode/meshnode/sim/simtime"
)

func newPending() *outCalls { return &outCalls{start: time.Now(), onSweep: func() {}, odd: 1} }

// put adds a call with the given deadline, in nanoseconds since the table's start.
func (t *outCalls) put(deadline int64) *Reply {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := &Reply{deadline: deadline, done: make(chan struct{}, 1)}
	t.addLocked(r, 0)
	return r
}

// ring is the state of the property test: the table, and the calls that must be in it.
type ring struct {
	table *outCalls
	model map[uint64]*Reply
	last  uint64
}

func (g *ring) add(t *rapid.T) {
	deadline := int64(0)
	if rapid.Bool().Draw(t, "has a deadline") {
		deadline = rapid.SampledFrom([]int64{1, math.MaxInt64}).Draw(t, "due") // long past, or never
	}
	r := g.table.put(deadline)
	if r.id <= g.last {
		t.Fatalf("id %d follows %d", r.id, g.last)
	}
	g.last = r.id
	g.model[r.id] = r
}

func (g *ring) addMany(t *rapid.T) {
	for range rapid.IntRange(1, 100).Draw(t, "n") {
		g.add(t)
	}
}

// take takes an id that may be waiting, used up or unknown.
func (g *ring) take(t *rapid.T) {
	id := rapid.Uint64Range(0, g.last+3).Draw(t, "id")
	r, known := g.table.take(id)
	if r != g.model[id] || known != (id <= g.last && id%2 == 1) {
		t.Fatalf("take(%d) gives %v, %v; %v is there, the last id is %d", id, r, known, g.model[id], g.last)
	}
	delete(g.model, id)
}

// takeMost removes most calls. The slots of the remaining old ones must then be skipped.
func (g *ring) takeMost(t *rapid.T) {
	keep := rapid.Uint64Range(2, 9).Draw(t, "keep each")
	for id := range g.model {
		if id%keep != 0 {
			g.takeKnown(t, id)
		}
	}
}

func (g *ring) takeKnown(t *rapid.T, id uint64) {
	if r, known := g.table.take(id); r != g.model[id] || !known {
		t.Fatalf("take(%d) gives %v, %v", id, r, known)
	}
	delete(g.model, id)
}

// above takes the calls that a goaway fails.
func (g *ring) above(t *rapid.T) {
	last := rapid.Uint64Range(0, g.last).Draw(t, "last")
	g.check(t, g.table.takeIf(func(r *Reply) bool { return r.id > last }),
		func(r *Reply) bool { return r.id > last })
}

func (g *ring) expire(t *rapid.T) {
	late, _ := g.table.expired()
	g.check(t, late, func(r *Reply) bool { return r.deadline == 1 })
}

// check compares the calls taken with those that should have been.
func (g *ring) check(t *rapid.T, taken []*Reply, want func(*Reply) bool) {
	for _, r := range taken {
		if g.model[r.id] != r || !want(r) {
			t.Fatalf("call %d should not have been taken", r.id)
		}
		delete(g.model, r.id)
	}
	for id, r := range g.model {
		if want(r) {
			t.Fatalf("call %d should have been taken", id)
		}
	}
}

func (g *ring) invariants(t *rapid.T) {
	if g.table.count() != len(g.model) {
		t.Fatalf("%d calls are counted, %d wait", g.table.count(), len(g.model))
	}
	size := len(g.table.slots)
	if size&(size-1) != 0 || size > max(minSlots, 1<<20) || 2*len(g.model) > size+1 {
		t.Fatalf("%d slots for %d calls", size, len(g.model))
	}
	held := 0
	for i, r := range g.table.slots {
		if r != nil && (g.model[r.id] != r || int(sequence(r.id))&(size-1) != i) {
			t.Fatalf("call %d is in slot %d of %d", r.id, i, size)
		}
		if r != nil {
			held++
		}
	}
	if held != len(g.model) {
		t.Fatalf("%d slots are held by %d calls", held, len(g.model))
	}
}

// TestOutCallsBehavesLikeMap checks that the ring behaves like a map, in whatever order calls come
// and go.
func TestOutCallsBehavesLikeMap(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		g := &ring{newPending(), map[uint64]*Reply{}, 0}
		t.Repeat(map[string]func(*rapid.T){
			"add": g.add, "addMany": g.addMany, "take": g.take, "takeMost": g.takeMost,
			"above": g.above, "expire": g.expire, "": g.invariants,
		})
		g.check(t, g.table.closeAll(), func(*Reply) bool { return true })
	})
}

// TestOccupiedSlotIsSkipped checks that one old call among many short ones occupies only its own
// slot. The ring must remain as small as the number of waiting calls allows.
func TestOccupiedSlotIsSkipped(t *testing.T) {
	table := newPending()
	old := table.put(0)
	for range 10_000 {
		r := table.put(0)
		if got, _ := table.take(r.id); got != r {
			t.Fatalf("call %d is not found", r.id)
		}
	}
	same(t, "slots", len(table.slots), minSlots)
	if r, known := table.take(old.id); r != old || !known {
		t.Errorf("the old call is lost: %v, %v", r, known)
	}
}

// TestSweepTimes checks that a sweep runs at the next deadline, neither before nor much later. This
// must also hold if a call that is added later has an earlier deadline. Time is virtual.
func TestSweepTimes(t *testing.T) {
	simtime.Test(t, func(t *testing.T) {
		start := time.Now()
		swept := make(chan string, 100)
		table := newPending()
		table.onSweep = func() {
			late, _ := table.expired()
			for _, r := range late {
				swept <- fmt.Sprintf("%v at %v", time.Duration(r.deadline), time.Since(start))
			}
		}
		at := func(d time.Duration) int64 { return int64(d) }
		table.put(at(3 * time.Second))
		table.put(at(time.Second))
		table.put(0)
		table.put(at(2 * time.Second))
		gone := table.put(at(time.Second / 2))
		table.take(gone.id)
		time.Sleep(1500 * time.Millisecond)
		table.put(at(1600 * time.Millisecond))
		for _, want := range []string{"1s at 1s", "1.6s at 1.6s", "2s at 2s", "3s at 3s"} {
			same(t, "sweep", <-swept, want)
		}
		time.Sleep(time.Hour)
		same(t, "sweeps besides", len(swept), 0)
		same(t, "without a deadline", table.count(), 1)
		table.put(at(2 * time.Hour))
		same(t, "taken at the end", len(table.closeAll()), 2)
		table.mu.Lock()
		table.armLocked(at(0)) // as if a sweep was in progress
		table.mu.Unlock()
		synctest.Wait()
	})
}
