package membership

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
)

// crowd returns a roster of live members with these names.
func crowd(names ...string) *roster {
	r := newRoster()
	for i, name := range names {
		r.set(Member{Name: name, Boot: uint64(i + 1)}, time.Unix(1, 0))
	}
	return r
}

// A member that ends again and again gets longer and longer waits, up to a limit. After a calm
// period its ends are forgotten. Asking again returns the rest of the wait, not more.
func TestDampingGrows(t *testing.T) {
	tune := LAN.tuning()
	f := newDamping(&tune, 0)
	r := crowd("a", "b", "c", "x")
	now := time.Unix(1000, 0)
	var waits []time.Duration
	for i := range 9 {
		f.ended(&Member{Name: "x", Boot: 4}, false, 4, now)
		now = now.Add(20 * time.Second)
		wait := f.returned("x", 4, r, now)
		waits = append(waits, wait)
		if again := f.returned("x", 4, r, now.Add(4*time.Second)); again != max(0, wait-4*time.Second) {
			t.Errorf("return %d: %v, and 4 s later %v", i+1, wait, again)
		}
		now = now.Add(20 * time.Second)
	}
	s := time.Second
	if want := []time.Duration{0, 10 * s, 20 * s, 40 * s, 80 * s, 160 * s, 300 * s, 300 * s, 300 * s}; !slices.Equal(waits, want) {
		t.Errorf("waits %v; want %v", waits, want)
	}
	if wait := f.returned("a", 1, r, now); wait != 0 {
		t.Errorf("another member waits %v", wait)
	}
	now = now.Add(tune.calmPeriod())
	f.ended(&Member{Name: "x", Boot: 4}, false, 4, now)
	if wait := f.returned("x", 4, r, now); wait != 0 {
		t.Errorf("after a calm: %v", wait)
	}
	if f := newDamping(&tune, -1); f.wait(9) != 0 {
		t.Error("with no damping somebody waits")
	}
}

// A process that is restarted before anybody has noticed its end counts as ended, and only once.
func TestDampingOfRestarts(t *testing.T) {
	tune := LAN.tuning()
	f := newDamping(&tune, 0)
	r := crowd("a", "x")
	now := time.Unix(1000, 0)
	boot := uint64(2) // the boot id that crowd gives it
	for i, want := range []time.Duration{0, 10 * time.Second, 20 * time.Second} {
		old := boot
		boot += 10
		for range 3 { // it asks several times, and the roster learns of it in one of two ways
			if got := f.returned("x", boot, r, now); got != want {
				t.Errorf("restart %d: %v; want %v", i+1, got, want)
			}
		}
		f.ended(&Member{Name: "x", Boot: old}, i%2 == 0, 2, now)
		f.cameBack("x", 99, now)
		r.set(Member{Name: "x", Boot: boot}, now)
		now = now.Add(time.Minute)
	}
}

// Several members tell a node to wait after one return, some of them late. Only a longer wait is
// for another return, except at the limit or after a calm period.
func TestWaitCountsOncePerReturn(t *testing.T) {
	tune := LAN.tuning()
	f := newDamping(&tune, 40*time.Second)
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
		if got := f.accept(time.Duration(step.wait)*time.Second, now); got != step.want {
			t.Errorf("after %d s, a wait of %d s counts: %v", step.after, step.wait, got)
		}
	}
}

// A node that heard nothing for long does not judge members that it then finds back. A node with
// one other member may just have had nobody to hear from.
func TestDeafNodeDoesNotDamp(t *testing.T) {
	tune := LAN.tuning()
	for _, tt := range []struct {
		names  []string
		silent time.Duration
		waits  bool
	}{
		{[]string{"a", "b", "c"}, 8 * time.Second, false},
		{[]string{"a", "b", "c"}, time.Second, true},
		{[]string{"a", "b"}, 8 * time.Second, true},
	} {
		f, r, now := newDamping(&tune, 0), crowd(tt.names...), time.Unix(1000, 0)
		f.ended(&Member{Name: "x", Boot: 9}, true, 4, now)
		f.ended(&Member{Name: "x", Boot: 10}, true, 4, now)
		f.heard(r, "a", now)
		now = now.Add(tt.silent)
		f.heard(r, "a", now)
		if wait := f.cameBack("x", 99, now.Add(time.Second)); wait > 0 != tt.waits {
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
		tune := LAN.tuning()
		f := newDamping(&tune, 0)
		now := time.Unix(1000, 0)
		for range 3 {
			for i := range c.lost {
				f.ended(&Member{Name: fmt.Sprint("n", i), Boot: uint64(i + 1)}, false, c.of-i, now.Add(time.Duration(i)*3*time.Second))
			}
			now = now.Add(2 * time.Minute)
		}
		if wait := f.returned("n0", 1, newRoster(), now); wait > 0 != c.waits {
			t.Errorf("%d of %d cut off three times: a wait of %v", c.lost, c.of, wait)
		}
	}
}

// The memory of flaps is bounded, however many members come and go.
func TestDampingIsBounded(t *testing.T) {
	tune := Local.tuning()
	f := newDamping(&tune, 0)
	now := time.Unix(1000, 0)
	for i := range 5 * maxEnds {
		name := fmt.Sprint("n", i)
		f.ended(&Member{Name: name, Boot: 1}, i%2 == 0, 5000, now)
		f.cameBack(name, 99, now)
	}
	if len(f.ends) > maxEnds || len(f.returnedAt) > maxEnds {
		t.Errorf("%d ends and %d returns are remembered", len(f.ends), len(f.returnedAt))
	}
	f.ended(&Member{Name: "x", Boot: 1}, false, 3, now.Add(time.Hour))
	if len(f.ends) != 1 {
		t.Errorf("an hour later %d ends are remembered", len(f.ends))
	}
}

// A member that is cut off again and again is told to wait when it comes back. The others are not,
// and a partition into halves makes nobody wait.
func TestFlappingMemberIsDamped(t *testing.T) {
	for _, p := range testkit.Size([]Profile{LAN}, []Profile{Local, LAN}) {
		for _, cutOff := range []int{1, 3} {
			t.Run(fmt.Sprintf("%v-%d", p, cutOff), func(t *testing.T) {
				virtual(t, func(t *testing.T, h *harness) {
					nodes, names := startMany(h, p, 6)
					side := map[netip.AddrPort]bool{}
					for _, n := range nodes[:cutOff] {
						side[n.addr] = true
					}
					h.pass(p.tuning().deadTime)
					for range 3 {
						h.cut(func(a, b netip.AddrPort) bool { return side[a] != side[b] })
						agree(t, 3*p.DetectionTime(6), nodes[cutOff:], names[cutOff:]...)
						agree(t, 3*p.DetectionTime(6), nodes[:cutOff], names[:cutOff]...)
						h.pass(p.tuning().deadTime)
						h.cut(nil)
						agree(t, 20*p.tuning().rejoin, nodes, names...)
					}
					for i, n := range nodes {
						damped := time.Until(n.DampedUntil()) > 0
						if want := cutOff == 1 && i == 0; damped != want {
							t.Errorf("%s: damped %v; want %v", n.cfg.Name, damped, want)
						}
					}
				})
			})
		}
	}
}

// The news of a crash may arrive again when the next process of that name is joining. That is no
// second crash. It counts if that process has owned keys, or does not come back itself.
func TestLateNewsOfACrash(t *testing.T) {
	for name, tt := range map[string]struct {
		state State
		back  uint64 // the process that is live afterwards
		waits bool
	}{
		"it refutes the news":    {StateJoining, 5, false},
		"it has owned keys":      {StateServing, 5, true},
		"it has crashed as well": {StateJoining, 6, true},
	} {
		tune, now := LAN.tuning(), time.Unix(1000, 0)
		f := newDamping(&tune, 0)
		f.ended(&Member{Name: "x", Boot: 4}, false, 4, now)
		f.cameBack("x", 5, now)
		f.ended(&Member{Name: "x", Boot: 5, State: tt.state}, false, 4, now)
		if wait := f.cameBack("x", tt.back, now); wait > 0 != tt.waits {
			t.Errorf("%s: it waits %v", name, wait)
		}
	}
}

// A cut that takes half of the members is nobody's fault, also if one of them was joining.
func TestCutWithAJoiningMember(t *testing.T) {
	tune, now := LAN.tuning(), time.Unix(1000, 0)
	f := newDamping(&tune, 0)
	x, y, joiner := &Member{Name: "x", Boot: 1}, &Member{Name: "y", Boot: 2}, &Member{Name: "z", Boot: 3, State: StateJoining}
	f.ended(x, false, 6, now)
	f.cameBack(x.Name, x.Boot, now)
	now = now.Add(2 * time.Minute)
	for i, m := range []*Member{x, y, joiner} {
		f.ended(m, false, 6-i, now)
	}
	f.cameBack(joiner.Name, joiner.Boot, now)
	if wait := f.cameBack(x.Name, x.Boot, now); wait != 0 {
		t.Errorf("x waits %v", wait)
	}
}
