package storetest

import (
	"fmt"
	"slices"
	"time"

	"github.com/meshnode/meshnode/entity/store"
)

func testSend(h *harness) {
	m := dueAt(ordered("z", "a"), future(0))
	forged := m
	forged.Delay = time.Hour
	forged.Seq = 1 << 40
	forged.Created = past(0)
	forged.Status = store.Dead
	forged.Blocked = true
	forged.NextAttempt = past(0)
	forged.Attempts = 3
	forged.Progress = store.Progress{Claimed: true, Crashes: 1, Code: 2, Error: "e", Reply: []byte("r")}
	delayed := call("y", "a")
	delayed.Delay = time.Hour
	before := h.now()
	h.equal("skipped messages", h.apply(send(forged, delayed, call("x", "a"))).Skipped, 0)
	after := h.now()

	got := h.message("z")
	m.Seq = got.Seq
	m.Created = got.Created
	m.Status = store.Pending
	m.NextAttempt = m.Due
	h.equal("message", got, m)
	h.between("Created", got.Created, before, after, 0)
	for id, delay := range map[string]time.Duration{"y": time.Hour, "x": 0} {
		got = h.message(id)
		h.between("Due", got.Due, before, after, delay)
		h.require(got.Delay == 0 && got.NextAttempt.Equal(got.Due), "the stored message is %+v", got)
	}

	h.move("y", store.Done, time.Hour)
	h.move("x", store.Dead, 0)
	want := h.list(store.MessageQuery{})
	h.equal("skipped messages", h.apply(send(ordered("x", "a"), timer("y", "a"), call("w", "a"), call("z", "a"))).Skipped, 3)
	all := h.list(store.MessageQuery{})
	h.equal("messages by Seq", ids(all), []string{"z", "y", "x", "w"})
	h.equal("messages whose ids were sent again", all[:3], want)
}

func testTimers(h *harness) {
	for _, status := range []store.Status{store.Pending, store.Done, store.Dead} {
		h.apply(send(timer("replaced", "b"), timer("removed", "a"), timer("deleted", "a")))
		for _, m := range h.claimAll("replaced", "removed", "deleted").Messages {
			txn := update(m, status, time.Hour)
			txn.Updates[0].Progress = store.Progress{Claimed: true, Crashes: 1, Code: 2, Error: "e", Reply: []byte("r")}
			h.apply(txn)
		}
		old := h.message("replaced")
		want := store.Message{ID: "replaced", Target: entity("b"), Method: "New", Body: []byte("new"), Timer: "new", Due: future(0)}
		h.equal("skipped messages", h.apply(send(want, call("removed", "a"))).Skipped, 1)
		got := h.message("replaced")
		h.require(got.Seq > old.Seq, "Seq %d replaced Seq %d", got.Seq, old.Seq)
		want.Seq = got.Seq
		want.Created = got.Created
		want.Status = store.Pending
		want.NextAttempt = want.Due
		h.equal("replacement", got, want)

		h.apply(remove("a", "removed", "absent", "removed"))
		h.equal("timers after Remove", sortedIDs(h.list(store.MessageQuery{})), []string{"deleted", "replaced"})
		h.apply(change(entity("a"), 0, store.Delete))
		h.equal("timers after Delete", ids(h.list(store.MessageQuery{})), []string{"replaced"})
	}
	otherKind := timer("other kind", "b")
	otherKind.Target.Kind = "other"
	v := h.apply(merge(put(entity("b"), 0, "state"), send(call("call", "b"), otherKind))).Version
	h.apply(merge(change(entity("b"), v, store.Delete), remove("b", "call")))
	h.equal("messages after Delete and Remove", sortedIDs(h.list(store.MessageQuery{})), []string{"call", "other kind"})
}

func testMessagesByTarget(h *harness) {
	h.apply(send(timer("m", "a")))
	m := h.message("m")
	for _, other := range []store.EntityID{entity("b"), entity(""), {Kind: "other", Key: "a"}} {
		h.require(h.load(store.Read{Type: store.ReadMessage, Entity: other, ID: "m"})[0].Message == nil, "Load found the message of another target")
		txn := update(m, store.Done, 0)
		txn.Updates[0].Target = other
		h.conflict("an update with another target", txn)
		h.apply(store.Txn{Remove: []store.MessageID{{Target: other, ID: "m"}}})
		h.apply(send(store.Message{ID: "m", Target: other, Method: "Method", Timer: "m"})) // may be skipped
		got := h.load(store.Read{Type: store.ReadMessage, Entity: m.Target, ID: "m"})[0].Message
		h.require(got != nil, "a transaction for %q deleted the timer of another target", other)
		h.equal("message", inUTC(*got), m)
	}
}

func testUpdates(h *harness) {
	h.apply(send(dueAt(call("m", "a"), past(0)), dueAt(call("later", "a"), future(0))))
	h.claimAll("m")
	for i, to := range []store.Status{store.Pending, store.Dead, store.Dead, store.Pending, store.Dead, store.Done} {
		want := h.message("m")
		txn := update(want, to, time.Hour)
		txn.Updates[0].Progress = store.Progress{Claimed: i%2 == 1, Crashes: i, Code: uint64(i), Error: fmt.Sprint("error ", i), Reply: make([]byte, i%3)}
		before := h.now()
		h.apply(txn)
		got := h.message("m")
		if to == store.Pending {
			h.between("NextAttempt", got.NextAttempt, before, h.now(), time.Hour)
		}
		if to == store.Pending && want.Status == store.Dead {
			h.require(got.Seq > h.message("later").Seq, "the revived message kept Seq %d", got.Seq)
			want.Seq = got.Seq
			want.Due = got.NextAttempt
			want.Attempts = 0
		}
		if want.Status != to {
			h.conflict("a repeated update", txn)
		}
		want.Status = to
		want.NextAttempt = got.NextAttempt
		want.Progress = txn.Updates[0].Progress
		h.equal(fmt.Sprint("message after update ", i), got, want)
		h.claimAll()
	}
	h.move("later", store.Pending, 0)
	h.move(h.claimAll("later").Messages[0].ID, store.Done, 0)
	h.require(!h.exists("later"), "a message that is done without retention still exists")
}

func testRetention(h *harness) {
	const retention = 50 * time.Millisecond
	h.apply(send(call("done", "a"), call("dead", "a")))
	h.move("dead", store.Dead, time.Microsecond)
	old := h.message("done")
	earliest := h.now().Add(retention)
	h.apply(update(old, store.Done, retention))
	latest := h.now().Add(retention)
	h.await("the end of the retention", func() bool {
		before := h.now()
		found := h.exists("done")
		h.require(!found || !before.After(latest), "Load returned an expired message")
		h.require(found || !h.now().Before(earliest), "the message was deleted during its retention")
		return !found
	})
	h.equal("messages", ids(h.list(store.MessageQuery{})), []string{"dead"})
	h.equal("completed messages", len(h.list(store.MessageQuery{Status: store.Done})), 0)
	h.equal("skipped messages", h.apply(send(ordered("done", "a"))).Skipped, 0)
	m := h.claimAll("done").Messages[0]
	h.require(m.Seq > old.Seq && m.Ordered && m.Attempts == 1, "the message with a reused id is %+v", m)
}

func testUpdateOfDeliveredMessage(h *harness) {
	m := ordered("done", "a")
	m.Body = []byte("request")
	h.apply(send(m, ordered("next", "a"), ordered("last", "a")))
	deliver := update(h.message("done"), store.Done, time.Hour)
	deliver.Updates[0].Reply = []byte("reply")
	h.apply(deliver)

	h.move("done", store.Done, 2*time.Hour)
	kept := h.message("done")
	h.require(kept.Status == store.Done && len(kept.Body)+len(kept.Reply) == 0, "the message is %+v", kept)
	h.equal("skipped messages", h.apply(send(m)).Skipped, 1)
	h.claimAll("next")
}

func testClaim(h *harness) {
	h.apply(send(
		dueAt(call("third", "a"), past(3)), dueAt(timer("first", "a"), past(1)), dueAt(ordered("second", "a"), past(2)),
		dueAt(ordered("blocked", "a"), past(0)), dueAt(call("done", "a"), past(0)), dueAt(call("dead", "a"), past(0)),
		dueAt(call("future", "a"), future(0))))
	h.move("done", store.Done, time.Hour)
	h.move("dead", store.Dead, 0)
	stored := map[string]store.Message{"first": h.message("first"), "second": h.message("second")}

	before := h.now()
	c := h.claim(2, time.Hour)
	after := h.now()
	h.between("Claims.Now", c.Now, before, after, 0)
	h.equal("the earliest messages", sortedIDs(c.Messages), []string{"first", "second"})
	h.equal("Next, which is due", c.Next.UTC(), past(3))
	for _, m := range c.Messages {
		want, got := stored[m.ID], h.message(m.ID)
		want.Attempts = 1
		h.equal("returned message", inUTC(m), want)
		h.between("NextAttempt", got.NextAttempt, before, after, time.Hour)
		want.Claimed = true
		want.NextAttempt = got.NextAttempt
		h.equal("stored message", got, want)
	}
	c = h.claim(2, time.Minute)
	h.equal("the remaining messages", ids(c.Messages), []string{"third"})
	h.between("Next, the end of an earlier lease", c.Next, before, after, time.Hour)
	h.equal("Next without claims", h.claimAll().Next.UTC(), h.message("third").NextAttempt)

	for _, id := range []string{"blocked", "first", "second", "third"} {
		h.move(id, store.Dead, 0)
	}
	h.equal("Next, a due time", h.claimAll().Next.UTC(), future(0))
	h.move("future", store.Pending, 0)
	h.require(h.claimAll("future").Next.IsZero(), "Next is set although all messages were claimed")
}

func testLeaseExpiry(h *harness) {
	const interval = 30 * time.Millisecond
	m := call("m", "a")
	m.Delay = interval
	h.apply(send(m))
	for attempt := 1; attempt <= 3; attempt++ {
		if attempt == 3 {
			h.move("m", store.Pending, interval)
		}
		want := h.message("m")
		want.Attempts = attempt
		want.Claimed = attempt == 2
		h.await("the next attempt", func() bool {
			before := h.now()
			c := h.claim(1, interval)
			if len(c.Messages) == 0 {
				h.require(before.Before(want.NextAttempt), "Claim skipped a deliverable message")
				return false
			}
			h.require(!h.now().Before(want.NextAttempt), "Claim returned a message before its NextAttempt")
			h.equal("claimed message", inUTC(c.Messages[0]), want)
			return true
		})
	}
}

func testUnattemptedClaim(h *harness) {
	h.apply(send(call("m", "a")))
	h.claimAll("m")
	h.move("m", store.Pending, 0)
	h.claimAll("m")
	for _, want := range []int{1, 0, 0} {
		m := h.message("m")
		u := store.Update{Target: m.Target, ID: m.ID, Seq: m.Seq, From: store.Pending, To: store.Pending, Unattempted: true}
		h.apply(store.Txn{Updates: []store.Update{u}})
		h.equal("Attempts", h.message("m").Attempts, want)
	}
	h.claimAll("m")
}

// requireOrder checks the invariant of store.Message, and returns the pending Ordered messages.
func (h *harness) requireOrder() (queue []store.Message) {
	h.t.Helper()
	hasHead := make(map[store.EntityID]bool)
	for _, m := range h.list(store.MessageQuery{}) {
		queued := m.Ordered && m.Status == store.Pending
		h.require(m.Blocked == (queued && hasHead[m.Target]), "Blocked is wrong in %+v", m)
		if queued {
			hasHead[m.Target] = true
			queue = append(queue, m)
		}
	}
	return queue
}

func testOrdering(h *harness) {
	expect := func(claimed ...string) {
		h.t.Helper()
		h.requireOrder()
		h.claimAll(claimed...)
	}
	otherKind := ordered("other kind", "a")
	otherKind.Target.Kind = "other"
	h.apply(send(call("unordered", "a"), ordered("e", "a"), ordered("d", "a"), ordered("other key", "b"), otherKind))
	h.apply(send(ordered("c", "a"), ordered("b", "a"), ordered("a", "a"), timer("timer", "a")))
	expect("unordered", "e", "other key", "other kind", "timer")
	h.move("e", store.Pending, time.Hour) // a retry blocks its successors
	h.move("d", store.Pending, 0)
	expect()
	h.move("e", store.Pending, 0)
	expect("e")
	h.move("e", store.Dead, 0) // a dead letter does not
	expect("d")
	h.move("e", store.Pending, 0) // a revived message goes last
	h.move("c", store.Dead, 0)    // a Blocked message can be canceled
	expect()
	h.move("d", store.Done, time.Hour)
	expect("b")
	h.apply(merge(update(h.message("a"), store.Done, 0), update(h.message("b"), store.Done, 0)))
	expect("e")
	h.apply(merge(update(h.message("e"), store.Done, 0), update(h.message("c"), store.Pending, 0), send(ordered("f", "a"))))
	expect("c")
	h.apply(change(entity("a"), 0, store.Delete))
	h.move("c", store.Done, 0)
	expect("f")

	// A skipped message does not block, and a head that is not due does.
	h.apply(send(dueAt(call("skipped", "q"), future(0))))
	h.apply(send(ordered("skipped", "q"), ordered("g", "q"), dueAt(ordered("h", "r"), future(0)), ordered("i", "r")))
	expect("g")
}

func testMessageQueries(h *harness) {
	statuses := []store.Status{store.Pending, store.Done, store.Dead}
	targets := []store.EntityID{entity(""), entity("a"), {Kind: "other", Key: "a"}}
	var all []store.Message
	for i := range 18 {
		m := []store.Message{call(fmt.Sprint(99-i), ""), timer(fmt.Sprint(99-i), "")}[i%2]
		m.Target = targets[i/6]
		h.apply(send(m))
		txn := update(h.message(m.ID), statuses[i%3], time.Hour)
		txn.Updates[0].Progress = store.Progress{Code: 1, Error: "error", Reply: []byte("reply")}
		h.apply(txn)
		m = h.message(m.ID)
		m.Body, m.Reply = nil, nil
		all = append(all, m)
	}
	slices.SortFunc(all, compareMessages)
	for _, status := range append(statuses, 0) {
		for _, target := range []*store.EntityID{nil, &targets[0], &targets[1], {Kind: "absent"}} {
			for i := range 8 {
				q := store.MessageQuery{Status: status, Target: target, Timers: i&1 != 0, After: []uint64{0, all[7].Seq}[i>>1&1], Limit: []int{2, 100}[i>>2]}
				var want []store.Message
				for _, m := range all {
					if len(want) >= q.Limit && m.Seq > want[len(want)-1].Seq {
						break
					}
					if (status == 0 || m.Status == status) && (target == nil || m.Target == *target) && (!q.Timers || m.Timer != "") && m.Seq > q.After {
						want = append(want, m)
					}
				}
				h.equal(fmt.Sprintf("messages for %+v", q), h.list(q), want)
			}
		}
	}
}

func testBacklog(h *harness) {
	expect := func(due int, oldest time.Time, dead int) {
		h.t.Helper()
		b := h.backlog()
		h.equal("due messages, oldest and dead letters", []any{b.Due, b.Oldest.UTC(), b.Dead}, []any{due, oldest, dead})
	}
	h.apply(send(dueAt(call("future", "a"), future(0))))
	expect(0, time.Time{}, 0)
	h.apply(send(dueAt(ordered("head", "a"), past(2)), dueAt(ordered("blocked", "a"), past(0)), dueAt(timer("timer", "a"), past(1))))
	expect(2, past(1), 0)
	h.equal("blocked and scheduled messages", []int{h.backlog().Blocked, h.backlog().Scheduled}, []int{1, 1})
	h.claim(1, time.Hour)
	expect(1, past(2), 0)
	h.move("head", store.Dead, 0)
	expect(1, past(0), 1)
	h.equal("blocked and scheduled messages", []int{h.backlog().Blocked, h.backlog().Scheduled}, []int{0, 2})
	h.move("blocked", store.Done, time.Hour)
	expect(0, time.Time{}, 1)
}

func testBacklogSaturates(h *harness) {
	var sends, updates store.Txn
	for i := range store.MaxBacklog + 1 {
		sends.Send = append(sends.Send, dueAt(call(fmt.Sprint(i), "a"), past(-i)))
	}
	h.apply(sends)
	b := h.backlog()
	h.require(b.Due == store.MaxBacklog && b.Oldest.Equal(past(-store.MaxBacklog)), "the backlog is %+v", b)
	for _, m := range h.list(store.MessageQuery{Limit: len(sends.Send)}) {
		updates.Updates = append(updates.Updates, update(m, store.Dead, 0).Updates...)
	}
	h.apply(updates)
	b = h.backlog()
	h.require(b.Due == 0 && b.Dead == store.MaxBacklog, "the backlog is %+v", b)
}
