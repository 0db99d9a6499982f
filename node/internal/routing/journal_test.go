package routing

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshnode/meshnode/admin"
	"github.com/meshnode/meshnode/membership"
)

func TestJournal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var j journal
		a, b := membership.Member{Name: "a", Boot: 1}, membership.Member{Name: "b", Boot: 2}
		leaving, again := b, b
		leaving.State, again.Boot = membership.StateDraining, 3
		j.recordMembers([]membership.Member{a, b}, []membership.Member{b})
		j.recordMembers([]membership.Member{b}, []membership.Member{a, b})       // the same process
		j.recordMembers([]membership.Member{a, leaving}, []membership.Member{a}) // it said so
		j.recordMembers([]membership.Member{a}, []membership.Member{a, again})   // another process
		j.count(admin.EventTakeover, "a", 0)
		j.count(admin.EventTakeover, "b", 0)
		j.count(admin.EventTakeover, "a", 0)
		known := j.since(0)
		time.Sleep(coalesceSpan)
		j.count(admin.EventTakeover, "a", 0)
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
		if changed := j.since(known[len(known)-1].Seq); len(changed) != 1 || changed[0].ID != got[5].ID {
			t.Errorf("news: %+v", changed)
		}
		for range 2 * maxEvents {
			j.add(admin.Event{Kind: admin.EventSuspected})
		}
		if n := len(j.since(0)); n != maxEvents {
			t.Errorf("%d events kept; want %d", n, maxEvents)
		}
	})
}
