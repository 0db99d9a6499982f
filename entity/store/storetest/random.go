package storetest

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/meshnode/meshnode/entity/store"
)

// randomTest applies pseudo-random operations to a store and to a reference.
type randomTest struct {
	*harness
	*rand.Rand
	ref      reference
	entities []store.EntityID
	seqs     map[string]uint64 // that the store has chosen, by message id
	step     int
}

func testMatchesReference(h *harness) {
	t := randomTest{harness: h, Rand: rand.New(rand.NewPCG(1, 0)), ref: reference{}, seqs: map[string]uint64{}}
	t.entities = []store.EntityID{entity(""), entity("a"), entity("a\x00"), entity("\xff"), {Kind: kind + "a"}, {Kind: kind + "a", Key: "a"}}
	for _, id := range t.entities {
		t.ref[id] = &referenceEntity{Record: store.Record{Entity: id}, rows: map[string]store.Row{}, results: map[string]store.Result{}}
	}
	for t.step = range 400 {
		t.commitBatch()
		if t.IntN(6) == 0 {
			h.claimAll(t.ref.claim()...)
		}
		t.compareEntities()
		t.compareIndex()
		t.compareMessages()
		if t.step%50 == 49 {
			got := describeItems(slices.DeleteFunc(h.export(nil), func(item store.Item) bool { return item.Message != nil }))
			t.compare("Export", got, describeItems(t.ref.export()))
		}
	}
}

func (t *randomTest) compare(request, got, want any) {
	t.t.Helper()
	t.equal(fmt.Sprintf("step %d: %#v", t.step, request), got, want)
}

func pick[T any](t *randomTest, choices ...T) T { return choices[t.IntN(len(choices))] }

// value is sometimes empty, and rarely so large that a store may keep it elsewhere.
func (t *randomTest) value() []byte {
	if t.IntN(100) == 0 {
		return noise(t.IntN(10_000))
	}
	return fmt.Appendf(nil, "%08x", t.Uint32())[:2*t.IntN(5)]
}

func (t *randomTest) span() store.Range {
	a := pick(t, awkward()...)
	b := pick(t, awkward()...)
	return pick(t, everything(), only(a), store.Range{From: a, To: b}, store.Range{From: min(a, b), To: max(a, b)})
}

// commitBatch commits transactions that share no entity, so that their order does not matter.
func (t *randomTest) commitBatch() {
	txns := make([]store.Txn, 1+t.IntN(3))
	for _, i := range t.Perm(len(t.entities))[:1+t.IntN(4)] {
		txn := &txns[t.IntN(len(txns))]
		e := t.ref[t.entities[i]]
		if t.IntN(5) > 0 {
			txn.Changes = append(txn.Changes, t.randomChange(e))
		}
		if i%4 == 1 {
			t.addMessages(txn, e)
		}
	}
	for i, o := range t.commit(txns...) {
		txn := txns[i]
		if t.compare("conflict", t.applied([]store.Outcome{o}) == 0, t.ref.conflicts(txn)); o.Err != nil {
			continue
		}
		writes := false
		for _, c := range txn.Changes {
			writes = writes || c.Op.Writes()
			t.require(!c.Op.Writes() || o.Version > t.ref[c.Entity].greatest, "step %d: version %d is not new", t.step, o.Version)
		}
		t.compare("Skipped", o.Skipped, t.ref.apply(txn, o.Version))
		if !writes && len(txn.Changes) > 0 {
			t.compare("Version", o.Version, t.ref[txn.Changes[0].Entity].Version)
		}
	}
}

// callID is sometimes that of an earlier call.
func (t *randomTest) callID() string { return fmt.Sprint(t.step - t.IntN(pick(t, 1, 1, 10, 100))) }

func (t *randomTest) randomChange(e *referenceEntity) store.Change {
	c := store.Change{Entity: e.Entity, Version: e.Version + store.Version(t.IntN(20)/19), Schema: t.Uint32(), State: t.value(), Meta: t.value()}
	c.Op = pick(t, store.Put, store.Put, store.Put, store.Put, store.Patch, store.Patch, store.Patch, store.Reindex, store.Check, store.Delete)
	for _, prefix := range []string{"a", "b"}[:t.IntN(3)] {
		c.Results = append(c.Results, store.Result{Call: prefix + t.callID(), Value: t.value(), Expires: future(t.IntN(9))})
	}
	for _, name := range []string{index, index + "a"} {
		if (c.Op == store.Put || c.Op == store.Reindex) && t.IntN(5) > 0 {
			c.Indexes = append(c.Indexes, store.IndexEntry{Index: name, Value: pick(t, "a", pick(t, awkward()...))})
		}
	}
	for _, key := range awkward()[1:] {
		if c.Op.Writes() && t.IntN(4) == 0 && !e.overlapsDiscarded(only(key)) {
			c.Rows = append(c.Rows, store.Row{Key: key, Value: t.value()})
		}
	}
	for c.Op.Writes() && t.IntN(7) == 0 {
		c.Discard = append(c.Discard, t.span())
	}
	return c
}

func (t *randomTest) addMessages(txn *store.Txn, e *referenceEntity) {
	someIDs := func(limit int) (ids []string) {
		for _, i := range t.Perm(8)[:t.IntN(limit+1)] {
			ids = append(ids, fmt.Sprint(e.Entity, t.step/100, i)) // fresh ids replace those that are Done
		}
		return ids
	}
	for _, id := range someIDs(4) {
		if i := e.messageIndex(id); i >= 0 && e.messages[i].Status != store.Done {
			u := store.Update{Target: e.Entity, ID: id, Seq: t.seqs[id], From: e.messages[i].Status, Delay: pick(t, 0, 0, 0, time.Hour)}
			if u.To = pick(t, store.Pending, store.Done, store.Dead); t.IntN(20) == 0 {
				u.From = store.Dead
			}
			u.Unattempted = u.From == store.Pending && u.To == store.Pending && t.IntN(2) == 0
			txn.Updates = append(txn.Updates, u)
		}
	}
	for _, id := range someIDs(1) {
		txn.Remove = append(txn.Remove, store.MessageID{Target: e.Entity, ID: id})
	}
	for _, id := range someIDs(3) {
		m := pick(t, call, timer, ordered, ordered)(id, "")
		m.Target, m.Delay = e.Entity, pick(t, 0, 0, 0, time.Hour)
		txn.Send = append(txn.Send, m)
	}
}

func (t *randomTest) compareEntities() {
	var reads []store.Read
	for _, id := range t.entities {
		q := store.RowQuery{Range: t.span(), Reverse: t.IntN(2) == 0, Limit: pick(t, 0, 1, 3, 99, 99)}
		for t.ref[id].overlapsDiscarded(q.Range) {
			q.Range = t.span()
		}
		reads = append(reads, store.Read{Entity: id}, store.Read{Type: store.ReadRows, Entity: id, Rows: q},
			store.Read{Type: store.ReadResult, Entity: id, ID: "a" + t.callID()})
	}
	for i, got := range t.load(reads...) {
		switch r, e := reads[i], t.ref[reads[i].Entity]; r.Type {
		case store.ReadEntity:
			if got.Record.Version == 0 {
				got.Record.Entity = r.Entity
			}
			t.compare(r, got.Record, e.Record)
		case store.ReadRows:
			t.compare(r, []any{got.Record.Version, got.Rows}, []any{e.Version, selectRows(slices.Collect(maps.Values(e.rows)), r.Rows)})
		default:
			var result store.Result
			if got.Result != nil {
				result = store.Result{Call: got.Result.Call, Value: got.Result.Value, Expires: got.Result.Expires.UTC()}
			}
			t.compare(r, result, e.results[r.ID])
		}
	}
}

func (t *randomTest) compareIndex() {
	id := pick(t, t.entities...)
	q := store.FindQuery{Kind: id.Kind, Index: pick(t, index, index+"a"), Range: pick(t, everything(), t.span()), Reverse: t.IntN(2) == 0, Limit: pick(t, 1, 2, 9)}
	q.After = pick(t, nil, nil, &store.Match{Value: "a", Key: id.Key})
	t.compare(q, t.find(q), t.ref.find(q))
	scan := store.ScanQuery{Kind: id.Kind, Prefix: pick(t, "", "", "a"), From: pick(t, "", id.Key), Without: pick(t, "", q.Index, "unknown"), Limit: q.Limit}
	t.compare(scan, t.scan(scan), t.ref.scan(scan))
}

func (t *randomTest) compareMessages() {
	describe := func(m store.Message, blocked, due bool) string {
		return fmt.Sprintln(m.ID, m.Timer, m.Ordered, m.Status, blocked, m.Attempts, m.Claimed, m.Status == store.Pending && due)
	}
	got := map[store.EntityID]string{}
	want := map[store.EntityID]string{}
	backlog := t.backlog()
	for _, m := range t.list(store.MessageQuery{}) {
		got[m.Target] += describe(m, m.Blocked, !m.NextAttempt.After(backlog.Now))
		t.seqs[m.ID] = m.Seq
	}
	counts := store.Backlog{Oldest: backlog.Oldest, Kinds: backlog.Kinds, Now: backlog.Now}
	for id, e := range t.ref {
		for i, m := range e.messages {
			want[id] += describe(m, e.blocked(i), m.Delay == 0)
			switch {
			case m.Status == store.Done:
			case m.Status == store.Dead:
				counts.Dead++
			case e.blocked(i):
				counts.Blocked++
			case m.Delay == 0:
				counts.Due++
			default:
				counts.Scheduled++
			}
		}
	}
	t.compare("Messages", got, want)
	t.compare("Backlog", backlog, counts)
}
