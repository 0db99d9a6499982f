// Package workflowrpc declares the methods of a workflow's kind, and the entries of a run's journal. Package engine
// implements them. All times are Unix milliseconds.
package workflowrpc

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/meshnode/meshnode/internal/call/httpstatus"
	"github.com/meshnode/meshnode/internal/call/outbound"
	"github.com/meshnode/meshnode/internal/call/visibility"
	"github.com/meshnode/meshnode/internal/codec/pack"
	"github.com/meshnode/meshnode/rpc"
)

// StatusIndex is the name of the index that finds runs by their status.
const StatusIndex = "status"

// The statuses of a run.
const (
	Running   = "running" // it has an execution
	Waiting   = "waiting" // for a sleep, a signal, a call or the next attempt of a step
	Paused    = "paused"  // it cannot continue without a fix
	Completed = "completed"
	Failed    = "failed"
	Canceled  = "canceled"
)

// StatusCanceled is the HTTP status of the result of a canceled run, and of no other.
const StatusCanceled = 410

// Methods holds the methods of one workflow. Call them with a run's id as the key. All but Start fail with
// NotFound if there is no such run.
type Methods struct {
	Start   rpc.Method[[]byte, Status] // takes the encoded input; changes nothing if the run exists
	Signal  rpc.Method[Signal, Status] // FailedPrecondition if the run is completed or canceled
	Cancel  rpc.Method[Cancel, Status]
	Retry   rpc.Method[struct{}, Status] // resumes a failed or paused run
	Status  rpc.Method[struct{}, Status]
	Result  rpc.Method[struct{}, []byte] // waits until its deadline; see AwaitResult
	Journal rpc.Method[JournalRequest, []Entry]
}

// Of returns the methods of a workflow, whose name must pass entityrpc.CheckKind.
func Of(name string) Methods {
	name += "."
	durable := outbound.Deduplicated()
	method := outbound.ToMailbox()
	query := rpc.Idempotent()
	admin := rpc.Requires(rpc.RoleAdmin)
	// The queries are unlimited, because they may wait for a Start, which would need their admission slots.
	return Methods{
		Start:   rpc.NewMethod[[]byte, Status](name+"Start", durable, method),
		Signal:  rpc.NewMethod[Signal, Status](name+"Signal", durable, method),
		Cancel:  rpc.NewMethod[Cancel, Status](name+"Cancel", durable, method),
		Retry:   rpc.NewMethod[struct{}, Status](name+"Retry", durable, method, admin),
		Status:  rpc.NewMethod[struct{}, Status](name+"Status", durable, query, rpc.Unlimited()),
		Result:  rpc.NewMethod[struct{}, []byte](name+"Result", durable, query, rpc.Unlimited(), rpc.MethodTimeout(30*time.Second)),
		Journal: rpc.NewMethod[JournalRequest, []Entry](name+"Journal", durable, query, rpc.Unlimited(), admin),
	}
}

// AwaitResult calls Result until the run has ended or stays paused, or ctx is done.
func (m Methods) AwaitResult(ctx context.Context, c rpc.Caller, id string) ([]byte, error) {
	for {
		result, err := m.Result.Call(ctx, c, nil, rpc.Key(id))
		if err == nil {
			return *result, nil
		}
		deadline, ok := ctx.Deadline()
		outOfTime := ok && time.Until(deadline) < time.Second
		if !errors.Is(err, rpc.DeadlineExceeded) || outOfTime {
			return nil, err
		}
	}
}

// Signal is the request of Methods.Signal.
type Signal struct {
	Name  string `json:"name"`
	Value Value  `json:"value,omitempty"` // absent: true
}

// Cancel is the request of Methods.Cancel.
type Cancel struct {
	Force bool `json:"force,omitempty"` // end the run at once, without letting its function compensate
}

// JournalRequest selects a page of a journal. An empty page is the last.
type JournalRequest struct {
	From int64 `json:"from"` // the number of entries to skip
}

// Status describes a run.
type Status struct {
	Status          string `json:"status"`
	Detail          string `json:"detail,omitempty"` // what it waits for, or why it has paused or failed
	Started         int64  `json:"started"`
	Updated         int64  `json:"updated"`           // when its journal last grew
	Entries         int64  `json:"entries"`           // in its journal
	Signals         int    `json:"signals,omitempty"` // that it keeps, because its function has not waited for them yet
	CancelRequested bool   `json:"cancel_requested,omitempty"`
	Node            string `json:"node,omitempty"`  // where its execution is
	Steps           []Step `json:"steps,omitempty"` // only in the reply of Methods.Status
}

// Ended reports whether the run has a result or an error.
func (s *Status) Ended() bool {
	return s.Status == Completed || s.Status == Failed || s.Status == Canceled
}

// Step is an attempt of a step that has not ended.
type Step struct {
	Op      Op    `json:"op"`
	Attempt int   `json:"attempt"`         // from 1
	Began   int64 `json:"began,omitempty"` // 0 while it waits because of the limit on concurrent steps
}

// Op identifies an operation of a run as TYPE:NAME:OCCURRENCE, such as "step:charge:1".
type Op string

// The types of operations.
const (
	OpStep   = "step"
	OpCall   = "call"
	OpSleep  = "sleep"
	OpSignal = "signal"
)

func (o Op) Type() string {
	kind, _, _ := strings.Cut(string(o), ":")
	return kind
}

func (o Op) Name() string {
	_, rest, _ := strings.Cut(string(o), ":")
	return rest[:max(strings.LastIndex(rest, ":"), 0)]
}

// The types of entries, with the fields that they use besides Time.
const (
	EntryStart   = "start"   // Value is the input, and ID is unique to this journal
	EntryWait    = "wait"    // a sleep, signal or call Op has begun; Delay and Due, or Target, ID and the request as Value
	EntryAttempt = "attempt" // an attempt of the step Op has failed; Began, Error, Delay and Due
	EntryResult  = "result"  // Op has ended with Value or Error, or neither if it is a sleep or has timed out; Began
	EntryPatch   = "patch"   // the run takes the new path of the patch ID
	EntryEnd     = "end"     // the function has returned Value, or failed with Error
	EntryRetry   = "retry"   // an operator has resumed the run after its failure
)

// Entry is a row of a journal.
type Entry struct {
	Type   string   `json:"type"`
	Time   int64    `json:"time"`
	Op     Op       `json:"op,omitempty"`
	Value  Value    `json:"value,omitempty"`
	Error  *Failure `json:"error,omitempty"`
	Began  int64    `json:"began,omitempty"`    // of a step's attempt
	Delay  int64    `json:"delay_ms,omitempty"` // until the wait ends, or the next attempt begins
	Due    int64    `json:"due,omitempty"`      // the end of Delay, in store time; 0: never
	ID     string   `json:"id,omitempty"`
	Target *Target  `json:"target,omitempty"`
}

// Target is the entity's method, or the child workflow, of a call.
type Target struct {
	Method   string `json:"method,omitempty"`
	Workflow string `json:"workflow,omitempty"`
	Key      string `json:"key"`
}

// Value is one MessagePack value, or is empty if it is absent.
type Value = pack.Raw

// Failure is an error in the form that all languages share.
type Failure struct {
	Status   int    `json:"status"` // as in HTTP
	Detail   string `json:"detail"`
	Data     Value  `json:"data,omitempty"`
	Canceled bool   `json:"canceled,omitempty"` // the run was canceled
	Applied  bool   `json:"applied,omitempty"`  // the call has taken effect nevertheless, so it must not be repeated
	Hidden   bool   `json:"hidden,omitempty"`   // the text is the mesh's, so end users must not see it
}

// FailureOf converts an error that is not nil.
func FailureOf(err error) *Failure {
	e := rpc.AsError(err)
	return &Failure{Status: httpstatus.Of(e), Detail: e.Message, Data: e.Detail, Hidden: visibility.IsHidden(e)}
}

// Err is the inverse of FailureOf.
func (f *Failure) Err() *rpc.Error {
	e := httpstatus.Errorf(f.Status, "%s", f.Detail)
	e.Detail = f.Data
	if f.Hidden {
		visibility.Restore(e, false)
	}
	return e
}

// Permanent reports whether the status says that a retry would fail in the same way.
func (f *Failure) Permanent() bool {
	return f.Status >= 400 && f.Status < httpstatus.ClientClosed && f.Status != 408 && f.Status != 421 && f.Status != 429
}

func (t *Target) String() string { return fmt.Sprintf("%.128s %.128q", t.Method+t.Workflow, t.Key) }
