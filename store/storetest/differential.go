package storetest

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/meshnode/meshnode/store"
)

// testMatchesMemory applies the same pseudo-random operations to the store and to a store.Memory,
// and compares them after each. All delays are 0 or an hour, so the two clocks do not matter.
func testMatchesMemory(h *harness) {
	model := *h
	model.s = store.NewMemory()
	for step := range uint64(500) {
		got, want := h.randomStep(step), model.randomStep(step)
		h.equal(fmt.Sprint("outcome of step ", step), got, want)
		h.equal(fmt.Sprint("contents after step ", step), h.contents(), model.contents())
		h.requireOrder()
	}
}

// randomStep performs the operation that seed selects, and describes its outcome.
func (h *harness) randomStep(seed uint64) string {
	r := rand.New(rand.NewPCG(seed, 0))
	if r.IntN(6) == 0 {
		return fmt.Sprint(sortedIDs(h.claim(100, time.Hour).Messages))
	}
	key := func() string { return fmt.Sprint(r.IntN(2)) }
	delay := func() time.Duration { return time.Duration(r.IntN(4)/3) * time.Hour }
	messageIDs := func(limit int) (ids []string) {
		for _, i := range r.Perm(12)[:r.IntN(limit+1)] {
			ids = append(ids, fmt.Sprint(seed/100, "-", i)) // fresh ids replace those that are Done
		}
		return ids
	}
	var txn store.Txn
	if id := entity(key()); r.IntN(2) == 0 {
		txn = change(id, h.record(id).Version+store.Version(r.IntN(10)/9), store.Op(r.IntN(3)), fmt.Sprint(r.IntN(500)))
		txn.Changes[0].Schema = uint32(seed)
	}
	for _, id := range messageIDs(3) {
		to, delay := store.Status(1+r.IntN(3)), delay()
		if m := h.load(store.Read{Type: store.ReadMessage, ID: id})[0].Message; m != nil && m.Status != store.Done {
			txn = merge(txn, update(*m, to, delay))
		}
	}
	txn.Remove = messageIDs(1)
	for _, id := range messageIDs(2) {
		m := []func(id, key string) store.Message{call, timer, ordered, ordered}[r.IntN(4)](id, key())
		m.Delay = delay()
		txn.Send = append(txn.Send, m)
	}
	o := h.commit(txn)[0]
	return fmt.Sprint(o.Err == nil, errors.Is(o.Err, store.ErrConflict), o.Version != 0, o.Skipped)
}

// contents describes the entities and messages, without the values that stores choose differently.
func (h *harness) contents() (lines []string) {
	for _, r := range h.scan(store.ScanQuery{Kind: kind, Limit: 100}) {
		lines = append(lines, fmt.Sprint(r.Entity, r.Schema))
	}
	b := h.backlog()
	for _, m := range h.list(store.MessageQuery{}) {
		due := m.Status == store.Pending && !m.NextAttempt.After(b.Now)
		lines = append(lines, fmt.Sprintln(m.ID, m.Target.Key, m.Timer, m.Ordered, m.Status, m.Blocked, m.Attempts, m.Claimed, due))
	}
	return append(lines, fmt.Sprint(b.Due, b.Dead))
}
