package stats

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/meshnode/meshnode/rpc"
)

// A method's activity counts both the calls made and the calls served.
func TestMethodActivity(t *testing.T) {
	m := &New().Methods
	s := m.Of("cart.Add")
	s.Served.Add(rpc.OK)
	s.Served.Add(rpc.NotFound)
	s.Running.Observe(3 * time.Millisecond)
	s.RecordCall(rpc.ToKey, nil, time.Millisecond)
	s.RecordCall(rpc.ToKey, rpc.Errorf(rpc.Unavailable, "gone"), time.Second)
	got := m.Activity()
	if len(got) != 1 || got[0].Method != "cart.Add" {
		t.Fatalf("%+v", got)
	}
	served, made := got[0].Served, got[0].Made
	if served.Calls != 2 || served.Failed["NotFound"] != 1 || len(served.Took) != 1 || served.Took[0].Calls != 1 || served.Took[0].Below <= 3*time.Millisecond {
		t.Errorf("served %+v", served)
	}
	if made.Calls != 2 || made.Failed["Unavailable"] != 1 || len(made.Took) != 2 {
		t.Errorf("made %+v", made)
	}
	for i := range maxMethods + 10 {
		m.Of(string(rune('A'+i%26)) + string(rune('0'+i/26)) + ".Call").Served.Add(rpc.OK)
	}
	if got = m.Activity(); len(got) > maxMethods+1 || got[len(got)-1].Method != otherMethods || got[len(got)-1].Served.Calls < 10 {
		t.Errorf("%d methods, the last one %+v", len(got), got[len(got)-1])
	}
}

// Names from outside do not fill the memory.
func TestMethodsAreBounded(t *testing.T) {
	m := &New().Methods
	for i := range 3 * maxMethods {
		m.Of(fmt.Sprint("lab.Method", i))
	}
	if got := len(m.sorted()); got > maxMethods+1 {
		t.Errorf("%d methods have counters of their own", got)
	}
	if m.Of("lab.Method0").name != "lab.Method0" || m.Of("lab.Another").name != otherMethods {
		t.Error("the first is to have its own counters, the last those of all others")
	}
}

// Only a call that is sampled is an example of its duration, and only if its trace makes sense.
func TestTraceOf(t *testing.T) {
	t.Parallel()
	const id = "4bf92f3577b34da6a3ce929d0e0e4736"
	for parent, want := range map[string]string{
		"00-" + id + "-00f067aa0ba902b7-01": id, "00-" + id + "-00f067aa0ba902b7-03": id, "00-" + id + "-00f067aa0ba902b7-00": "",
		"00-" + id + "-00f067aa0ba902b7": "", "": "", "00-" + id[:31] + "\xff-00f067aa0ba902b7-01": "",
	} {
		if got := TraceOf(map[string]string{"traceparent": parent}); got != want {
			t.Errorf("%q is of the trace %q, want %q", parent, got, want)
		}
	}
}

func TestCountersHaveUniqueNames(t *testing.T) {
	t.Parallel()
	if names := New().Values(); len(names) != int(counterCount) {
		t.Errorf("%d counters have %d names", counterCount, len(names))
	}
}

func TestInventedNamesLeaveRoomForRealMethods(t *testing.T) {
	var m Methods
	m.all.Store(otherMethods, newMethod(otherMethods))
	end := func(name string, code rpc.Code) string {
		spec := rpc.NewMethod[int, int](name).Spec()
		return m.OfEnded(m.OfSpec(spec), spec, code).name
	}
	for i := range 3 * maxMethods {
		end(fmt.Sprint("cart.Invented", i), rpc.Unimplemented)
		m.OfRegistered(fmt.Sprint("cart.Registered", i))
	}
	got := []string{end("cart.Invented", rpc.NotFound), end("cart.Add", rpc.OK), end("cart.Add", rpc.NotFound), end("cart.Registered700", rpc.Aborted)}
	if want := []string{otherMethods, "cart.Add", "cart.Add", "cart.Registered700"}; !slices.Equal(got, want) {
		t.Errorf("the calls count as %v; want %v", got, want)
	}
}
