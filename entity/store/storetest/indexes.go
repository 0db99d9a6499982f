package storetest

import (
	"fmt"
	"math"
	"slices"

	"github.com/meshnode/meshnode/entity/store"
)

const index = "index"

func indexed(value string) []store.IndexEntry {
	return []store.IndexEntry{{Index: index, Value: value}}
}

func wholeIndex() store.FindQuery {
	return store.FindQuery{Kind: kind, Index: index, Range: everything(), Limit: math.MaxInt32}
}

func (h *harness) find(q store.FindQuery) store.Matches {
	h.t.Helper()
	found, err := h.s.Find(h.ctx, q)
	h.require(err == nil, "Find: %v", err)
	return found
}

func testFind(h *harness) {
	var (
		txn store.Txn
		all []store.Match
	)
	for i, value := range awkward() {
		for _, prefix := range []string{"", "\x00\x02", "\xfe"} {
			key := prefix + awkward()[(i+7)%len(awkward())]
			entries := []store.IndexEntry{{Index: "inde", Value: "xa"}, {Index: index, Value: value}, {Index: index + "\x00", Value: "a"}}
			txn.Changes = append(txn.Changes, store.Change{Entity: entity(key), Op: store.Put, Indexes: entries})
			all = append(all, store.Match{Value: value, Key: key})
		}
	}
	h.apply(txn)
	h.write(store.Change{Entity: store.EntityID{Kind: kind + "\x00"}, Op: store.Put, Indexes: indexed("a")})
	for _, reverse := range []bool{false, true} {
		q := wholeIndex()
		q.Reverse = reverse
		for want := range slices.Chunk(selectMatches(all, q), 2) {
			q.Limit = 2
			h.equal("page", h.find(q), store.Matches{Page: want})
			q.After = &want[len(want)-1]
		}
		h.equal("page after the last", h.find(q), store.Matches{})
		q.Limit = 100
		for _, value := range awkward() {
			for _, q.Range = range []store.Range{{From: value, To: value + "\x00"}, {From: value, To: "a\x00"}, {From: "a", To: value}} {
				for _, q.After = range []*store.Match{nil, {}, {Value: "a", Key: "absent"}, {Value: q.To, Key: "\xff"}} {
					h.equal(fmt.Sprintf("matches for %#v after %q", q, q.After), h.find(q), store.Matches{Page: selectMatches(all, q)})
				}
			}
		}
	}
}

// Matches.Incomplete and ScanQuery.Without agree on the entities that lack an entry.
func testIndexCoverage(h *harness) {
	h.equal("the index of an empty store", h.find(wholeIndex()), store.Matches{})
	h.apply(put(store.EntityID{Kind: "other"}, 0, "state"))
	other := []store.IndexEntry{{Index: index + "2", Value: "value"}}
	for i, step := range []struct {
		op      store.Op
		key     string
		entries []store.IndexEntry
		lacking string // the keys afterwards
	}{
		{store.Check, "z", nil, ""},
		{store.Delete, "z", nil, ""},
		{store.Put, "a", indexed("value"), ""},
		{store.Put, "c", nil, "c"},
		{store.Put, "b", other, "bc"},
		{store.Put, "d", other, "bcd"},
		{store.Patch, "a", nil, "bcd"},
		{store.Reindex, "b", append(indexed("value"), other...), "cd"},
		{store.Reindex, "c", indexed(""), "d"},
		{store.Delete, "d", nil, ""},
		{store.Put, "a", nil, "a"}, // as an older app would
		{store.Reindex, "b", nil, "ab"},
		{store.Delete, "c", nil, "ab"},
		{store.Put, "a", indexed(""), "b"},
		{store.Put, "b", indexed("value"), ""},
	} {
		results := []store.Result{{Call: fmt.Sprint(i), Expires: future(0)}} // they outlive the entity, but are none
		h.write(store.Change{Entity: entity(step.key), Op: step.op, Indexes: step.entries, Results: results})
		lacking := ""
		for _, r := range h.scan(store.ScanQuery{Kind: kind, Without: index, Limit: 9}) {
			lacking += r.Entity.Key
		}
		h.equal(fmt.Sprint("entities without an entry after step ", i), lacking, step.lacking)
		for _, q := range []store.FindQuery{wholeIndex(), {Kind: kind, Index: index, Limit: 1}} {
			h.equal(fmt.Sprintf("Incomplete for %q after step %d", q.Range, i), h.find(q).Incomplete, lacking != "")
		}
	}
}
