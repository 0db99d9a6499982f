package storetest

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/meshnode/meshnode/entity/store"
)

func testEmptyStore(h *harness) {
	h.load()
	h.commit()
	h.equal("the version of an empty transaction", h.apply(store.Txn{}).Version, 0)
	h.equal("version", h.record(entity("a")).Version, 0)
	h.equal("version of a key that is too long", h.record(entity(strings.Repeat("k", 10*store.MaxKey))).Version, 0)
	h.require(h.result(entity("a"), "call") == nil && !h.exists("message"), "found a record in an empty store")
	h.require(h.claimAll().Next.IsZero(), "Claims.Next is set")
	h.equal("entities", len(h.scan(store.ScanQuery{Kind: kind, Limit: 1})), 0)
	h.equal("messages", len(h.list(store.MessageQuery{})), 0)
	b := h.backlog()
	h.require(b.Due == 0 && b.Dead == 0 && b.Oldest.IsZero(), "the backlog is %+v", b)
}

// A method may succeed although its context is done, but it must leave the store usable.
func testCanceledContext(h *harness) {
	ctx, cancel := context.WithCancel(h.ctx)
	cancel()
	outcomes, err := h.s.Commit(ctx, []store.Txn{put(entity("a"), 0, "state")})
	h.require(err != nil || len(outcomes) == 1 && outcomes[0].Version == h.record(entity("a")).Version, "Commit returned %+v without an error", outcomes)
	values, err := h.s.Load(ctx, []store.Read{{Entity: entity("a")}})
	h.require(err != nil || len(values) == 1, "Load returned %+v without an error", values)
	h.apply(put(entity("b"), 0, "state"))
}

func testState(h *harness) {
	a := entity("a")
	h.conflict("a version of an absent entity", put(a, 1, "x"))
	h.equal("version after checking an absent entity", h.apply(change(a, 0, store.Check)).Version, 0)
	h.equal("version after deleting an absent entity", h.apply(change(a, 0, store.Delete)).Version, 0)

	txn := put(a, 0, "one")
	txn.Changes[0].Schema = 7
	v := h.apply(txn).Version
	want := store.Record{Entity: a, Version: v, Schema: 7, State: []byte("one")}
	h.equal("record", h.record(a), want)
	h.equal("the same key in another kind", h.record(store.EntityID{Kind: "other", Key: "a"}).Version, 0)
	for _, op := range []store.Op{store.Check, store.Put, store.Delete, store.Patch, store.Reindex} {
		for _, stale := range []store.Version{0, v - 1, v + 1, math.MaxUint64} {
			h.conflict("a wrong version", change(a, stale, op))
		}
	}
	txn = put(a, v, "ignored")
	txn.Changes[0].Op = store.Check
	h.equal("version after Check", h.apply(txn).Version, v)
	h.equal("record after conflicts and Check", h.record(a), want)

	v = h.apply(change(a, v, store.Put)).Version
	h.equal("record with an empty state", h.record(a), store.Record{Entity: a, Version: v})
	h.equal("version after Delete", h.apply(change(a, v, store.Delete)).Version, 0)
	r := h.record(a)
	h.require(r.Version == 0 && len(r.State) == 0, "the deleted record is %+v", r)
	h.conflict("the version before the deletion", put(a, v, "x"))
}

func testOperations(h *harness) {
	for _, size := range []int{0, 5, 100_000} { // a store may keep a large state elsewhere
		a := entity(fmt.Sprint(size))
		h.conflict("a Patch of an absent entity", change(a, 0, store.Patch))
		h.conflict("a Reindex of an absent entity", change(a, 0, store.Reindex))
		want := store.Record{Entity: a, Schema: 7, State: noise(size), Meta: []byte("\x00\xff"), Indexes: indexed("one")}
		expect := func(label string, c store.Change) {
			h.t.Helper()
			c.Entity = a
			v := h.write(c)
			h.require(v >= want.Version && (v > want.Version) == c.Op.Writes(), "%s changed version %d to %d", label, want.Version, v)
			want.Version = v
			values := h.load(store.Read{Entity: a, Known: v}, store.Read{Entity: a, Known: v - 1}, store.Read{Entity: a, Known: math.MaxUint64})
			h.equal("the known record after "+label, values[0].Record, store.Record{Entity: a, Version: v})
			h.equal("the record after "+label, values[1].Record, want)
			h.equal("the record after "+label, values[2].Record, want)
		}
		ignored := []byte("ignored")
		expect("Put", store.Change{Op: store.Put, Schema: 7, State: want.State, Meta: want.Meta, Indexes: want.Indexes})
		expect("a Patch without Meta", store.Change{Op: store.Patch, Schema: 8, State: ignored, Meta: []byte{}})
		want.Meta = []byte("patched")
		expect("Patch", store.Change{Op: store.Patch, Meta: want.Meta})
		want.Indexes = []store.IndexEntry{{Index: "empty"}, {Index: "other", Value: "two"}}
		expect("Reindex", store.Change{Op: store.Reindex, Schema: 8, State: ignored, Meta: ignored, Indexes: want.Indexes})
		expect("Check", store.Change{Op: store.Check, Schema: 8, State: ignored, Meta: ignored})
		want = store.Record{Entity: a, Version: want.Version}
		expect("an empty Put", store.Change{Op: store.Put})
		h.write(store.Change{Entity: a, Op: store.Delete})
		h.equal("the known version after Delete", h.load(store.Read{Entity: a, Known: want.Version})[0].Record.Version, 0)
	}
}

func testVersions(h *harness) {
	a := entity("a")
	var current, greatest store.Version
	for i := range 30 {
		before := h.now()
		o := h.apply(change(a, current, []store.Op{store.Put, store.Patch, store.Put}[i%3]))
		h.between("Outcome.Now", o.Now, before, h.now(), 0)
		h.require(o.Version > greatest, "version %d follows %d", o.Version, greatest)
		h.require(o.Version >= store.Version(before.UnixMicro()), "version %d is below the time %d", o.Version, before.UnixMicro())
		current = o.Version
		greatest = o.Version
		if i%3 == 2 {
			current = h.apply(change(a, current, store.Delete)).Version
		}
	}
	// A deletion and a creation in one batch may have the same time.
	v := h.apply(put(a, 0, "old")).Version
	o := h.commit(change(a, v, store.Delete), put(a, 0, "new"))
	h.require(o[0].Err == nil && (o[1].Err != nil || o[1].Version > v), "deleting version %d and creating the entity: %+v", v, o)
}

func testLoadSelectsOneRecord(h *harness) {
	a := entity("a")
	h.apply(merge(put(a, 0, "state", "call"), send(call("message", "a"))))
	h.write(store.Change{Entity: a, Op: store.Patch, Rows: rowsOf("value", "row")})
	reads := []store.Read{
		{Type: store.ReadMessage, Entity: a, ID: "message"},
		{Type: store.ReadResult, Entity: a, ID: "call"},
		{Entity: a, ID: "call"},
		{Type: store.ReadRows, Entity: a, ID: "message"},
		{Type: store.ReadMessage, Entity: a, ID: "call"},
		{Type: store.ReadResult, Entity: a, ID: "message"},
		{Entity: entity("absent")},
	}
	for i := range reads {
		reads[i].Rows = allRows()
	}
	want := [][4]bool{{2: true}, {1: true}, {0: true}, {0: true, 3: true}, {}, {}, {}}
	for i, v := range h.load(slices.Concat(reads, reads)...) {
		got := [4]bool{v.Record.Version != 0, v.Result != nil, v.Message != nil, len(v.Rows) > 0}
		h.equal("presence of the record, result, message and rows", got, want[i%len(want)])
	}
}

func testResults(h *harness) {
	a := entity("a")
	h.apply(change(a, 0, store.Check, "c1"))
	v := h.apply(put(a, 0, "state", "c2", "c3")).Version
	h.conflict("a recorded result", change(a, v, store.Check, "c4", "c1"))
	h.require(h.result(a, "c4") == nil, "a failed transaction recorded a result")
	h.apply(change(entity("b"), 0, store.Check, "c1"))
	h.apply(change(store.EntityID{Kind: "other", Key: "a"}, 0, store.Check, "c1"))
	h.apply(change(a, v, store.Delete, "c4"))
	for _, id := range []string{"c1", "c2", "c3", "c4"} {
		h.equal("result after the entity's deletion", h.result(a, id), &store.Result{Call: id, Value: []byte(id), Expires: future(0)})
		h.conflict("a result of the deleted entity", put(a, 0, "state", id))
	}
	txn := change(a, 0, store.Check, "empty")
	txn.Changes[0].Results[0].Value = nil
	h.apply(txn)
	h.equal("empty result", h.result(a, "empty"), &store.Result{Call: "empty", Expires: future(0)})
}

func testResultExpiry(h *harness) {
	a := entity("a")
	txn := change(a, 0, store.Check, "call")
	r := &txn.Changes[0].Results[0]
	for _, r.Expires = range []time.Time{{}, past(0), h.now().Add(-time.Microsecond)} {
		h.conflict("an expired result", txn)
	}
	// On a slow machine the result can expire before it is committed.
	for ttl := 50 * time.Millisecond; ; ttl *= 2 {
		r.Expires = h.now().Add(ttl)
		o := h.commit(txn)[0]
		if o.Err == nil {
			break
		}
		h.require(!h.now().Before(r.Expires), "a result was rejected before its expiry: %v", o.Err)
	}
	h.await("the result's expiry", func() bool {
		before := h.now()
		found := h.result(a, "call") != nil
		h.require(!found || !before.After(r.Expires), "Load returned an expired result")
		h.require(found || !h.now().Before(r.Expires), "the result was forgotten before its expiry")
		return !found
	})
	h.conflict("a delayed duplicate", txn)
	h.apply(change(a, 0, store.Check, "call"))
	h.equal("the reused call id", h.result(a, "call"), &store.Result{Call: "call", Value: []byte("call"), Expires: future(0)})
}

func testScan(h *harness) {
	keys := []string{"", "\x00", "%", "A", "B", "_", "a", "a\x00", "a\x00b", "a%", "ab", "a\xff", "a\xff\x00", "a\xff\xff", "b", "é", "\xfe\xff", "\xff", "\xff\xff", "\xff\xffa"}
	var all []store.Record
	for i, key := range keys {
		txn := put(entity(key), 0, "state")
		c := &txn.Changes[0]
		c.Schema, c.Meta, c.Indexes = uint32(i), []byte("meta"), indexed("value")
		all = append(all, store.Record{Entity: entity(key), Version: h.apply(txn).Version, Schema: uint32(i)})
	}
	for _, other := range []string{"kin", "kind\x00", "kinda"} {
		h.apply(put(store.EntityID{Kind: other, Key: "a"}, 0, "state"))
	}
	h.apply(change(entity("aa"), h.apply(put(entity("aa"), 0, "deleted", "call")).Version, store.Delete))

	for _, prefix := range append(keys, "absent", "\xfe", "\xc3") {
		for _, from := range []string{"", "a", "a\x00\x00", "a\xff\x00", "\xff\xff\xff"} {
			want := slices.DeleteFunc(slices.Clone(all), func(r store.Record) bool {
				return r.Entity.Key < from || !strings.HasPrefix(r.Entity.Key, prefix)
			})
			h.equal("scan of "+prefix+" from "+from, h.scan(store.ScanQuery{Kind: kind, Prefix: prefix, From: from, Limit: math.MaxInt32}), want)
		}
	}
	q := store.ScanQuery{Kind: kind, Limit: 3}
	for want := range slices.Chunk(all, q.Limit) {
		h.equal("page", h.scan(q), want)
		q.From = want[len(want)-1].Entity.Key + "\x00"
	}
	h.equal("page after the last", len(h.scan(q)), 0)
}

// noise returns n bytes that do not compress.
func noise(n int) []byte {
	b := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{}).Read(b)
	return b
}

func testArbitraryBytes(h *harness) {
	long := string(noise(store.MaxName - 1))
	for _, s := range []string{"\x00", "\x00\x00", "a", "a\x00", "A", "a ", "\xff", "\xfe", "\xc3\x28", `'";\x00--`, "{NULL,}", long + "a", long + "b"} {
		id := store.EntityID{Kind: s, Key: s}
		if len(s) == store.MaxName {
			id.Key = string(noise(store.MaxKey))
		}
		m := store.Message{ID: s, Target: id, Method: s, Body: []byte(s), Header: []byte(s), Timer: s, Due: past(0)}
		v := h.apply(merge(put(id, 0, s, s), send(m))).Version
		h.equal("record", h.record(id), store.Record{Entity: id, Version: v, State: []byte(s)})
		h.equal("result", h.result(id, s), &store.Result{Call: s, Value: []byte(s), Expires: future(0)})
		h.equal("scan", h.scan(store.ScanQuery{Kind: s, Prefix: id.Key, Limit: 2}), []store.Record{{Entity: id, Version: v}})
		h.equal("claimed message", senderFields(h.claimAll(s).Messages[0]), m)

		txn := update(h.message(s), store.Dead, 0)
		txn.Updates[0].Progress = store.Progress{Error: s, Reply: []byte(s)}
		h.apply(txn)
		h.equal("progress", h.message(s).Progress, txn.Updates[0].Progress)
		h.equal("messages of the target", ids(h.list(store.MessageQuery{Target: &id})), []string{s})
		h.apply(store.Txn{Remove: []store.MessageID{{Target: id, ID: s}}})
		h.require(!h.exists(s), "the timer %q was not removed", s)
	}
	// A store that joins the parts of a key with a separator confuses these.
	for _, sep := range []string{"", "\x00", "/"} {
		h.apply(merge(put(store.EntityID{Kind: "x" + sep + "y", Key: "z"}, 0, "", "c"), send(store.Message{ID: "m" + sep, Target: entity(""), Method: "M"})))
		h.apply(put(store.EntityID{Kind: "x", Key: "y" + sep + "z"}, 0, "", "c"))
		h.apply(change(store.EntityID{Kind: "k", Key: "x" + sep + "y"}, 0, store.Check, "z"))
		h.apply(change(store.EntityID{Kind: "k", Key: "x"}, 0, store.Check, "y"+sep+"z"))
	}
}

func senderFields(m store.Message) store.Message {
	return store.Message{
		ID: m.ID, Target: m.Target, Method: m.Method, Body: m.Body, Header: m.Header,
		Timer: m.Timer, Ordered: m.Ordered, Due: m.Due.UTC(), Delay: m.Delay,
	}
}

func testExtremeValues(h *harness) {
	txn := put(entity(""), 0, "")
	c := &txn.Changes[0]
	c.Schema, c.State = math.MaxUint32, noise(store.MaxTxnSize-txn.Size())
	h.apply(txn)
	r := h.record(entity(""))
	h.require(r.Schema == c.Schema && bytes.Equal(r.State, c.State), "got schema %d and %d bytes of the largest state", r.Schema, len(r.State))

	first := time.Unix(0, 0).UTC()
	last := time.Date(9999, 12, 31, 23, 59, 59, 999_999_000, time.UTC)
	delayed := call("delayed", "a")
	delayed.Delay = math.MaxInt64
	h.apply(send(dueAt(call("first", "a"), first), dueAt(call("last", "a"), last), delayed))
	h.equal("the earliest due time", h.message("first").Due, first)
	h.equal("the latest due time", h.message("last").Due, last)
	h.equal("Backlog.Oldest", h.backlog().Oldest.UTC(), first)
	h.claimAll("first")

	txn = update(h.message("first"), store.Done, math.MaxInt64)
	txn.Updates[0].Progress = store.Progress{Crashes: math.MaxInt32, Code: math.MaxUint64}
	h.apply(txn)
	h.equal("progress", h.message("first").Progress, txn.Updates[0].Progress)
	h.equal("messages after the greatest Seq", len(h.list(store.MessageQuery{After: math.MaxUint64})), 0)
}

func testNoSharedMemory(h *harness) {
	a := entity("a")
	h.apply(send(call("updated", "a")))
	updated := h.message("updated")
	build := func() []store.Txn {
		txn := merge(put(a, 0, "state", "call"), send(call("sent", "a")), update(updated, store.Pending, 0))
		c := &txn.Changes[0]
		txn.Updates[0].Reply = []byte("reply")
		c.Meta = []byte("meta")
		c.Rows = rowsOf("row", "key")
		c.Indexes = indexed("value")
		return []store.Txn{put(entity("z"), 0, "state"), txn}
	}
	txns := build()
	h.equal("applied transactions", h.applied(h.commit(txns...)), 2)
	h.equal("the arguments after Commit", txns, build())
	txn := txns[1]
	overwrite := [][]byte{txn.Changes[0].State, txn.Changes[0].Results[0].Value, txn.Send[0].Body, txn.Send[0].Header, txn.Updates[0].Reply}
	overwrite = append(overwrite, txn.Changes[0].Meta, txn.Changes[0].Rows[0].Value)
	clear(txn.Changes[0].Indexes)
	clear(h.record(a).Indexes)
	h.equal("index entries", h.record(a).Indexes, indexed("value"))
	for _, m := range slices.Concat(h.claimAll("sent", "updated").Messages, h.list(store.MessageQuery{})) {
		overwrite = append(overwrite, m.Body, m.Header, m.Reply)
	}
	for range 2 {
		for _, b := range overwrite {
			clear(b)
		}
		sent := h.message("sent")
		overwrite = [][]byte{h.record(a).State, h.result(a, "call").Value, sent.Body, sent.Header, h.message("updated").Reply}
		overwrite = append(overwrite, h.record(a).Meta, h.rows(a, allRows())[0].Value)
		h.equal("stored bytes", string(bytes.Join(overwrite, []byte(" "))), "state call body header reply meta row")
	}
}
