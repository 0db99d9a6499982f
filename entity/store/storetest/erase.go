package storetest

import (
	"time"

	"github.com/meshnode/meshnode/entity/store"
)

func testEraseResults(h *harness) {
	a := entity("a\x00\xff")
	b := entity("b")
	expires := h.now().Add(time.Minute) // A store may keep short-lived, small results elsewhere.
	for _, id := range []store.EntityID{a, b} {
		h.apply(put(id, 0, "state"))
		for call, size := range map[string]int{"small": 1, "large": 2 << 20, "kept": 1} {
			txn := put(id, h.record(id).Version, "state")
			txn.Changes[0].Results = []store.Result{{Call: call, Value: make([]byte, size), Expires: expires}}
			h.apply(txn)
		}
	}

	err := h.s.EraseResults(h.ctx, []store.ResultID{{Entity: a, Call: "small"}, {Entity: a, Call: "large"}, {Entity: entity("absent"), Call: "absent"}})
	h.require(err == nil, "EraseResults: %v", err)
	for _, call := range []string{"small", "large"} {
		erased := h.result(a, call)
		h.require(erased != nil && len(erased.Value) == 0 && erased.Expires.Equal(expires), "the %s result is not empty with its old expiry", call)
		h.conflict("a duplicate of an erased result", put(a, h.record(a).Version, "again", call))
		other := h.result(b, call)
		h.require(other != nil && len(other.Value) > 0, "the %s result of another entity was erased", call)
	}
	kept := h.result(a, "kept")
	h.require(kept != nil && len(kept.Value) == 1, "the result of another call was erased")
	h.require(h.result(a, "absent") == nil, "EraseResults has created a result")
}

// A purge deletes a message, and takes its id again in the same transaction.
func testEraseMessage(h *harness) {
	for id, status := range map[string]store.Status{"pending": store.Pending, "dead": store.Dead, "done": store.Done} {
		h.apply(send(ordered(id, "a")))
		h.move(id, status, time.Hour)
		old := h.message(id)
		h.apply(merge(update(old, store.Done, 0), send(store.Message{ID: id, Target: old.Target, Method: old.Method})))
		m := h.message(id)
		h.require(m.Status == store.Pending && len(m.Body)+len(m.Header)+len(m.Reply) == 0, "the replacement of a %s message: %+v", id, m)
	}
}
