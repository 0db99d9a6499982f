package storetest

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/meshnode/meshnode/entity/store"
)

func testInvalidTransactionInBatch(h *harness) {
	long := strings.Repeat("n", store.MaxName+1)
	for i, damage := range []func(*store.Txn){
		func(t *store.Txn) { t.Changes[0].State = make([]byte, store.MaxTxnSize) },
		func(t *store.Txn) { t.Changes = append(t.Changes, store.Change{Entity: entity("bad")}) },
		func(t *store.Txn) { t.Changes[0].Entity.Kind = "" },
		func(t *store.Txn) { t.Changes[0].Entity.Key = strings.Repeat("k", store.MaxKey+1) },
		func(t *store.Txn) { t.Changes[0].Op = store.Reindex + 1 },
		func(t *store.Txn) { t.Changes[0].Rows = rowsOf("value", "") },
		func(t *store.Txn) { t.Changes[0].Rows = rowsOf("value", "b", "a") },
		func(t *store.Txn) { t.Changes[0].Rows = rowsOf("value", strings.Repeat("k", store.MaxRowKey+1)) },
		func(t *store.Txn) { t.Changes[0].Op, t.Changes[0].Rows = store.Check, rowsOf("value", "a") },
		func(t *store.Txn) { t.Changes[0].Discard = []store.Range{{To: strings.Repeat("k", store.MaxRowKey+1)}} },
		func(t *store.Txn) { t.Changes[0].Op, t.Changes[0].Indexes = store.Patch, indexed("value") },
		func(t *store.Txn) { t.Changes[0].Indexes = append(indexed("a"), indexed("b")...) },
		func(t *store.Txn) { t.Changes[0].Indexes = []store.IndexEntry{{Index: long[:store.MaxIndexName+1]}} },
		func(t *store.Txn) { t.Changes[0].Indexes = indexed(strings.Repeat("v", store.MaxIndexValue+1)) },
		func(t *store.Txn) { t.Updates = []store.Update{{From: store.Pending, To: store.Done, ID: "no target"}} },
		func(t *store.Txn) { t.Changes[0].Results[0].Call = long },
		func(t *store.Txn) { t.Changes[0].Results = append(t.Changes[0].Results, t.Changes[0].Results[0]) },
		func(t *store.Txn) {
			t.Updates = []store.Update{{Target: entity("a"), ID: "m", From: store.Done, To: store.Pending}}
		},
		func(t *store.Txn) {
			t.Updates = []store.Update{{Target: entity("a"), ID: "m", From: store.Pending, To: store.Done, Delay: -1}}
		},
		func(t *store.Txn) { t.Remove = remove("a", "").Remove },
		func(t *store.Txn) { t.Send = append(t.Send, t.Send[0]) },
		func(t *store.Txn) { t.Send[0].Method = "" },
		func(t *store.Txn) { t.Send[0].Delay = -1 },
		func(t *store.Txn) { t.Send[0].Due = time.Date(10_000, 6, 1, 0, 0, 0, 0, time.UTC) },
		func(t *store.Txn) { t.Send[0].Timer, t.Send[0].Ordered = "timer", true },
	} {
		bad := merge(put(entity("bad"), 0, "state", "call"), send(call("bad", "bad")))
		want := store.ErrInvalid
		damage(&bad)
		if i == 0 {
			want = store.ErrTooLarge
		}
		before := entity(fmt.Sprint("before", i))
		after := entity(fmt.Sprint("after", i))
		o := h.commit(put(before, 0, "state"), bad, put(after, 0, "state"))
		h.require(errors.Is(o[1].Err, want), "invalid transaction %d: got error %v; want %v", i, o[1].Err, want)
		h.require(o[0].Err == nil && o[2].Err == nil, "invalid transaction %d failed its neighbors: %+v", i, o)
		h.equal("versions of the neighbors", []store.Version{h.record(before).Version, h.record(after).Version}, []store.Version{o[0].Version, o[2].Version})
		h.require(h.record(entity("bad")).Version == 0 && h.result(entity("bad"), "call") == nil && !h.exists("bad"), "invalid transaction %d had an effect", i)
	}
}

func testConflictChangesNothing(h *harness) {
	a := entity("a")
	v := h.apply(merge(put(a, 0, "state", "recorded"), send(ordered("head", "a"), ordered("next", "a"), call("other", "a"), timer("removed", "b"), timer("replaced", "a")))).Version
	c := entity("c")
	vc := h.write(store.Change{Entity: c, Op: store.Put, Indexes: indexed("old"), Rows: rowsOf("old", "a", "b")})
	head := h.message("head")
	other := h.message("other")
	snapshot := func() string {
		return fmt.Sprint(h.record(a), h.result(a, "new"), h.result(a, "second"), h.list(store.MessageQuery{}),
			h.record(c), h.rows(c, allRows()), h.find(wholeIndex()))
	}
	want := snapshot()
	for i, damage := range []func(*store.Txn){
		func(t *store.Txn) { t.Changes[0].Version++ },
		func(t *store.Txn) { t.Changes[1].Version++ },
		func(t *store.Txn) { t.Changes[0].Results[1].Call = "recorded" },
		func(t *store.Txn) { t.Changes[0].Results[1].Expires = past(0) },
		func(t *store.Txn) { t.Updates[1].ID = "absent" },
		func(t *store.Txn) { t.Updates[1].Seq++ },
		func(t *store.Txn) { t.Updates[1].From = store.Dead },
	} {
		for _, op := range []store.Op{store.Check, store.Put, store.Delete, store.Patch, store.Reindex} {
			txn := merge(change(a, v, op, "new", "second"), update(head, store.Done, 0), update(other, store.Dead, 0), send(ordered("sent", "a"), timer("replaced", "a")))
			txn.Remove = remove("b", "removed").Remove
			txn.Changes = append(txn.Changes, store.Change{
				Entity: c, Version: vc, Op: store.Put, Indexes: indexed("new"), Rows: rowsOf("new", "b", "c"), Discard: []store.Range{{To: "b"}},
			})
			damage(&txn)
			o := h.commit(txn, put(entity(fmt.Sprint(i, op)), 0, "state"))
			h.require(errors.Is(o[0].Err, store.ErrConflict) && o[1].Err == nil, "conflict %d and an independent transaction: %+v", i, o)
			h.equal(fmt.Sprint("the store after conflict ", i), snapshot(), want)
		}
	}
}

// The contract allows any serial order within a batch, so this case accepts them all.
func testConflictsWithinBatch(h *harness) {
	a := entity("a")
	for range 2 {
		v := h.record(a).Version
		o := h.commit(put(a, v, "0"), put(a, v, "1"), put(a, v, "2"))
		h.equal("applied writes of one version", h.applied(o), 1)
		for i := range o {
			if o[i].Err == nil {
				h.equal("record", h.record(a), store.Record{Entity: a, Version: o[i].Version, State: fmt.Append(nil, i)})
			}
		}
	}
	v := h.record(a).Version
	h.equal("applied checks of one version", h.applied(h.commit(change(a, v, store.Check, "c1"), change(a, v, store.Check, "c2"))), 2)
	h.equal("applied records of one result", h.applied(h.commit(change(a, v, store.Check, "c3"), change(a, v, store.Check, "c3"))), 1)
	o := h.commit(put(a, v, "failed", "c1", "c4"), put(a, v, "applied", "c4"))
	h.require(o[0].Err != nil && o[1].Err == nil, "a failed transaction affected the next one: %+v", o)

	o = h.commit(send(call("m", "a")), send(ordered("m", "a")))
	h.require(h.applied(o) == 2 && o[0].Skipped+o[1].Skipped == 1, "sending one message twice: %+v", o)
	h.equal("whether the second was stored", h.message("m").Ordered, o[0].Skipped == 1)
	m := h.message("m")
	h.equal("applied updates of one message", h.applied(h.commit(update(m, store.Done, time.Hour), update(m, store.Dead, 0))), 1)

	o = h.commit(send(timer("t", "a")), send(timer("t", "a")))
	h.require(h.applied(o) == 2 && o[0].Skipped+o[1].Skipped == 0, "setting one timer twice: %+v", o)
	h.equal("timers", ids(h.list(store.MessageQuery{Timers: true})), []string{"t"})

	h.equal("applied sends", h.applied(h.commit(send(ordered("o1", "q")), send(ordered("o2", "q")), send(ordered("o3", "q")))), 3)
	queue := h.requireOrder()
	o = h.commit(update(queue[0], store.Done, 0), send(ordered("o4", "q")), update(queue[1], store.Dead, 0))
	h.equal("applied changes of one queue", h.applied(o), 3)
	h.equal("queue", ids(h.requireOrder()), []string{queue[2].ID, "o4"})
}

func testOrderWithinTransaction(h *harness) {
	a := entity("a")
	h.apply(send(timer("rearmed", "a"), timer("deleted", "a"), timer("removed", "b"), ordered("reused", "b")))
	rearmed := h.message("rearmed")
	reused := h.message("reused")
	txn := merge(
		update(rearmed, store.Done, time.Hour), update(h.message("deleted"), store.Dead, 0), update(reused, store.Done, 0),
		change(a, 0, store.Delete),
		remove("b", "removed"), remove("a", "new"),
		send(timer("rearmed", "a"), timer("new", "a"), call("removed", "b"), ordered("reused", "b")))
	h.equal("skipped messages", h.apply(txn).Skipped, 0)
	h.equal("messages", ids(h.list(store.MessageQuery{Target: &a})), []string{"rearmed", "new"})
	h.equal("messages", ids(h.list(store.MessageQuery{Target: new(entity("b"))})), []string{"removed", "reused"})
	h.conflict("an update of the replaced timer", update(rearmed, store.Done, 0))
	h.conflict("an update of the earlier message with a reused id", update(reused, store.Done, 0))
	h.claimAll("rearmed", "new", "removed", "reused")
}

func testSeveralEntities(h *harness) {
	ops := []store.Op{store.Check, store.Delete, store.Reindex, store.Put, store.Patch}
	var all store.Txn
	for i, op := range ops {
		id := store.EntityID{Kind: fmt.Sprint(9 - i)}
		all = merge(all, change(id, h.apply(put(id, 0, "state")).Version, op, "call"))
	}
	all = merge(all, put(entity("new"), 0, "state", "call"), change(entity("absent"), 0, store.Check, "call"))
	for i := range all.Changes {
		stale := merge(all)
		stale.Changes[i].Version++
		h.conflict(fmt.Sprint("a wrong version in change ", i), stale)
	}
	v := h.apply(all).Version
	for _, c := range all.Changes {
		want := map[store.Op]store.Version{store.Check: c.Version, store.Reindex: c.Version, store.Put: v, store.Patch: v}[c.Op]
		h.equal(fmt.Sprint("version after operation ", c.Op), h.record(c.Entity).Version, want)
		h.require(!c.Op.Writes() || v > c.Version, "version %d follows %d", v, c.Version)
		h.require(h.result(c.Entity, "call") != nil, "operation %d recorded no result", c.Op)
	}
	older := change(all.Changes[0].Entity, all.Changes[0].Version, store.Check)
	h.equal("version without a write", h.apply(merge(older, change(entity("new"), v, store.Check))).Version, all.Changes[0].Version)
	h.equal("version if the first entity is deleted", h.apply(merge(change(entity("new"), v, store.Delete), older)).Version, 0)
}

func testClock(h *harness) {
	info := func() store.Info {
		info, err := h.s.Info(h.ctx)
		h.require(err == nil && info.ID != 0, "Info: %+v, %v", info, err)
		return info
	}
	before := info()
	ahead := before.Now.Add(time.Hour)
	for _, to := range []time.Time{ahead, before.Now} { // the second has passed
		err := h.s.Advance(h.ctx, to)
		h.require(err == nil, "Advance: %v", err)
		after := info()
		h.equal("the id and Resumed", []any{after.ID, after.Resumed}, []any{before.ID, false})
		h.between("the time", after.Now, ahead, ahead.Add(caseTimeout), 0)
	}
	outcomes, err := h.s.Commit(h.ctx, []store.Txn{{Changes: []store.Change{{Entity: store.EntityID{Kind: "kind"}, Op: store.Put}}}})
	h.require(err == nil && outcomes[0].Version >= store.Version(ahead.UnixMicro()), "Commit: %+v, %v; want a version from %v", outcomes, err, ahead)
}
