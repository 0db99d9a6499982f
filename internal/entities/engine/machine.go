package engine

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/meshnode/meshnode/internal/call/callid"
	"github.com/meshnode/meshnode/internal/call/httpstatus"
	"github.com/meshnode/meshnode/internal/call/panics"
	"github.com/meshnode/meshnode/internal/codec/jsonpack"
	wf "github.com/meshnode/meshnode/internal/entities/workflowrpc"
	"github.com/meshnode/meshnode/store"
	"github.com/meshnode/meshnode/transport/wire"
)

// Limits of a run. Sizes are in bytes, and durations in milliseconds.
const (
	maxValue                   = 1_000_000 // leaves room for the rest of an entry in its row
	maxName                    = 256
	maxPending                 = 1000
	maxEntries, maxJournalSize = 50_000, 64 << 20
	maxDelay                   = int64(100 * 365 * 24 * time.Hour / time.Millisecond)
	// A step is retried like a message.
	defaultAttempts, defaultBackoff, defaultTimeout = 12, 100, 5 * 60_000
)

// instant is one moment on both clocks, in Unix milliseconds. Delays count in store time.
type instant struct{ store, wall int64 }

// machine decides what happens next in a run. It is pure: an execution passes it the function's commands, the outcomes
// of steps, the inbox and the time, and takes its events and changes.
//
// Invariant: the function gets the results of operations in the order of their entries, so a replay repeats every race.
// Each prefix of the changes leaves a valid journal.
type machine struct {
	seed          string
	entries, size int                  // of the journal with the changes
	pending       []*operation         // in the order of their commands
	recorded      map[wf.Op]*operation // during a replay, what the journal has about operations without a command so far
	events        []Event              // for the function
	changes       []change             // for the next commit
	over          bool                 // the function has ended
}

// operation is a Command with its progress.
type operation struct {
	Command
	begun, ended bool   // it has a wait entry; a result entry
	due          int64  // of its timeout or its next attempt; 0: none
	failures     int    // of a step
	lastError    string // of a step
	id           string // of a call's message
}

// change appends an entry to the journal unless its Type is empty, and removes an item from the inbox unless that is 0.
type change struct {
	wf.Entry
	item int64
}

// item is a row of the inbox: a signal, the outcome of a call, or with neither Name nor ID, a request to cancel.
type item struct {
	Seq     int64       `json:"seq"`
	Arrived int64       `json:"arrived"` // in store time
	Name    string      `json:"name,omitempty"`
	ID      string      `json:"id,omitempty"`
	Value   wf.Value    `json:"value,omitempty"`
	Error   *wf.Failure `json:"error,omitempty"`
}

func (it item) isCancel() bool { return it.ID == "" && it.Name == "" }

// entryOverhead estimates the bytes of an entry besides its value or error.
const entryOverhead = 100

func sizeOf(value wf.Value, f *wf.Failure) int {
	if f != nil {
		return entryOverhead + len(f.Detail) + len(f.Data)
	}
	return entryOverhead + len(value)
}

// checkValue returns an error that continues a sentence, unless v fits into an entry and into a page of entries.
func checkValue(v wf.Value) error {
	if len(v) > maxValue {
		return fmt.Errorf("has %d bytes, and the limit is %d; keep it elsewhere, and pass a reference", len(v), maxValue)
	} else if err := wire.Scan(v, wire.MaxBodyDepth-8); len(v) > 0 && err != nil {
		return fmt.Errorf("cannot be stored: %w", err)
	} else if _, err := jsonpack.ToJSON(v); len(v) > 0 && err != nil { // no app could replay it
		return fmt.Errorf("has no JSON form: %w", err)
	}
	return nil
}

// bounded returns f in a form that fits into an entry.
func bounded(f *wf.Failure) *wf.Failure {
	if f == nil {
		return nil
	}
	short := *f
	short.Detail = strings.ToValidUTF8(panics.Truncate(f.Detail), "?")
	if checkValue(f.Data) != nil {
		short.Data = nil
	}
	return &short
}

func (o *operation) apply(e *wf.Entry) {
	switch e.Type {
	case wf.EntryWait:
		o.begun, o.due, o.id, o.Target, o.Request = true, e.Due, e.ID, e.Target, nil
	case wf.EntryAttempt:
		o.failures, o.due, o.lastError = o.failures+1, e.Due, e.Error.Detail
	case wf.EntryResult:
		o.ended = true
	}
}

// record adds a change. o is nil unless the entry concerns an operation.
func (m *machine) record(now instant, o *operation, c change) {
	c.Time, c.Error = now.wall, bounded(c.Error)
	if o != nil {
		c.Op = o.Op
		o.apply(&c.Entry)
	}
	if c.Type == wf.EntryResult {
		m.events = append(m.events, Event{Op: c.Op, Value: c.Value, Error: c.Error, Time: c.Time})
		m.pending = slices.DeleteFunc(m.pending, func(o *operation) bool { return o.ended })
	}
	m.changes, m.entries, m.size = append(m.changes, c), m.entries+1, m.size+sizeOf(c.Value, c.Error)
}

func (m *machine) find(op wf.Op) *operation {
	if i := slices.IndexFunc(m.pending, func(o *operation) bool { return o.Op == op }); i >= 0 {
		return m.pending[i]
	}
	return nil
}

// advanced takes the function's reaction to all events. After an error the run must pause, and the changes are as before.
func (m *machine) advanced(now instant, p *Progress) error {
	if p.End != nil && p.End.Invalid != "" {
		return fmt.Errorf("%s", p.End.Invalid)
	}
	for _, c := range p.Commands {
		if err := m.add(c); err != nil {
			return err
		}
	}
	if err := cmp.Or(m.checkReplay(p), m.checkProgress(p)); err != nil {
		return err
	}
	m.events, m.recorded = nil, nil
	for _, name := range p.Patches {
		m.record(now, nil, change{Entry: wf.Entry{Type: wf.EntryPatch, ID: name}})
	}
	m.over = p.End != nil
	if m.over {
		m.pending = slices.DeleteFunc(m.pending, func(o *operation) bool { return o.Op.Type() != wf.OpCall || p.End.Error != nil })
		m.beginWaits(now) // sends the calls that the function has not awaited
		end := wf.Entry{Type: wf.EntryEnd, Value: p.End.Value, Error: p.End.Error}
		m.pending = nil
		if p.End.Continue {
			end = wf.Entry{Type: wf.EntryStart, Value: p.End.Value, ID: callid.Digest(m.seed, "", "")}
		}
		m.record(now, nil, change{Entry: end})
	}
	return nil
}

func (m *machine) add(c Command) error {
	o, kind, name := cmp.Or(m.recorded[c.Op], new(operation)), c.Op.Type(), c.Op.Name()
	sameSignal := func(o *operation) bool { return o.Op.Type() == kind && o.Op.Name() == name }
	delete(m.recorded, c.Op)
	switch err := checkValue(c.Request); {
	case !slices.Contains([]string{wf.OpStep, wf.OpCall, wf.OpSleep, wf.OpSignal}, kind), m.find(c.Op) != nil,
		(kind == wf.OpCall) != (c.Target != nil), kind == wf.OpSleep && c.Timeout == nil:
		return fmt.Errorf("the command %.64q is invalid", c.Op)
	case name == "" || len(name) > maxName || len(c.Op) > 2*maxName:
		return fmt.Errorf("a %s has the name %.64q; want 1 to %d bytes", kind, name, maxName)
	case c.Target != nil && ((c.Target.Method == "") == (c.Target.Workflow == "") || len(c.Target.Method+c.Target.Workflow) > maxName || len(c.Target.Key) > store.MaxKey):
		return fmt.Errorf("%s needs either a method or a workflow, and a key of at most %d bytes", c.Op, store.MaxKey)
	case o.Target != nil && *o.Target != *c.Target:
		return fmt.Errorf(mismatch, fmt.Sprintf("%s went to %v, and now goes to %v", c.Op, o.Target, c.Target))
	case o.ended:
		return nil
	case err != nil:
		return fmt.Errorf("the request of %s %w", c.Op, err)
	case len(m.pending) == maxPending:
		return fmt.Errorf("the function waits for more than %d operations at once; work in batches", maxPending)
	case kind == wf.OpSignal && slices.ContainsFunc(m.pending, sameSignal):
		return fmt.Errorf("the function already waits for the signal %q; a wait that has lost a race goes on, so keep it and await it again", name)
	}
	o.Command, m.pending = c, append(m.pending, o)
	return nil
}

func (m *machine) checkProgress(p *Progress) error {
	switch {
	case len(p.Patches) > maxPending || slices.ContainsFunc(p.Patches, func(name string) bool { return len(name) > maxName }):
		return fmt.Errorf("want at most %d new patches, with names of at most %d bytes", maxPending, maxName)
	case p.End == nil && len(m.pending) == 0:
		return fmt.Errorf("the function waits for something that is not a step, a call, a sleep or a signal")
	case p.End == nil && (m.entries > maxEntries || m.size > maxJournalSize):
		return fmt.Errorf("the journal has reached %d entries or %d MiB; let the function continue as new", maxEntries, maxJournalSize>>20)
	case p.End != nil && p.End.Continue && m.entries == 1:
		return fmt.Errorf("the function continues as new before it has awaited any operation, so it would spin")
	case p.End != nil && checkValue(p.End.Value) != nil:
		return fmt.Errorf("the function's result %w", checkValue(p.End.Value))
	}
	return nil
}

// stepID identifies a step among those of all runs, including earlier runs with the same id.
func (m *machine) stepID(op wf.Op) string { return callid.Digest(m.seed, string(op), "") }

// attempted takes the outcome of a step's attempt. After an error the run must pause: the step has had its effect, so
// neither a retry nor a failure would be right.
func (m *machine) attempted(now instant, o *operation, began int64, out *Outcome) (err error) {
	e := wf.Entry{Type: wf.EntryResult, Began: began, Value: out.Value}
	switch invalid := checkValue(out.Value); {
	case out.Invalid != "":
		err = fmt.Errorf("%s: %s", o.Op, out.Invalid)
	case invalid != nil:
		err = fmt.Errorf("the result of %s %w", o.Op, invalid)
	case out.Error != nil:
		e.Value, e.Error = nil, &wf.Failure{Status: out.Error.Status, Detail: out.Error.Detail, Data: out.Error.Data, Hidden: out.Error.Hidden}
		if !e.Error.Permanent() && o.failures+1 < cmp.Or(o.Attempts, defaultAttempts) {
			first := min(max(cmp.Or(o.Backoff, defaultBackoff), 1), maxDelay/64)
			e.Type, e.Delay = wf.EntryAttempt, backoff(first, max(64*first, 60_000), o.failures, m.stepID(o.Op))
			e.Due = now.store + e.Delay
		}
	}
	if err != nil {
		e = wf.Entry{Type: wf.EntryAttempt, Began: began, Error: wf.FailureOf(err)}
	}
	m.record(now, o, change{Entry: e})
	return err
}

// backoff returns 50 to 100 % of a delay that has doubled n times. The jitter is a hash, so that the machine stays pure.
func backoff(first, limit int64, n int, salt string) int64 {
	delay := min(first<<min(n, 16), limit)
	return delay - int64(xxhash.Sum64String(salt+strconv.Itoa(n))%uint64(delay/2+1))
}

// resolve ends the operation that became ready first, or all those that a cancellation interrupts. It returns the rest
// of the inbox. A signal that arrived after its wait's deadline stays for the next wait.
func (m *machine) resolve(now instant, inbox []item) []item {
	var expired *operation
	for _, o := range m.pending {
		if o.begun && o.due != 0 && o.due <= now.store && (expired == nil || o.due < expired.due) {
			expired = o
		}
	}
	for i, it := range inbox {
		if expired != nil && it.Arrived > expired.due {
			break
		} else if m.deliver(now, it) {
			return slices.Delete(inbox, i, i+1)
		}
	}
	if expired != nil {
		m.record(now, expired, change{Entry: wf.Entry{Type: wf.EntryResult}})
	}
	return inbox
}

// deliver reports whether it has used up an item of the inbox.
func (m *machine) deliver(now instant, it item) (used bool) {
	// Interrupting only the other operations could end the function too early, or hit only the loser of a race.
	if it.isCancel() && slices.ContainsFunc(m.pending, (*operation).delaysCancel) {
		return false
	}
	for _, o := range slices.Clone(m.pending) {
		e := wf.Entry{Type: wf.EntryResult, Value: it.Value, Error: it.Error}
		switch {
		case it.ID != "" && it.ID == o.id:
		case it.Name != "" && o.Op.Type() == wf.OpSignal && it.Name == o.Op.Name():
		case it.isCancel():
			e.Error = canceled()
			if o.id != "" {
				e.Target = o.Target // the child to cancel
			}
		default:
			continue
		}
		used = true
		m.record(now, o, change{e, it.Seq})
	}
	if !used && it.ID != "" { // its call was canceled, or belongs to an earlier journal
		m.changes = append(m.changes, change{item: it.Seq})
	}
	return used || it.ID != ""
}

// delaysCancel includes a message that was sent, because it will be applied.
func (o *operation) delaysCancel() bool { return o.Shield || o.id != "" && o.Target.Workflow == "" }

func canceled() *wf.Failure {
	return &wf.Failure{Status: httpstatus.ClientClosed, Detail: "the run was canceled", Canceled: true}
}

// beginWaits records the new sleeps, waits for signals and calls.
func (m *machine) beginWaits(now instant) {
	for _, o := range m.pending {
		if o.begun || o.Op.Type() == wf.OpStep {
			continue
		}
		e := wf.Entry{Type: wf.EntryWait}
		if o.Target != nil { // a retry of the run sends a new message
			e.Target, e.Value, e.ID = o.Target, o.Request, callid.Digest(m.seed, string(o.Op), strconv.Itoa(m.entries))
		} else if o.Timeout != nil {
			e.Delay = min(max(*o.Timeout, 0), maxDelay)
			e.Due = now.store + e.Delay + 1 // now is rounded down
		}
		m.record(now, o, change{Entry: e})
	}
}

// waits returns when the next operation is due, or 0 if none is. It also reports whether a step is due already, and
// whether the inbox could end an operation.
func (m *machine) waits(now instant) (due int64, stepDue, expectsItem bool) {
	for _, o := range m.pending {
		kind := o.Op.Type()
		if kind == wf.OpStep && o.due <= now.store {
			stepDue = true
		} else if o.due != 0 {
			due = min(cmp.Or(due, o.due), o.due)
		}
		expectsItem = expectsItem || kind == wf.OpSignal || kind == wf.OpCall
	}
	return due, stepDue, expectsItem
}

// describe names the first pending operations.
func (m *machine) describe() string {
	var all []string
	for _, o := range m.pending[:min(len(m.pending), 3)] {
		all = append(all, string(o.Op))
		if o.Target != nil {
			all[len(all)-1] += fmt.Sprintf(" to %v ('meshnode queue list' shows failed deliveries)", o.Target)
		} else if o.failures > 0 {
			all[len(all)-1] += fmt.Sprintf(" (attempt %d has failed: %.200s)", o.failures, o.lastError)
		}
	}
	return strings.Join(all, ", ")
}
