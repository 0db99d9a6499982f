package journal

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/membership/member"
)

func TestJournal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var j Journal
		a, b := member.Info{Name: "a", Boot: 1}, member.Info{Name: "b", Boot: 2}
		leaving, again := b, b
		leaving.State, again.Boot = membership.StateDraining, 3
		j.RecordMembers([]member.Info{a, b}, []member.Info{b})
		j.RecordMembers([]member.Info{b}, []member.Info{a, b})       // the same process
		j.RecordMembers([]member.Info{a, leaving}, []member.Info{a}) // it said so
		j.RecordMembers([]member.Info{a}, []member.Info{a, again})   // another process
		j.count(adminrpc.EventTakeover, "a", 0)
		j.count(adminrpc.EventTakeover, "b", 0)
		j.count(adminrpc.EventTakeover, "a", 0)
		known := j.Events(0)
		time.Sleep(coalesceSpan)
		j.count(adminrpc.EventTakeover, "a", 0)
		want := []struct {
			kind, member string
			count        int
		}{{adminrpc.EventCrashed, "a", 0}, {adminrpc.EventReturned, "a", 0}, {adminrpc.EventLeft, "b", 0}, {adminrpc.EventTakeover, "b", 1}, {adminrpc.EventTakeover, "a", 2}, {adminrpc.EventTakeover, "a", 1}}
		got := j.Events(0)
		if len(got) != len(want) {
			t.Fatalf("%d events: %+v", len(got), got)
		}
		for i, w := range want {
			if e := got[i]; e.Kind != w.kind || e.Member != w.member || e.Count != w.count || i > 0 && e.Seq <= got[i-1].Seq {
				t.Errorf("event %d: %+v; want %+v", i, e, w)
			}
		}
		if changed := j.Events(known[len(known)-1].Seq); len(changed) != 1 || changed[0].ID != got[5].ID {
			t.Errorf("news: %+v", changed)
		}
		for range 2 * maxEvents {
			j.add(adminrpc.Event{Kind: adminrpc.EventSuspected})
		}
		if n := len(j.Events(0)); n != maxEvents {
			t.Errorf("%d events kept; want %d", n, maxEvents)
		}
	})
}
