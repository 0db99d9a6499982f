package damping

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/membership/internal/roster"
	"github.com/meshnode/meshnode/membership/internal/timing"
	"github.com/meshnode/meshnode/membership/member"
)

// rosterOf returns a roster of live members with these names.
func rosterOf(names ...string) *roster.Roster {
	r := roster.New()
	for i, name := range names {
		r.Set(member.Info{Name: name, Boot: uint64(i + 1)}, time.Unix(1, 0))
	}
	return r
}

// Hold-downs double with each failure, up to a limit, and reset after a stable period. A repeated
// query returns the remaining time.
func TestDampingGrows(t *testing.T) {
	tune := timing.Of("lan")
	f := New(&tune, 0)
	r := rosterOf("a", "b", "c", "x")
	now := time.Unix(1000, 0)
	var waits []time.Duration
	for i := range 9 {
		f.RecordFailure(&member.Info{Name: "x", Boot: 4}, false, 4, now)
		now = now.Add(20 * time.Second)
		wait := f.RecordJoin("x", 4, r, now)
		waits = append(waits, wait)
		if again := f.RecordJoin("x", 4, r, now.Add(4*time.Second)); again != max(0, wait-4*time.Second) {
			t.Errorf("return %d: %v, and 4 s later %v", i+1, wait, again)
		}
		now = now.Add(20 * time.Second)
	}
	s := time.Second
	if want := []time.Duration{0, 10 * s, 20 * s, 40 * s, 80 * s, 160 * s, 300 * s, 300 * s, 300 * s}; !slices.Equal(waits, want) {
		t.Errorf("waits %v; want %v", waits, want)
	}
	if wait := f.RecordJoin("a", 1, r, now); wait != 0 {
		t.Errorf("another member waits %v", wait)
	}
	now = now.Add(f.stablePeriod())
	f.RecordFailure(&member.Info{Name: "x", Boot: 4}, false, 4, now)
	if wait := f.RecordJoin("x", 4, r, now); wait != 0 {
		t.Errorf("after a calm: %v", wait)
	}
	if f := New(&tune, -1); f.wait(9) != 0 {
		t.Error("with no damping somebody waits")
	}
}

// A restart before the failure is detected counts as exactly one failure.
func TestDampingOfRestarts(t *testing.T) {
	tune := timing.Of("lan")
	f := New(&tune, 0)
	r := rosterOf("a", "x")
	now := time.Unix(1000, 0)
	boot := uint64(2) // the boot id that rosterOf gives it
	for i, want := range []time.Duration{0, 10 * time.Second, 20 * time.Second} {
		old := boot
		boot += 10
		for range 3 { // it asks several times, and the roster learns of it in one of two ways
			if got := f.RecordJoin("x", boot, r, now); got != want {
				t.Errorf("restart %d: %v; want %v", i+1, got, want)
			}
		}
		f.RecordFailure(&member.Info{Name: "x", Boot: old}, i%2 == 0, 2, now)
		f.RecordReturn("x", 99, now)
		r.Set(member.Info{Name: "x", Boot: boot}, now)
		now = now.Add(time.Minute)
	}
}

// Several members request a hold-down for one return, some of them late. Only a longer one counts
// as new, except at the limit or after a stable period.
func TestDuplicateHoldDownIsIgnored(t *testing.T) {
	tune := timing.Of("lan")
	f := New(&tune, 40*time.Second)
	start := time.Unix(1000, 0)
	for _, step := range []struct {
		after, wait int // seconds
		want        bool
	}{
		{0, 0, false},
		{0, 10, true},
		{1, 9, false},
		{3, 10, false},
		{30, 10, false},
		{40, 20, true},
		{90, 20, false},
		{90, 10, false},
		{100, 90, true},
		{105, 35, false},
		{200, 40, true},
		{900, 10, true},
	} {
		now := start.Add(time.Duration(step.after) * time.Second)
		if got := f.HoldDown(time.Duration(step.wait)*time.Second, now); got != step.want {
			t.Errorf("after %d s, a wait of %d s counts: %v", step.after, step.wait, got)
		}
	}
}

// After a long gap in packets, a node does not hold down returning members. With only one other
// member, a gap is no evidence of a pause.
func TestNoDampingAfterPacketGap(t *testing.T) {
	tune := timing.Of("lan")
	for _, tt := range []struct {
		names  []string
		silent time.Duration
		waits  bool
	}{
		{[]string{"a", "b", "c"}, 8 * time.Second, false},
		{[]string{"a", "b", "c"}, time.Second, true},
		{[]string{"a", "b"}, 8 * time.Second, true},
	} {
		f, r, now := New(&tune, 0), rosterOf(tt.names...), time.Unix(1000, 0)
		f.RecordFailure(&member.Info{Name: "x", Boot: 9}, true, 4, now)
		f.RecordFailure(&member.Info{Name: "x", Boot: 10}, true, 4, now)
		f.RecordPacket(r, "a", now)
		now = now.Add(tt.silent)
		f.RecordPacket(r, "a", now)
		if wait := f.RecordReturn("x", 99, now.Add(time.Second)); wait > 0 != tt.waits {
			t.Errorf("%v, silent for %v: a wait of %v", tt.names, tt.silent, wait)
		}
	}
}

// If half of the members are cut off, no member is at fault. If a smaller part is, its members are.
func TestNoDampingAfterPartition(t *testing.T) {
	for _, c := range []struct {
		lost, of int
		waits    bool
	}{{1, 2, false}, {1, 3, true}, {2, 4, false}, {2, 5, true}, {3, 5, false}, {4, 5, false}, {7, 8, false}} {
		tune := timing.Of("lan")
		f := New(&tune, 0)
		now := time.Unix(1000, 0)
		for range 3 {
			for i := range c.lost {
				f.RecordFailure(&member.Info{Name: fmt.Sprint("n", i), Boot: uint64(i + 1)}, false, c.of-i, now.Add(time.Duration(i)*3*time.Second))
			}
			now = now.Add(2 * time.Minute)
		}
		if wait := f.RecordJoin("n0", 1, roster.New(), now); wait > 0 != c.waits {
			t.Errorf("%d of %d cut off three times: a wait of %v", c.lost, c.of, wait)
		}
	}
}

// The memory of flaps is bounded, however many members come and go.
func TestDampingIsBounded(t *testing.T) {
	tune := timing.Of("local")
	f := New(&tune, 0)
	now := time.Unix(1000, 0)
	for i := range testkit.Size(2, 5) * maxFailures {
		name := fmt.Sprint("n", i)
		f.RecordFailure(&member.Info{Name: name, Boot: 1}, i%2 == 0, 5000, now)
		f.RecordReturn(name, 99, now)
	}
	if len(f.failures) > maxFailures || len(f.returnedAt) > maxFailures {
		t.Errorf("%d ends and %d returns are remembered", len(f.failures), len(f.returnedAt))
	}
	f.RecordFailure(&member.Info{Name: "x", Boot: 1}, false, 3, now.Add(time.Hour))
	if len(f.failures) != 1 {
		t.Errorf("an hour later %d ends are remembered", len(f.failures))
	}
}

// A dead message may arrive again while the next process with that name is joining. It counts as a
// second failure only if that process has owned keys or does not return.
func TestLateDeadMessage(t *testing.T) {
	for name, tt := range map[string]struct {
		state member.State
		back  uint64 // the process that is live afterwards
		waits bool
	}{
		"it refutes the news":    {member.StateJoining, 5, false},
		"it has owned keys":      {member.StateServing, 5, true},
		"it has crashed as well": {member.StateJoining, 6, true},
	} {
		tune, now := timing.Of("lan"), time.Unix(1000, 0)
		f := New(&tune, 0)
		f.RecordFailure(&member.Info{Name: "x", Boot: 4}, false, 4, now)
		f.RecordReturn("x", 5, now)
		f.RecordFailure(&member.Info{Name: "x", Boot: 5, State: tt.state}, false, 4, now)
		if wait := f.RecordReturn("x", tt.back, now); wait > 0 != tt.waits {
			t.Errorf("%s: it waits %v", name, wait)
		}
	}
}

// A partition of half the members causes no hold-down, even if one of them was joining.
func TestPartitionWithJoiningMember(t *testing.T) {
	tune, now := timing.Of("lan"), time.Unix(1000, 0)
	f := New(&tune, 0)
	x, y, joiner := &member.Info{Name: "x", Boot: 1}, &member.Info{Name: "y", Boot: 2}, &member.Info{Name: "z", Boot: 3, State: member.StateJoining}
	f.RecordFailure(x, false, 6, now)
	f.RecordReturn(x.Name, x.Boot, now)
	now = now.Add(2 * time.Minute)
	for i, m := range []*member.Info{x, y, joiner} {
		f.RecordFailure(m, false, 6-i, now)
	}
	f.RecordReturn(joiner.Name, joiner.Boot, now)
	if wait := f.RecordReturn(x.Name, x.Boot, now); wait != 0 {
		t.Errorf("x waits %v", wait)
	}
}
