package storetest

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/entity/store"
)

const (
	workers = 6
	rounds  = 40
)

// Half of the workers list the entities in reverse, which deadlocks a store that locks them in the
// order of the batch.
func testConcurrentIncrements(h *harness) {
	keys := []string{"a", "b", "c"}
	var applied [3]atomic.Int64
	h.parallel(workers, func(w int) {
		order := [][]int{{0, 1, 2}, {2, 1, 0}}[w%2]
		for range rounds {
			var txns []store.Txn
			for _, k := range order {
				acknowledged := applied[k].Load()
				r := h.record(entity(keys[k]))
				h.require(int64(len(r.State)) >= acknowledged, "read %d increments after %d were acknowledged", len(r.State), acknowledged)
				txns = append(txns, put(entity(keys[k]), r.Version, string(r.State)+"+"))
			}
			outcomes := h.commit(txns...)
			for i, k := range order {
				applied[k].Add(int64(h.applied(outcomes[i : i+1])))
			}
		}
	})
	for k, key := range keys {
		h.equal("stored increments", len(h.record(entity(key)).State), applied[k].Load())
		h.require(applied[k].Load() >= rounds, "only %d increments succeeded", applied[k].Load())
	}
}

func testConcurrentDuplicates(h *harness) {
	for round := range rounds / 2 {
		id := fmt.Sprint(round)
		h.apply(send(call("updated"+id, "a")))
		txns := []store.Txn{
			put(entity(id), 0, "state"),
			change(entity("absent"), 0, store.Check, id),
			update(h.message("updated"+id), store.Done, time.Duration(round%2)*time.Hour),
			send(call("sent"+id, "a")),
		}
		for i, txn := range txns {
			var applied atomic.Int64
			h.parallel(workers, func(int) {
				o := h.commit(txn)
				applied.Add(int64(h.applied(o) - o[0].Skipped))
			})
			h.equal("applied duplicates of "+[]string{"a creation", "a result", "an update", "a message"}[i], applied.Load(), 1)
		}
	}
}

// If the timer's transaction succeeds, it precedes the deletion, which must then delete the timer.
func testConcurrentDeleteAndTimer(h *harness) {
	a := entity("a")
	for range rounds {
		v := h.apply(put(a, 0, "state")).Version
		txns := []store.Txn{merge(change(a, v, store.Check), send(timer("timer", "a"))), change(a, v, store.Delete)}
		h.applied(h.race(txns...))
		h.require(h.record(a).Version == 0 && !h.exists("timer"), "the entity or its timer survived the deletion")
	}
}

// Each transaction only checks the entity that the other one changes, so exactly one can succeed.
func testWriteSkew(h *harness) {
	for round := range 2 * rounds {
		a := entity(fmt.Sprint("a", round))
		b := entity(fmt.Sprint("b", round))
		op := []store.Op{store.Put, store.Put, store.Patch, store.Delete}[round%4]
		v := store.Version(0)
		if round%4 > 0 { // otherwise there is no record to lock
			v = h.apply(merge(put(a, 0, "state"), put(b, 0, "state"))).Version
		}
		txns := []store.Txn{merge(change(a, v, store.Check), change(b, v, op)), merge(change(b, v, store.Check), change(a, v, op))}
		commit := h.race
		if round < 4 {
			commit = h.commit
		}
		h.equal(fmt.Sprint("applied transactions in round ", round), h.applied(commit(txns...)), 1)
	}
}

// Each transaction writes both entities, so at any instant they have the same version.
func testSameInstant(h *harness) {
	a := entity("a")
	b := entity("b")
	version := store.Version(0)
	reads := slices.Repeat([]store.Read{{Entity: a}, {Entity: b}}, 20)
	h.parallel(2, func(worker int) {
		for range 2 * rounds {
			if worker == 0 {
				version = h.apply(merge(put(a, version, "state"), put(b, version, "state"))).Version
				continue
			}
			values := h.load(reads...)
			for i, v := range values[1:] {
				h.require(!v.SameInstant || v.Record.Version == values[i].Record.Version, "values %d and %d have SameInstant, but a commit lies between them", i, i+1)
			}
		}
	})
}

// race commits the transactions concurrently.
func (h *harness) race(txns ...store.Txn) []store.Outcome {
	outcomes := make([]store.Outcome, len(txns))
	h.parallel(len(txns), func(i int) { outcomes[i] = h.commit(txns[i])[0] })
	return outcomes
}

// Reindex leaves the version unchanged, so the other transaction succeeds even if it comes second.
func testConcurrentReindex(h *harness) {
	a := entity("a")
	for round := range rounds {
		v := h.write(store.Change{Entity: a, Op: store.Put, Indexes: indexed("old")})
		other := store.Change{Entity: a, Version: v, Op: []store.Op{store.Put, store.Patch, store.Delete, store.Reindex}[round%4]}
		if other.Op == store.Put || other.Op == store.Reindex {
			other.Indexes = indexed("other")
		}
		commit := h.race
		if round < 4 {
			commit = h.commit
		}
		o := commit(txnOf(store.Change{Entity: a, Version: v, Op: store.Reindex, Indexes: indexed("new")}), txnOf(other))
		h.require(o[1].Err == nil, "operation %d failed beside a Reindex: %v", other.Op, o[1].Err)
		got := h.record(a).Indexes
		want := other.Indexes
		if other.Op == store.Patch || other.Op == store.Reindex && !slices.Equal(got, want) {
			want = indexed([]string{"old", "new"}[h.applied(o[:1])])
		}
		h.equal(fmt.Sprint("index entries after operation ", other.Op), got, want)
		var found store.Matches
		for _, entry := range want {
			found.Page = append(found.Page, store.Match{Value: entry.Value, Key: a.Key})
		}
		h.equal(fmt.Sprint("the index after operation ", other.Op), h.find(wholeIndex()), found)
	}
}

// The writer numbers its states and rows, and indexes the entity in every other version.
func testReadsDescribeOneInstant(h *harness) {
	a := entity("a")
	written := make(map[store.Version]string)
	write := func(i int) {
		n := fmt.Sprint(i)
		written[h.write(store.Change{Entity: a, Op: store.Put, State: []byte(n), Rows: rowsOf(n, "x", "y"), Indexes: indexed(n)[:i%2]})] = n
	}
	write(0)
	var read []store.Value
	h.parallel(3, func(w int) {
		for i := range 2 * rounds {
			switch w {
			case 0:
				write(i + 1)
			case 1:
				read = append(read, h.load(store.Read{Entity: a}, store.Read{Type: store.ReadRows, Entity: a, Rows: allRows()})...)
			default:
				found := h.find(wholeIndex())
				h.require(len(found.Page) <= 1 && found.Incomplete == (len(found.Page) == 0), "Find returned %+v", found)
			}
		}
	})
	for v := range slices.Chunk(read, 2) {
		h.equal("the state of a version", string(v[0].Record.State), written[v[0].Record.Version])
		h.equal("the rows of a version", v[1].Rows, rowsOf(written[v[1].Record.Version], "x", "y"))
	}
}

func testConcurrentClaims(h *harness) {
	var txn store.Txn
	for i := range workers * rounds {
		txn.Send = append(txn.Send, call(fmt.Sprint(i), fmt.Sprint(i%7)))
	}
	h.apply(txn)
	claimed := make([][]store.Message, workers)
	h.parallel(workers, func(w int) {
		for len(claimed[w]) <= len(txn.Send) {
			c := h.claim(3, time.Hour)
			if len(c.Messages) == 0 {
				return
			}
			claimed[w] = append(claimed[w], c.Messages...)
		}
	})
	h.equal("claimed messages", sortedIDs(slices.Concat(claimed...)), sortedIDs(txn.Send))
}

// A store that does not serialize these transactions leaves a new message Blocked forever, or lets
// two messages be the head.
func testConcurrentSendAndCompletion(h *harness) {
	for round := range 2 * rounds {
		key := fmt.Sprint(round)
		h.apply(send(ordered("head"+key, key), ordered("dead"+key, key)))
		h.move("dead"+key, store.Dead, 0)
		txns := []store.Txn{
			update(h.message("head"+key), []store.Status{store.Done, store.Dead}[round%2], 0),
			send(ordered("first"+key, key)),
			send(ordered("second"+key, key)),
			update(h.message("dead"+key), store.Pending, 0),
		}
		h.parallel(2+round%3, func(i int) { h.apply(txns[i]) })
		h.requireOrder()
	}
}

func testConcurrentOrderedDelivery(h *harness) {
	const senders = workers / 2
	var (
		mu        sync.Mutex
		delivered = make(map[string]int) // by sender and target
		total     atomic.Int64
	)
	receive := func(m store.Message) {
		mu.Lock()
		defer mu.Unlock()
		stream := string(m.Header) + m.Target.Key
		h.equal("the next message of "+stream, m.ID, fmt.Sprint(stream, delivered[stream]))
		delivered[stream]++
	}
	h.parallel(workers, func(w int) {
		if w < senders {
			for i := range rounds {
				sender := fmt.Sprint(w)
				key := []string{"a", "b"}[i%2]
				m := ordered(fmt.Sprint(sender+key, i/2), key)
				m.Header = []byte(sender)
				h.apply(send(m))
			}
			return
		}
		for total.Load() < senders*rounds {
			h.await("a deliverable message", func() bool {
				c := h.claim(2, time.Hour)
				for _, m := range c.Messages {
					receive(m)
					h.apply(update(m, store.Done, 0))
					total.Add(1)
				}
				return len(c.Messages) > 0 || total.Load() >= senders*rounds
			})
		}
	})
	h.equal("remaining messages", ids(h.list(store.MessageQuery{})), []string{})
}
