package storetest

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/store"
)

// ofKind returns a message to a kind. Its id is the kind and the number.
func ofKind(kind string, number int, due time.Time) store.Message {
	m := dueAt(call(fmt.Sprintf("%s%d", kind, number), ""), due)
	m.Target.Kind = kind
	return m
}

// series returns n messages to a kind that are due at past(from), and then one per second.
func series(kind string, n, from int) store.Txn {
	var txn store.Txn
	for i := range n {
		txn.Send = append(txn.Send, ofKind(kind, i, past(from+i)))
	}
	return txn
}

func testClaimSelectsKinds(h *harness) {
	h.apply(merge(series("a", 3, 0), series("b", 3, 10), series("c", 3, 20), send(ofKind("d", 0, future(0)))))
	expect := func(limits map[string]int, others int, next time.Time, want ...string) {
		h.t.Helper()
		c := h.claimBy(store.ClaimRequest{Limit: 100, KindLimits: limits, DefaultKindLimit: others})
		h.equal(fmt.Sprintf("messages for %v and %d", limits, others), ids(c.Messages), want)
		h.equal(fmt.Sprintf("Next for %v and %d", limits, others), c.Next.UTC(), next)
	}
	expect(nil, 0, time.Time{})
	expect(map[string]int{"absent": 1}, -1, time.Time{})
	expect(map[string]int{"d": 1}, 0, future(0))
	expect(map[string]int{"b": 1}, 0, past(11), "b0")
	expect(map[string]int{"a": 0, "b": -1}, 2, past(22), "c0", "c1")
	expect(map[string]int{"a": 2, "c": 0}, 1, past(2), "a0", "b1", "a1")

	c := h.claimBy(store.ClaimRequest{KindLimits: map[string]int{"a": 0}, DefaultKindLimit: 1})
	h.equal("Next without a total limit", c.Next.UTC(), past(12))
	c = h.claimBy(store.ClaimRequest{Limit: math.MaxInt, MaxBytes: math.MaxInt, DefaultKindLimit: math.MaxInt})
	h.equal("messages without limits", ids(c.Messages), []string{"a2", "b2", "c2"})
}

func testKindsTakeTurns(h *harness) {
	h.apply(merge(series("a", 20, 0), series("b", 1, 100), series("c", 3, 200), send(ofKind("b", 1, future(0)))))
	c := h.claim(9, time.Hour)
	h.equal("the turns", ids(c.Messages), []string{"a0", "b0", "c0", "a1", "c1", "a2", "c2", "a3", "a4"})
	h.equal("Next", c.Next.UTC(), past(5))
}

func testTurnsContinueAcrossClaims(h *harness) {
	kinds := []string{"\x00", "a", "a\x00", "a\x00\x00", "a\x01", "aa", "b", "\xff"}
	var want, got []string
	for i, kind := range kinds {
		h.apply(series(kind, 4, 100*i))
	}
	for i := range 4 * len(kinds) {
		want = append(want, fmt.Sprintf("%s%d", kinds[i%len(kinds)], i/len(kinds)))
	}
	r := store.ClaimRequest{DefaultKindLimit: 100}
	for _, r.Limit = range []int{1, 1, 0, 3, 1, 10, 2, 1, 13} {
		c := h.claimBy(r)
		got = append(got, ids(c.Messages)...)
		r.Cursor = c.Cursor
	}
	h.equal("the turns", got, want)
}

func testClaimBoundsBytes(h *harness) {
	txn := merge(series("a", 4, 0), series("b", 4, 100))
	for i := range txn.Send {
		txn.Send[i].Body = make([]byte, 900)
		txn.Send[i].Header = make([]byte, 100)
	}
	h.apply(txn)
	r := store.ClaimRequest{Limit: 100, DefaultKindLimit: 100}
	expect := func(maxBytes int, next time.Time, want ...string) {
		h.t.Helper()
		r.MaxBytes = maxBytes
		c := h.claimBy(r)
		h.equal(fmt.Sprintf("messages for %d bytes", maxBytes), ids(c.Messages), want)
		h.equal("Next", c.Next.UTC(), next)
		r.Cursor = c.Cursor
	}
	expect(1, past(1), "a0")
	expect(2000, past(2), "b0", "a1")
	expect(2001, past(3), "b1", "a2", "b2")
}

// Most of the kinds have nothing to deliver, or are skipped, and the first has a backlog.
func testClaimReachesManyKinds(h *harness) {
	const kinds = 2*store.MaxKinds + 10
	name := func(i int) string { return fmt.Sprintf("k%04d.", i) }
	txn := series("a", 100, 0)
	r := store.ClaimRequest{Limit: 2, DefaultKindLimit: 2, KindLimits: map[string]int{}}
	missing := map[string]bool{}
	for i := range kinds {
		m := ofKind(name(i), 0, past(1000))
		switch {
		case i == store.MaxKinds-1 || i == store.MaxKinds || i == kinds-1:
			missing[m.ID] = true
		case i%2 == 0:
			r.KindLimits[name(i)] = 0
		default:
			m.Due = future(0)
		}
		txn.Send = append(txn.Send, m)
	}
	h.apply(txn)

	for range 6 {
		c := h.claimBy(r)
		h.require(!c.Next.IsZero() && !c.Next.After(c.Now), "Next is %v although messages are deliverable", c.Next)
		for _, m := range c.Messages {
			h.require(missing[m.ID] || m.Target.Kind == "a", "claimed %q", m.ID)
			delete(missing, m.ID)
		}
		r.Cursor = c.Cursor
	}
	h.equal("messages without a turn", slices.Sorted(maps.Keys(missing)), []string(nil))
	b := h.backlog()
	h.require(len(b.Kinds) > 0 && len(b.Kinds) <= store.MaxKinds, "the backlog has %d kinds", len(b.Kinds))
}

func testBacklogByKind(h *harness) {
	expect := func(want ...store.KindBacklog) {
		h.t.Helper()
		got := h.backlog().Kinds
		for i := range got {
			got[i].Oldest = got[i].Oldest.UTC()
		}
		h.equal("Backlog.Kinds", got, want)
	}
	expect()
	head, blocked := ofKind("b\x00", 0, past(7)), ofKind("b\x00", 1, past(0))
	head.Ordered = true
	blocked.Ordered = true
	h.apply(merge(series("b", 3, 20), series("aa", 2, 30), send(ofKind("b", 3, future(0)), ofKind("c", 0, future(0)), head, blocked)))
	expect(
		store.KindBacklog{Kind: "aa", Due: 2, Oldest: past(30)},
		store.KindBacklog{Kind: "b", Due: 3, Oldest: past(20)},
		store.KindBacklog{Kind: "b\x00", Due: 1, Oldest: past(7)})
	b := h.backlog()
	h.equal("the totals", []any{b.Due, b.Oldest.UTC(), b.Scheduled, b.Blocked}, []any{6, past(7), 2, 1})

	h.claimBy(store.ClaimRequest{Limit: 100, KindLimits: map[string]int{"b": 1}, DefaultKindLimit: 100})
	expect(store.KindBacklog{Kind: "b", Due: 2, Oldest: past(21)})
}

// RunClaimCost checks that the cost of Claim does not grow with any backlog, nor with more than store.MaxKinds
// kinds. s is an empty store that nothing else uses. measure calls f, and returns the work that s has done
// meanwhile, in any unit that does not depend on timing, such as the keys that it has examined.
// It also checks that the cost of Backlog does not grow with the targets of ordered messages.
func RunClaimCost(t *testing.T, s store.Store, measure func(f func()) int) {
	testCase{test: func(h *harness) {
		var sent int
		grow := func(n int, kindOf func(i int) string, due func(int) time.Time) {
			var txn store.Txn
			for i := range n {
				sent++
				txn.Send = append(txn.Send, ofKind(kindOf(i), sent, due(sent)))
			}
			h.apply(txn)
		}
		growBacklogs := func(n int) {
			for _, kind := range []string{"capped.", "open.", "skipped."} {
				grow(n, func(int) string { return kind }, past)
				grow(n/4, func(int) string { return kind }, future)
			}
		}
		cost := func() int {
			r := store.ClaimRequest{Limit: 10, DefaultKindLimit: 10, KindLimits: map[string]int{"capped.": 2, "skipped.": 0}}
			return measure(func() { h.equal("claimed messages", len(h.claimBy(r).Messages), r.Limit) })
		}
		requireSameCost := func(what string, small, large int) {
			t.Logf("%s: the cost goes from %d to %d", what, small, large)
			h.require(small > 0 && large <= small*3/2, "the cost of Claim grows with %s", what)
		}

		growBacklogs(400)
		small := cost()
		growBacklogs(4000)
		requireSameCost("the backlog", small, cost())

		ownKind := func(int) string { return fmt.Sprintf("z%d.", sent) }
		grow(2*store.MaxKinds, ownKind, past)
		small = cost()
		grow(16*store.MaxKinds, ownKind, past)
		requireSameCost("the number of kinds", small, cost())
		checkBacklogCost(h, measure)
	}}.run(t, s)
}

// checkBacklogCost saturates the count of scheduled messages, with ordered ones that block nothing, and adds as many.
func checkBacklogCost(h *harness, measure func(f func()) int) {
	const batch = 1000
	var costs [2]int
	for round := range costs {
		var txn store.Txn
		for i := range store.MaxBacklog {
			id := fmt.Sprint("ordered-", round, "-", i)
			target := store.EntityID{Kind: "ordered", Key: id}
			txn.Send = append(txn.Send, store.Message{ID: id, Target: target, Method: "M", Ordered: true, Due: future(i)})
			if len(txn.Send) == batch {
				h.apply(txn)
				txn = store.Txn{}
			}
		}
		costs[round] = measure(func() {
			b, err := h.s.Backlog(h.ctx)
			h.require(err == nil && b.Blocked == 0, "%d blocked messages, and error %v", b.Blocked, err)
		})
	}
	h.require(costs[1] <= costs[0]*11/10, "the cost of Backlog grows with the targets, from %d to %d", costs[0], costs[1])
}
