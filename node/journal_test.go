package node

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshnode/meshnode/admin"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node/internal/stats"
	"github.com/meshnode/meshnode/rpc"
)

func TestJournal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var j routing.journal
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
		time.Sleep(routing.coalesceSpan)
		j.takeover("a")
		want := []struct {
			kind, member string
			count        int
		}{{admin.EventCrashed, "a", 0}, {admin.EventReturned, "a", 0}, {admin.EventLeft, "b", 0}, {admin.EventTakeover, "b", 1}, {admin.EventTakeover, "a", 2}, {admin.EventTakeover, "a", 1}}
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
		for range 2 * routing.maxEvents {
			j.add(admin.Event{Kind: admin.EventSuspected})
		}
		if n := len(j.since(0)); n != routing.maxEvents {
			t.Errorf("%d events kept; want %d", n, routing.maxEvents)
		}
	})
}

// TestMethodActivity checks that the counters of a method appear with both ends of its calls.
func TestMethodActivity(t *testing.T) {
	var m stats.Methods
	m.init()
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
	for i := range stats.maxMethods + 10 {
		m.Of(string(rune('A'+i%26)) + string(rune('0'+i/26)) + ".Call").Served.Add(rpc.OK)
	}
	if got = m.Activity(); len(got) > stats.maxMethods+1 || got[len(got)-1].Method != stats.otherMethods || got[len(got)-1].Served.Calls < 10 {
		t.Errorf("%d methods, the last one %+v", len(got), got[len(got)-1])
	}
}
