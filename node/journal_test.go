package node

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/rpc"
)

func TestJournal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var j journal
		a, b := membership.Member{Name: "a", Boot: 1}, membership.Member{Name: "b", Boot: 2}
		leaving, again := b, b
		leaving.State, again.Boot = membership.StateDraining, 3
		j.members([]membership.Member{a, b}, []membership.Member{b})
		j.members([]membership.Member{b}, []membership.Member{a, b})       // the same process
		j.members([]membership.Member{a, leaving}, []membership.Member{a}) // it said so
		j.members([]membership.Member{a}, []membership.Member{a, again})   // another process
		j.takeover("a")
		j.takeover("b")
		j.takeover("a")
		known := j.since(0)
		time.Sleep(coalesceSpan)
		j.takeover("a")
		want := []struct {
			kind, member string
			count        int
		}{{EventCrashed, "a", 0}, {EventReturned, "a", 0}, {EventLeft, "b", 0}, {EventTakeover, "b", 1}, {EventTakeover, "a", 2}, {EventTakeover, "a", 1}}
		got := j.since(0)
		if len(got) != len(want) {
			t.Fatalf("%d events: %+v", len(got), got)
		}
		for i, w := range want {
			if e := got[i]; e.Kind != w.kind || e.Member != w.member || e.Count != w.count || i > 0 && e.Seq <= got[i-1].Seq {
				t.Errorf("event %d: %+v; want %+v", i, e, w)
			}
		}
		if news := j.since(known[len(known)-1].Seq); len(news) != 1 || news[0].ID != got[5].ID {
			t.Errorf("news: %+v", news)
		}
		for range 2 * maxEvents {
			j.add(Event{Kind: EventSuspected})
		}
		if n := len(j.since(0)); n != maxEvents {
			t.Errorf("%d events kept; want %d", n, maxEvents)
		}
	})
}

// TestMethodActivity checks that the counters of a method appear with both ends of its calls.
func TestMethodActivity(t *testing.T) {
	var m methods
	m.init()
	s := m.of("cart.Add")
	s.served.add(rpc.OK)
	s.served.add(rpc.NotFound)
	s.running.Observe(3 * time.Millisecond)
	s.made(rpc.ToKey, nil, time.Millisecond)
	s.made(rpc.ToKey, rpc.Errorf(rpc.Unavailable, "gone"), time.Second)
	got := m.activity()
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
		m.of(string(rune('A'+i%26)) + string(rune('0'+i/26)) + ".Call").served.add(rpc.OK)
	}
	if got = m.activity(); len(got) > maxMethods+1 || got[len(got)-1].Method != otherMethods || got[len(got)-1].Served.Calls < 10 {
		t.Errorf("%d methods, the last one %+v", len(got), got[len(got)-1])
	}
}
