package storetest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/entity/store"
)

// reporter is the part of testing.T that the test cases use.
type reporter interface {
	Helper()
	Errorf(format string, args ...any)
}

// harness calls the store of one test case. Its methods abort the case if the store fails, and may
// be called from the goroutines of parallel.
type harness struct {
	t      reporter
	s      store.Store
	ctx    context.Context
	cancel context.CancelFunc
}

// aborted is the panic that unwinds a failed case. Unlike FailNow, it works in any goroutine.
type aborted struct{}

func (h *harness) guard(f func()) {
	defer func() {
		if r := recover(); r != nil && r != (aborted{}) {
			panic(r)
		}
	}()
	f()
}

// require aborts the case unless ok. Only the first failure is reported.
func (h *harness) require(ok bool, format string, args ...any) {
	if ok {
		return
	}
	h.t.Helper()
	if !errors.Is(h.ctx.Err(), context.Canceled) {
		h.t.Errorf(format, args...)
	}
	h.cancel()
	panic(aborted{})
}

// equal compares the printed values, so that nil equals an empty slice. Times must be in UTC.
func (h *harness) equal(label string, got, want any) {
	h.t.Helper()
	if reflect.DeepEqual(got, want) { // much faster for large values
		return
	}
	g := fmt.Sprintf("%+v", got)
	w := fmt.Sprintf("%+v", want)
	h.require(g == w, "%s:\n got %.2000q\nwant %.2000q", label, g, w)
}

// between requires that got is offset after some time from earliest to latest.
func (h *harness) between(label string, got, earliest, latest time.Time, offset time.Duration) {
	h.t.Helper()
	earliest = earliest.Add(offset)
	latest = latest.Add(offset)
	h.require(!got.Before(earliest) && !got.After(latest), "%s is %v; want %v to %v", label, got, earliest, latest)
}

// parallel calls f(0) to f(n-1) concurrently.
func (h *harness) parallel(n int, f func(i int)) {
	h.t.Helper()
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() { h.guard(func() { f(i) }) })
	}
	wg.Wait()
	h.require(h.ctx.Err() == nil, "the case timed out")
}

// await polls cond until it holds.
func (h *harness) await(label string, cond func() bool) {
	h.t.Helper()
	for deadline := time.Now().Add(caseTimeout / 4); !cond(); time.Sleep(2 * time.Millisecond) {
		h.require(time.Now().Before(deadline), "timed out waiting for %s", label)
	}
}

func (h *harness) load(reads ...store.Read) []store.Value {
	h.t.Helper()
	values, err := h.s.Load(h.ctx, reads)
	h.require(err == nil && len(values) == len(reads), "Load of %d records: %d values, error %v", len(reads), len(values), err)
	for _, v := range values {
		h.require(!v.Now.IsZero() && v.Now.Nanosecond()%1000 == 0, "Value.Now is %v; want whole microseconds", v.Now)
	}
	return values
}

func (h *harness) now() time.Time {
	h.t.Helper()
	return h.load(store.Read{Entity: entity("clock")})[0].Now.UTC()
}

func (h *harness) record(id store.EntityID) store.Record {
	h.t.Helper()
	return h.load(store.Read{Entity: id})[0].Record
}

func (h *harness) result(id store.EntityID, call string) *store.Result {
	h.t.Helper()
	r := h.load(store.Read{Type: store.ReadResult, Entity: id, ID: call})[0].Result
	if r != nil {
		r.Expires = r.Expires.UTC()
	}
	return r
}

func (h *harness) exists(id string) bool {
	h.t.Helper()
	return h.load(store.Read{Type: store.ReadMessage, ID: id})[0].Message != nil
}

// message returns a message that must exist.
func (h *harness) message(id string) store.Message {
	h.t.Helper()
	m := h.load(store.Read{Type: store.ReadMessage, ID: id})[0].Message
	h.require(m != nil, "the message %q does not exist", id)
	return inUTC(*m)
}

func inUTC(m store.Message) store.Message {
	m.Due = m.Due.UTC()
	m.Created = m.Created.UTC()
	m.NextAttempt = m.NextAttempt.UTC()
	return m
}

func (h *harness) commit(txns ...store.Txn) []store.Outcome {
	h.t.Helper()
	outcomes, err := h.s.Commit(h.ctx, txns)
	h.require(err == nil && len(outcomes) == len(txns), "Commit of %d transactions: %d outcomes, error %v", len(txns), len(outcomes), err)
	for _, o := range outcomes {
		h.require(!o.Now.IsZero(), "Outcome.Now is not set")
		h.require(o.Err == nil || o.Version == 0 && o.Skipped == 0, "the outcome of a failed transaction is %+v", o)
	}
	return outcomes
}

// apply commits a transaction that must succeed.
func (h *harness) apply(txn store.Txn) store.Outcome {
	h.t.Helper()
	o := h.commit(txn)[0]
	h.require(o.Err == nil, "the transaction failed: %v", o.Err)
	return o
}

// write applies c at the current version of its entity, and returns the version afterwards.
func (h *harness) write(c store.Change) store.Version {
	h.t.Helper()
	c.Version = h.record(c.Entity).Version
	return h.apply(txnOf(c)).Version
}

// conflict commits a transaction that must fail with ErrConflict.
func (h *harness) conflict(label string, txn store.Txn) {
	h.t.Helper()
	err := h.commit(txn)[0].Err
	h.require(errors.Is(err, store.ErrConflict), "%s: got error %v; want ErrConflict", label, err)
}

// applied counts the successes among outcomes, whose other elements must be conflicts.
func (h *harness) applied(outcomes []store.Outcome) (n int) {
	h.t.Helper()
	for _, o := range outcomes {
		h.require(o.Err == nil || errors.Is(o.Err, store.ErrConflict), "got error %v; want nil or ErrConflict", o.Err)
		if o.Err == nil {
			n++
		}
	}
	return n
}

// move changes the status of a message.
func (h *harness) move(id string, to store.Status, delay time.Duration) {
	h.t.Helper()
	h.apply(update(h.message(id), to, delay))
}

func (h *harness) claim(limit int, lease time.Duration) store.Claims {
	h.t.Helper()
	return h.claimBy(store.ClaimRequest{Limit: limit, DefaultKindLimit: limit, Lease: lease})
}

// claimBy claims for an hour unless r has a lease.
func (h *harness) claimBy(r store.ClaimRequest) store.Claims {
	h.t.Helper()
	r.Lease = cmp.Or(r.Lease, time.Hour)
	c, err := h.s.Claim(h.ctx, r)
	h.require(err == nil && len(c.Messages) <= r.Limit && !c.Now.IsZero(), "Claim(%+v): %d messages at %v, error %v", r, len(c.Messages), c.Now, err)
	return c
}

// claimAll claims the deliverable messages for an hour, and requires that they have the given ids.
func (h *harness) claimAll(want ...string) store.Claims {
	h.t.Helper()
	c := h.claim(100, time.Hour)
	h.equal("claimed messages", sortedIDs(c.Messages), slices.Sorted(slices.Values(want)))
	return c
}

func (h *harness) scan(q store.ScanQuery) []store.Record {
	h.t.Helper()
	page, err := h.s.Scan(h.ctx, q)
	h.require(err == nil, "Scan: %v", err)
	return page
}

// list returns the messages that match q. Its Limit defaults to 1000.
func (h *harness) list(q store.MessageQuery) []store.Message {
	h.t.Helper()
	if q.Limit == 0 {
		q.Limit = 1000
	}
	page, err := h.s.Messages(h.ctx, q)
	h.require(err == nil, "Messages: %v", err)
	for i := range page {
		page[i] = inUTC(page[i])
		h.require(i == 0 || page[i-1].Seq <= page[i].Seq, "the messages %q are not ordered by Seq", ids(page[max(i-1, 0):i+1]))
	}
	slices.SortFunc(page, compareMessages)
	return page
}

// compareMessages orders by Seq, and breaks the ties between different targets.
func compareMessages(a, b store.Message) int {
	return cmp.Or(cmp.Compare(a.Seq, b.Seq), cmp.Compare(a.ID, b.ID))
}

func (h *harness) backlog() store.Backlog {
	h.t.Helper()
	b, err := h.s.Backlog(h.ctx)
	h.require(err == nil && !b.Now.IsZero(), "Backlog: %+v, error %v", b, err)
	return b
}

const kind = "kind"

func entity(key string) store.EntityID { return store.EntityID{Kind: kind, Key: key} }

// past and future return times that precede and follow any run of the suite by years.
func past(seconds int) time.Time   { return time.Date(1990, 1, 1, 0, 0, seconds, 1000, time.UTC) }
func future(seconds int) time.Time { return time.Date(2200, 1, 1, 0, 0, seconds, 1000, time.UTC) }

func change(id store.EntityID, v store.Version, op store.Op, calls ...string) store.Txn {
	c := store.Change{Entity: id, Version: v, Op: op}
	for _, call := range calls {
		c.Results = append(c.Results, store.Result{Call: call, Value: []byte(call), Expires: future(0)})
	}
	return store.Txn{Changes: []store.Change{c}}
}

func put(id store.EntityID, v store.Version, state string, calls ...string) store.Txn {
	txn := change(id, v, store.Put, calls...)
	txn.Changes[0].State = []byte(state)
	return txn
}

func txnOf(changes ...store.Change) store.Txn { return store.Txn{Changes: changes} }

func send(messages ...store.Message) store.Txn { return store.Txn{Send: messages} }

func update(m store.Message, to store.Status, delay time.Duration) store.Txn {
	return store.Txn{Updates: []store.Update{{Target: m.Target, ID: m.ID, Seq: m.Seq, From: m.Status, To: to, Delay: delay}}}
}

// remove deletes timers of the entity with the given key.
func remove(key string, ids ...string) (txn store.Txn) {
	for _, id := range ids {
		txn.Remove = append(txn.Remove, store.MessageID{Target: entity(key), ID: id})
	}
	return txn
}

// merge returns one transaction with the parts of all txns.
func merge(txns ...store.Txn) (all store.Txn) {
	for _, t := range txns {
		all.Changes = append(all.Changes, t.Changes...)
		all.Updates = append(all.Updates, t.Updates...)
		all.Remove = append(all.Remove, t.Remove...)
		all.Send = append(all.Send, t.Send...)
	}
	return all
}

// call returns an unordered message to the entity with the given key, which is due at once.
func call(id, key string) store.Message {
	return store.Message{ID: id, Target: entity(key), Method: "Method", Body: []byte("body"), Header: []byte("header")}
}

func ordered(id, key string) store.Message {
	m := call(id, key)
	m.Ordered = true
	return m
}

func timer(id, key string) store.Message {
	m := call(id, key)
	m.Timer = id
	return m
}

func dueAt(m store.Message, due time.Time) store.Message {
	m.Due = due
	return m
}

func ids(messages []store.Message) (ids []string) {
	for i := range messages {
		ids = append(ids, messages[i].ID)
	}
	return ids
}

func sortedIDs(messages []store.Message) []string { return slices.Sorted(slices.Values(ids(messages))) }
