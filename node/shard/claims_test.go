package shard

import (
	"slices"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/router"
)

func TestClaimsTranscript(t *testing.T) {
	ownedBy := func(owner string, peers ...string) view {
		table, err := router.New([]router.Member{{Name: owner}}, router.Params{Partitions: 256})
		if err != nil {
			t.Fatal(err)
		}
		return view{id: 1, table: table, peers: peers, hasQuorum: true}
	}
	c := newClaims("a", ownedBy("b"))
	want := func(step, starts, asks string) {
		t.Helper()
		keys := slices.DeleteFunc([]string{"x", "y"}, func(key string) bool { return !c.mayStart(key) })
		peers := slices.DeleteFunc([]string{"b", "c"}, func(peer string) bool { return !c.awaits(peer) })
		if strings.Join(keys, " ") != starts || strings.Join(peers, " ") != asks {
			t.Fatalf("%s: starts %v and asks %v, want [%s] and [%s]", step, keys, peers, starts, asks)
		}
	}
	c.setView(ownedBy("a", "b", "c"))
	want("a gains the keys", "", "b c")
	c.confirm("c", nil)
	want("one confirmation", "", "b")
	c.setView(ownedBy("a", "b", "c"))
	want("a new view voids it", "", "b c")
	c.confirm("c", nil)
	c.confirm("b", []uint64{hashOf("x")})
	want("b still runs x", "y", "b")
	c.setView(ownedBy("a", "b"))
	want("c leaves", "y", "b")
	c.setView(ownedBy("a", "c"))
	want("b leaves with x, and c returns", "x y", "")
	c.setView(view{id: 1, table: c.view.table, peers: c.view.peers})
	want("a loses its quorum", "", "")
	c.setView(ownedBy("a", "c"))
	want("c may have taken over meanwhile", "", "c")
	c.confirm("c", nil)
	want("it has not", "x y", "")
	c.setView(ownedBy("c", "c"))
	want("a loses the keys", "", "")
}
