package shard

import (
	"testing"
	"time"
)

func TestGroupsShareAsFewHeartbeatsAsTheyNeed(t *testing.T) {
	peers := []process{{name: "a"}, {name: "b"}, {name: "c"}, {name: "d"}}
	h := heartbeats{timeout: 8 * time.Second, peers: map[process]*peerBeats{}}
	start := time.Unix(1000, 0)
	for _, step := range []struct {
		second        int
		group         string
		asks, answers string
		expiry        int // before those answers
	}{
		{0, "one", "abcd", "abcd", 0},
		{0, "two", "abcd", "abd", 0}, // c lacks this group.
		{1, "one", "", "", 8},
		{2, "one", "ab", "ab", 8},
		{2, "two", "", "", 10},
		{4, "two", "ab", "a", 10}, // b falls silent.
		{4, "one", "", "", 10},
		{5, "one", "cd", "c", 10},
		{5, "one", "", "", 12},
		{5, "two", "c", "", 10}, // The answer of c does not count here.
		{6, "one", "ca", "", 12},
		{13, "one", "cabd", "", 13},
	} {
		now := start.Add(time.Duration(step.second) * time.Second)
		plan := h.plan(now, step.group, peers, 2)
		asks := ""
		for _, p := range plan.ask {
			asks += p.name
		}
		if expiry := int(plan.expiry.Sub(start).Seconds()); asks != step.asks || expiry != step.expiry {
			t.Fatalf("%+v: asks %q, and expires at %d", step, asks, expiry)
		}
		for _, name := range step.answers {
			h.record(process{name: string(name)}, step.group, now, 0)
		}
	}
}
