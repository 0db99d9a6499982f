package storetest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/entity/store"
)

// export returns all items, and checks their order. It calls during, if that is set, when it has received the first.
func (h *harness) export(during func()) (items []store.Item) {
	h.t.Helper()
	err := h.s.Export(h.ctx, store.ExportQuery{}, func(item store.Item) error {
		if items = append(items, item); len(items) == 1 && during != nil {
			h.guard(during)
		}
		return nil
	})
	h.require(err == nil, "Export: %v", err)
	section := 0
	hasRows := make(map[store.EntityID]bool)
	for i, item := range items {
		set := []bool{item.Record != nil, item.Row != nil, item.Result != nil, item.Message != nil}
		first := slices.Index(set, true)
		h.require(first >= section && !slices.Contains(set[first+1:], true), "item %d is out of order, or not exactly one record: %+v", i, item)
		if section = first; item.Row != nil {
			h.require(!hasRows[item.Entity] || items[i-1].Entity == item.Entity, "the rows of %q are not grouped", item.Entity)
			hasRows[item.Entity] = true
		}
	}
	return items
}

// describeItems prints the items, whose entities, rows and results may come in any order.
func describeItems(items []store.Item) (lines []string) {
	for _, item := range items {
		line := fmt.Sprint(item.Entity, item.Expires.UTC(), item.Record, item.Row)
		if r := item.Result; r != nil {
			line += fmt.Sprint(r.Call, r.Value, r.Expires.UTC())
		}
		if item.Message != nil {
			line += fmt.Sprint(inUTC(*item.Message))
		}
		lines = append(lines, line)
	}
	return slices.Sorted(slices.Values(lines))
}

func testExport(h *harness) {
	h.equal("items of an empty store", len(h.export(nil)), 0)
	a := entity("a\x00\xff")
	b := store.EntityID{Kind: "other"}
	txn := put(a, 0, "state", "call")
	txn.Changes[0].Schema = 7
	h.apply(txn)
	h.apply(put(b, 0, ""))
	h.apply(change(entity("absent"), 0, store.Check, "orphan"))
	h.apply(send(call("dead", "a"), call("done", "a"), ordered("2", "a"), ordered("1", "a"), timer("timer", "a"), call("expired", "a")))
	h.move("dead", store.Dead, 0)
	txn = update(h.message("done"), store.Done, time.Hour)
	txn.Updates[0].Progress = store.Progress{Crashes: 1, Code: 2, Error: "error", Reply: []byte("reply")}
	before := h.now()
	h.apply(txn)
	after := h.now()
	h.move("expired", store.Done, time.Millisecond)
	txn = change(entity("absent"), 0, store.Check, "expired")
	txn.Changes[0].Results[0].Expires = after.Add(50 * time.Millisecond)
	h.commit(txn) // conflicts if the store is slow
	h.await("the expiry", func() bool { return !h.exists("expired") && h.result(entity("absent"), "expired") == nil })

	want := []store.Item{
		{Entity: a, Record: new(h.record(a))},
		{Entity: b, Record: new(h.record(b))},
		{Entity: a, Result: h.result(a, "call")},
		{Entity: entity("absent"), Result: h.result(entity("absent"), "orphan")},
	}
	for _, id := range []string{"2", "1", "timer", "done", "dead"} {
		want = append(want, store.Item{Entity: entity("a"), Message: new(h.message(id))})
	}
	got := h.export(nil)
	h.equal("number of items", len(got), len(want))
	for i, w := range want {
		g := got[i]
		h.require((g.Record == nil) == (w.Record == nil) && (g.Message == nil) == (w.Message == nil) &&
			(w.Message == nil || g.Message.ID == w.Message.ID), "item %d is out of order: %v", i, describeItems(got[i:i+1]))
	}
	h.between("the expiry of a completed message", got[7].Expires, before, after, time.Hour)
	want[7].Expires = got[7].Expires
	h.equal("items", describeItems(got), describeItems(want))

	clear(got[0].Record.State)
	clear(got[1].Record.State)
	clear(got[2].Result.Value)
	clear(got[7].Message.Reply)
	h.equal("items after the caller has changed them", describeItems(h.export(nil)), describeItems(want))
	h.checkSelections()
}

func (h *harness) checkSelections() {
	h.fill()
	all := h.export(nil)
	kind := entity("").Kind
	for _, q := range []store.ExportQuery{
		{Kind: "other"},
		{Kind: kind[:1]},
		{Kind: kind},
		{Kind: kind, Prefix: "1"},
		{Kind: kind, Prefix: "a\x00\xff"},
		{Kind: kind, Prefix: "a", NoStates: true},
		{Kind: kind, NoResults: true},
		{NoMessages: true},
	} {
		var got []store.Item
		err := h.s.Export(h.ctx, q, func(item store.Item) error {
			got = append(got, item)
			return nil
		})
		h.require(err == nil, "Export: %v", err)
		want := slices.DeleteFunc(slices.Clone(all), func(item store.Item) bool { return !q.Has(&item) })
		h.equal(fmt.Sprintf("items of %+v", q), describeItems(got), describeItems(want))
	}
}

// fill stores 64 records of each kind.
func (h *harness) fill() {
	var txns []store.Txn
	for i := range 64 {
		id := fmt.Sprint(i)
		txns = append(txns, merge(put(entity(id), 0, id, id), send(ordered(id, "a"))))
		txns[i].Changes[0].Rows = rowsOf(id, "row")
		txns[i].Changes[0].Indexes = indexed(id)
	}
	h.equal("applied transactions", h.applied(h.commit(txns...)), len(txns))
}

func testExportStops(h *harness) {
	h.fill()
	stop := errors.New("stop")
	for _, last := range []int{1, 100, 150, 200, 256} {
		calls := 0
		err := h.s.Export(h.ctx, store.ExportQuery{}, func(store.Item) error {
			if calls++; calls == last {
				return stop
			}
			return nil
		})
		h.require(errors.Is(err, stop) && calls == last, "yield failed at item %d; Export returned %v after %d", last, err, calls)
	}
	ctx, cancel := context.WithCancel(h.ctx)
	defer cancel()
	calls := 0
	err := h.s.Export(ctx, store.ExportQuery{}, func(store.Item) error {
		calls++
		cancel()
		return nil
	})
	h.require(err != nil || calls == 256, "a canceled Export succeeded after %d items", calls)
	h.apply(put(entity("usable"), 0, "state"))
}

func testExportIsSnapshot(h *harness) {
	h.fill()
	want := h.export(nil)
	got := h.export(func() {
		h.claimAll("0")
		h.move("0", store.Done, 0)
		h.move("63", store.Dead, 0)
		h.apply(merge(put(entity("new"), 0, "state", "new"), send(call("new", "a"))))
		h.write(store.Change{Entity: entity("5"), Op: store.Reindex})
		h.write(store.Change{Entity: entity("6"), Op: store.Patch, Rows: rowsOf("changed", "new", "row")})
		h.write(store.Change{Entity: entity("7"), Op: store.Patch, Discard: []store.Range{everything()}})
		h.apply(put(entity("8"), h.record(entity("8")).Version, "changed"))
		h.apply(change(entity("9"), h.record(entity("9")).Version, store.Delete))
	})
	h.equal("items", describeItems(got), describeItems(want))
}

// Each transaction adds a byte to a state, a row, a result and a message, so a consistent export has
// equally many of each.
func testConcurrentExport(h *harness) {
	var finished atomic.Int64
	acknowledged := make([]atomic.Int64, workers)
	h.parallel(workers, func(w int) {
		if w > 0 {
			defer finished.Add(1)
			key := fmt.Sprint(w)
			state := ""
			v := store.Version(0)
			for i := range rounds {
				id := fmt.Sprint(w, "-", i)
				state += "+"
				txn := merge(put(entity(key), v, state, id), send(call(id, key)))
				txn.Changes[0].Rows = rowsOf("value", id)
				v = h.apply(txn).Version
				acknowledged[w].Add(1)
			}
			return
		}
		h.await("the writers", func() bool {
			last := finished.Load() == workers-1
			least := acknowledged[1].Load()
			states := map[string]int{}
			rows := map[string]int{}
			results := map[string]int{}
			messages := map[string]int{}
			for _, item := range h.export(nil) {
				switch key := item.Entity.Key; {
				case item.Record != nil:
					states[key] = len(item.Record.State)
				case item.Row != nil:
					rows[key]++
				case item.Result != nil:
					results[key]++
				default:
					messages[key]++
				}
			}
			h.equal("rows by entity", rows, states)
			h.equal("results by entity", results, states)
			h.equal("messages by entity", messages, states)
			h.require(int64(states["1"]) >= least, "exported %d writes after %d were acknowledged", states["1"], least)
			return last
		})
	})
}
