package engine

import (
	"cmp"
	"fmt"

	"github.com/meshnode/meshnode/internal/call/messages"
	"github.com/meshnode/meshnode/internal/call/panics"
	"github.com/meshnode/meshnode/internal/call/visibility"
	"github.com/meshnode/meshnode/internal/entities/backend"
	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/internal/entities/index"
	"github.com/meshnode/meshnode/internal/entities/queuerpc"
	"github.com/meshnode/meshnode/internal/entities/rows"
	"github.com/meshnode/meshnode/internal/entities/runtime"
	"github.com/meshnode/meshnode/internal/entities/schedule"
	wf "github.com/meshnode/meshnode/internal/entities/workflowrpc"
	"github.com/meshnode/meshnode/rpc"
)

// The collections of a run's entity, and its one timer.
const journalList, inboxMap, wakeTimer = "journal", "inbox", "wake"

// state is the state of a run's entity.
//
// Invariant: Execution is set exactly while the status is Running, and then the timer checks that it still exists. Only
// that execution appends to the journal. Without one, the timer is set for the next due operation, or for the expiry.
type state struct {
	wf.Status  `json:"run"`      // its Status is empty if there is no run
	Execution  string            `json:"execution,omitempty"`   // random
	Commits    int               `json:"commits,omitempty"`     // of that execution
	Lost       int               `json:"lost,omitempty"`        // executions in a row that vanished without a commit
	Faults     int               `json:"faults,omitempty"`      // see maxFaults; a function that blocks its app also moves its run
	Postponed  int               `json:"postponed,omitempty"`   // executions in a row that could not proceed
	Received   int64             `json:"received,omitempty"`    // the latest item.Seq
	Buffered   int               `json:"buffered,omitempty"`    // the signalSize of the inbox
	CancelItem int64             `json:"cancel_item,omitempty"` // the item.Seq of a request to cancel that is still in the inbox
	Trace      map[string]string `json:"trace,omitempty"`
	Parents    []parent          `json:"parents,omitempty"`
	Cron       string            `json:"cron,omitempty"` // only in the entity cronKey
}

// parent is a call of another run that waits for this one's end.
type parent struct {
	Workflow string `json:"workflow"`
	Key      string `json:"key"`
	ID       string `json:"id"`
}

// txn is one invocation of a handler on a run's entity. It keeps its first error, which fails the handler.
type txn struct {
	state
	before state
	w      *Workflow
	run    *runtime.Run
	err    error
	// mayStart means that a missing run may have a Start that is not delivered yet.
	mayStart bool

	// These are for after the commit.
	next  *execution // reserved by an earlier invocation for the same call, or by this one
	ended *wf.Entry
}

// begin resets t for an invocation of a handler.
func (t *txn) begin(r *runtime.Run) error {
	*t = txn{w: t.w, run: r, mayStart: t.mayStart, next: t.next}
	if data := r.State().Data; data != nil && (rpc.Decode(data, &t.state) != nil || !t.exists() && t.Cron == "") {
		return r.StateError(rpc.Errorf(rpc.FailedPrecondition, "is not that of a workflow; give the workflow a name that no kind has had"))
	}
	t.before = t.state
	return nil
}

// save adds the state to the effects if it has changed.
func (t *txn) save() error {
	data, _ := rpc.Encode(nil, &t.state) // it can be encoded
	var status any
	if t.exists() {
		status = t.Status.Status
	}
	if t.err != nil || !t.exists() && t.Cron == "" || string(data) == string(t.run.State().Data) {
		return t.err
	}
	entries, _ := index.Add(nil, wf.StatusIndex, 1, status) // a status is a valid value
	return t.run.SetState(backend.State{Data: data, Schema: 1}, entries)
}

func (t *txn) check(err error) { t.err = cmp.Or(t.err, err) }

func (t *txn) encode(v any) []byte {
	data, err := rpc.Encode(nil, v)
	t.check(err)
	return data
}

// readRows decodes the rows that read returns.
func readRows[T any](t *txn, read func(*rows.Txn) ([]rows.Row, error)) (values []T) {
	t.check(t.run.ReadRows(func(all *rows.Txn) error {
		found, err := read(all)
		values = make([]T, len(found))
		for i, row := range found {
			err = cmp.Or(err, rpc.Decode(row.Value, &values[i]))
		}
		return err
	}))
	return values
}

// readPage returns up to a megabyte of a collection from a cursor of rows.Txn.Page, and the next cursor.
func readPage[T any](t *txn, name, cursor string) (values []T, next string) {
	values = readRows[T](t, func(all *rows.Txn) (page []rows.Row, err error) {
		if t.Entries > 0 && (name == journalList || t.Received > 0) { // or the collection does not exist
			page, next, err = all.Page(name, cursor, entityrpc.PageSize, min(maxValue, t.w.maxBody/2))
		}
		return page, err
	})
	return values, next
}

// lastEntry returns the end of a run that has ended.
func (t *txn) lastEntry() *wf.Entry {
	found := readRows[wf.Entry](t, func(all *rows.Txn) ([]rows.Row, error) { return all.At(journalList, t.Entries-1) })
	if len(found) == 0 {
		return new(wf.Entry)
	}
	return &found[0]
}

func (t *txn) setTimer(when schedule.Schedule) {
	t.check(t.run.SetTimer(backend.Timer{Name: wakeTimer, Method: t.w.internal.wake.Name(), Schedule: when}))
}

// release ends the execution, and cancels the timer.
func (t *txn) release(status, detail string) {
	t.Status.Status, t.Detail, t.Execution, t.Node, t.Commits = status, panics.Truncate(detail), "", "", 0
	t.check(t.run.SetTimer(backend.Timer{Name: wakeTimer}))
}

func inboxKey(seq int64) string { return fmt.Sprintf("%016x", seq) }

// maxBuffered limits the signals that a run keeps, in bytes.
const maxBuffered = 8 << 20

// signalSize also limits their number, to 1,024.
func signalSize(v wf.Value) int { return max(len(v), maxBuffered/1024) }

func (t *txn) receive(it item) {
	t.Received++
	it.Seq, it.Arrived, it.Error = t.Received, t.w.now().store, bounded(it.Error)
	t.check(t.run.WriteRows(func(all *rows.Txn) error { return all.Set(inboxMap, inboxKey(it.Seq), t.encode(&it)) }))
}

// apply makes a change, with all that follows from it.
func (t *txn) apply(c change) {
	t.check(t.run.WriteRows(func(all *rows.Txn) (err error) {
		if c.item != 0 {
			t.check(all.Set(inboxMap, inboxKey(c.item), nil))
		}
		if c.item == t.CancelItem {
			t.CancelItem = 0
		}
		if c.Type == wf.EntryStart && t.Entries > 0 {
			t.CancelRequested = t.CancelItem != 0
			t.check(all.Clear(journalList, true))
		}
		if c.Type != "" {
			t.Entries, err = all.Push(journalList, t.encode(&c.Entry))
			t.Entries, t.Updated, t.Postponed = t.Entries+1, c.Time, 0
		}
		return err
	}))
	switch {
	case c.Type == wf.EntryEnd:
		t.end(&c.Entry)
	case c.Type == wf.EntryWait && c.Target != nil:
		if err := t.call(&c.Entry); err != nil {
			t.receive(item{ID: c.ID, Error: wf.FailureOf(err)})
		}
	case c.Target != nil:
		_ = t.send(messages.Message{Method: c.Target.Workflow + ".Cancel", Key: c.Target.Key}, t.w.cfg.Load().Caller, nil) // fails only if sending the call has failed too
	case c.Op.Type() == wf.OpSignal && len(c.Value) > 0:
		t.Signals, t.Buffered = t.Signals-1, t.Buffered-signalSize(c.Value)
	}
}

func (t *txn) send(m messages.Message, sender *rpc.Identity, replyTo *queuerpc.ReplyTo) error {
	m.Metadata = t.Trace
	_, err := t.run.Send(m, sender, replyTo)
	return err
}

// call sends the message of a call. Its outcome, or for a child workflow its end, comes to the inbox.
func (t *txn) call(e *wf.Entry) error {
	m, sender := messages.Message{ID: e.ID, Method: e.Target.Method, Key: e.Target.Key, Body: e.Value}, t.w.cfg.Load().Caller
	if sender != nil {
		for _, ofChild := range []string{".Start", ".Result"} {
			if denied := t.w.policy.Check(*sender, cmp.Or(e.Target.Method, e.Target.Workflow+ofChild), m.Key); denied != nil {
				return denied
			}
		}
	}
	if e.Target.Method == "" {
		m.Method, m.Body, sender = e.Target.Workflow+startChildName, t.encode(&childRequest{parent{t.w.name, t.run.Key(), e.ID}, e.Value}), nil
	}
	replyTo, err := t.run.ReplyTo(t.w.internal.resolve.Name())
	return cmp.Or(err, t.send(m, sender, replyTo))
}

func (t *txn) end(e *wf.Entry) {
	t.ended = e
	switch {
	case e.Error == nil:
		t.release(wf.Completed, "")
	case e.Error.Canceled:
		t.release(wf.Canceled, "")
	default:
		t.release(wf.Failed, e.Error.Detail)
	}
	t.setTimer(schedule.After(cmp.Or(t.w.cfg.Load().Expire, defaultExpire)))
	t.answerParents(e)
}

func (t *txn) answerParents(e *wf.Entry) {
	for _, p := range t.Parents {
		out := callOutcome{ID: p.ID, Reply: e.Value}
		if e.Error != nil {
			out.Error = wf.FailureOf(errorOf(e.Error))
			if e.Error.Canceled {
				out.Error.Detail = fmt.Sprintf("the child %s %.128q was canceled", t.w.name, t.run.Key())
			}
		}
		body := t.encode(&out)
		if limit := t.w.maxBody; len(body) > limit { // the child must end nevertheless
			detail := fmt.Sprintf("the child is %s, but its outcome exceeds the %d bytes of a message", t.Status.Status, limit)
			body = t.encode(&callOutcome{ID: p.ID, Error: &wf.Failure{Status: 500, Detail: detail}})
		}
		t.check(t.send(messages.Message{Method: p.Workflow + resolveName, Key: p.Key, Body: body}, nil, nil))
	}
	t.Parents = nil
}

// errorOf returns the error that others see of a run's failure. None of them may take it for a reason to ask again.
func errorOf(f *wf.Failure) error {
	final := *f
	if f.Canceled {
		final.Status = wf.StatusCanceled
	} else if !f.Permanent() || f.Status == wf.StatusCanceled {
		final.Status = 500
	}
	return visibility.Show(final.Err().After(rpc.NeverRetry))
}
