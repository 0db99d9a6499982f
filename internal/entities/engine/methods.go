package engine

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/meshnode/meshnode/internal/call/messages"
	"github.com/meshnode/meshnode/internal/entities/backend"
	"github.com/meshnode/meshnode/internal/entities/runtime"
	"github.com/meshnode/meshnode/internal/entities/schedule"
	wf "github.com/meshnode/meshnode/internal/entities/workflowrpc"
	"github.com/meshnode/meshnode/rpc"
)

const (
	// checkInterval is when a run's timer checks that its execution exists, unless that renews it first.
	checkInterval = 3 * time.Second
	// maxLost is the state.Lost at which a run pauses, because it may be what crashes the nodes.
	maxLost = 5
	// maxParents keeps the messages of a run's end within one transaction.
	maxParents = 8
	// cronKey is the entity whose timer starts the runs of Config.Cron.
	cronKey = "mesh-cron"

	startChildName, resolveName = ".StartChild", ".Resolve"
)

// internalMethods are those of a workflow that only members call.
type internalMethods struct {
	wake, schedule rpc.Method[struct{}, struct{}]
	tick           rpc.Method[string, struct{}] // takes the id of the run to start
	startChild     rpc.Method[childRequest, struct{}]
	resolve        rpc.Method[callOutcome, struct{}]
	emit           rpc.Method[[]byte, struct{}]
	probe          rpc.Method[probeRequest, []wf.Step] // takes no key; NotFound if the execution does not exist
}

type childRequest struct {
	Parent parent   `json:"parent"`
	Input  wf.Value `json:"input,omitempty"`
}

// callOutcome is a part of entity.Outcome.
type callOutcome struct {
	ID        string      `json:"id"`
	Method    string      `json:"method,omitempty"`
	Reply     wf.Value    `json:"reply,omitempty"`
	Error     *wf.Failure `json:"error,omitempty"`
	Truncated bool        `json:"truncated,omitempty"`
}

func internal[Req, Reply any](name string) rpc.Method[Req, Reply] {
	return rpc.NewMethod[Req, Reply](name, rpc.Requires(rpc.RoleAdmin), rpc.Unlimited())
}

func (w *Workflow) register() error {
	w.internal = internalMethods{
		wake:       internal[struct{}, struct{}](w.name + ".Wake"),
		schedule:   internal[struct{}, struct{}](w.name + ".Schedule"),
		tick:       internal[string, struct{}](w.name + ".Tick"),
		startChild: internal[childRequest, struct{}](w.name + startChildName),
		resolve:    internal[callOutcome, struct{}](w.name + resolveName),
		emit:       internal[[]byte, struct{}](w.name + ".Emit"),
		probe:      internal[probeRequest, []wf.Step](w.name + ".Probe"),
	}
	public, own := &w.methods, &w.internal
	for _, spec := range []*rpc.Spec{public.Signal.Spec(), public.Cancel.Spec(), public.Retry.Spec(), public.Status.Spec(), public.Journal.Spec()} {
		w.catalog.AddSchemas(spec)
	}
	own.probe.Handle(w.node, w.serveProbe)
	own.emit.Handle(w.node, func(ctx context.Context, event *[]byte) (*struct{}, error) {
		info, _ := rpc.InfoFrom(ctx)
		return nil, w.kind.Emit(info.Key(), slices.Clone(*event))
	})
	return errors.Join(
		handle(w, public.Start, func(t *txn, input *[]byte) (*wf.Status, error) { return &t.Status, t.start(*input) }),
		handle(w, public.Signal, existing((*txn).signal)), handle(w, public.Cancel, existing((*txn).cancel)),
		handle(w, public.Retry, existing((*txn).retry)), handle(w, public.Status, existing((*txn).addSteps)),
		handle(w, public.Journal, (*txn).journal), w.kind.Intercept(runtime.Method{Spec: public.Result.Spec(), Query: true}, w.serveResult),
		handle(w, own.wake, (*txn).wake), handle(w, own.schedule, (*txn).schedule), handle(w, own.tick, (*txn).tick),
		handle(w, own.startChild, (*txn).startChild), handle(w, own.resolve, (*txn).resolve),
	)
}

// handle serves a method of a run's entity, or a query if m is idempotent.
func handle[Req, Reply any](w *Workflow, m rpc.Method[Req, Reply], fn func(*txn, *Req) (*Reply, error)) error {
	method := runtime.Method{Spec: m.Spec(), Query: m.Spec().Idempotent(), NewReply: func() any { return new(Reply) }}
	needsRun := method.Query || slices.Contains([]string{w.methods.Signal.Name(), w.methods.Cancel.Name(), w.methods.Retry.Name()}, m.Name())
	return w.kind.Intercept(method, func(ctx context.Context, serve runtime.Serve) (any, error) {
		t := &txn{w: w}
		if needsRun {
			serve = t.afterStart(ctx, method.Query, serve)
		}
		reply, err := serve(func(r *runtime.Run, req any) (any, error) {
			if err := t.begin(r); err != nil {
				return nil, err
			}
			reply, err := fn(t, req.(*Req))
			if err == nil && !method.Query {
				err = t.save()
			}
			if s, ok := any(reply).(*wf.Status); ok && s != nil && r.Info().Caller.Role == rpc.RoleUser { // the rest names nodes and steps, and quotes exceptions
				return &wf.Status{Status: s.Status, Started: s.Started, Updated: s.Updated, CancelRequested: s.CancelRequested}, cmp.Or(t.err, err)
			}
			return cmp.Or(reply, new(Reply)), cmp.Or(t.err, err)
		})
		if t.run != nil && !method.Query {
			w.afterCall(t, err == nil && !t.run.Deduplicated())
		}
		return reply, err
	})
}

// exists reports whether the entity holds a run.
func (t *txn) exists() bool { return t.Status.Status != "" }

func (t *txn) checkExists() error {
	switch {
	case t.exists():
		return nil
	case t.mayStart:
		return rpc.Errorf(rpc.Unavailable, "%s has no run %.128q yet, but a message may be about to start it; try again", t.w.name, t.run.Key()).After(time.Second)
	}
	return rpc.Errorf(rpc.NotFound, "%s has no run %.128q: it was not started, or has expired", t.w.name, t.run.Key())
}

// existing returns a handler that requires a run, and replies with its status.
func existing[Req any](fn func(*txn, *Req) error) func(*txn, *Req) (*wf.Status, error) {
	return func(t *txn, req *Req) (*wf.Status, error) {
		if err := t.checkExists(); err != nil {
			return nil, err
		}
		return &t.Status, fn(t, req)
	}
}

func (t *txn) start(input wf.Value) error {
	switch key, err := t.run.Key(), checkValue(input); {
	case key == "" || key == cronKey || !utf8.ValidString(key):
		return rpc.Errorf(rpc.InvalidArgument, "the id of a run is UTF-8, and is neither empty nor %s", cronKey)
	case err != nil:
		return rpc.Errorf(rpc.InvalidArgument, "the input %v", err)
	case t.exists():
		return nil
	}
	first := wf.Entry{Type: wf.EntryStart, Time: t.w.now().wall, ID: rand.Text(), Value: slices.Clone(input)}
	if parent := t.run.Info().Metadata["traceparent"]; parent != "" && len(parent) <= maxName {
		t.Trace = map[string]string{"traceparent": parent}
	}
	t.Started = first.Time
	t.apply(change{Entry: first})
	t.execute()
	t.next.journal = []wf.Entry{first}
	return nil
}

// execute replaces the run's execution by one on this node, which begins after the commit.
func (t *txn) execute() {
	if t.next == nil {
		t.next = t.w.reserve(t.run.Key())
	}
	t.next.journal, t.next.trace, t.next.faults = nil, t.Trace, t.Faults
	t.Status.Status, t.Detail, t.Execution, t.Node, t.Commits = wf.Running, "", t.next.id, t.w.node.Name(), 0
	t.setTimer(schedule.After(checkInterval))
}

// deliver adds an item to the inbox, and resumes the run if it waits.
func (t *txn) deliver(it item) {
	t.receive(it)
	if t.Status.Status == wf.Waiting {
		t.execute()
	}
}

// final reports whether the run can never continue.
func (t *txn) final() bool { return t.Ended() && t.Status.Status != wf.Failed }

func (t *txn) signal(s *wf.Signal) error {
	if len(s.Value) == 0 {
		s.Value = t.encode(true)
	}
	t.Signals, t.Buffered = t.Signals+1, t.Buffered+signalSize(s.Value)
	switch err := checkValue(s.Value); {
	case s.Name == "" || len(s.Name) > maxName:
		return rpc.Errorf(rpc.InvalidArgument, `a signal needs a "name" of 1 to %d bytes, and may have a "value"`, maxName)
	case err != nil:
		return rpc.Errorf(rpc.InvalidArgument, "the signal's value %v", err)
	case t.final():
		return rpc.Errorf(rpc.FailedPrecondition, "the run %.128q is %s, so it takes no signals", t.run.Key(), t.Status.Status)
	case t.Buffered > maxBuffered:
		return rpc.Errorf(rpc.ResourceExhausted, "the run %.128q keeps 1,024 signals or 8 MiB for which its function has not waited yet", t.run.Key()).After(time.Second)
	}
	t.deliver(item{Name: s.Name, Value: s.Value})
	return nil
}

func (t *txn) cancel(c *wf.Cancel) error {
	switch {
	case t.Ended():
	case c.Force:
		t.apply(change{Entry: wf.Entry{Type: wf.EntryEnd, Time: t.w.now().wall, Error: canceled()}})
	case !t.CancelRequested: // a second request would interrupt the compensation
		t.deliver(item{})
		t.CancelRequested, t.CancelItem = true, t.Received
	}
	return nil
}

func (t *txn) retry(*struct{}) error {
	t.Lost, t.Faults, t.Postponed = 0, 0, 0
	switch t.Status.Status {
	case wf.Completed, wf.Canceled:
		return rpc.Errorf(rpc.FailedPrecondition, "the run %.128q is %s; start one with another id", t.run.Key(), t.Status.Status)
	case wf.Running: // its timer may have become a dead letter
		t.setTimer(schedule.After(0))
		return nil
	case wf.Failed:
		t.apply(change{Entry: wf.Entry{Type: wf.EntryRetry, Time: t.w.now().wall}})
	}
	t.execute()
	return nil
}

func (t *txn) addSteps(*struct{}) error {
	t.Steps, _ = t.w.probe(t.Node, &probeRequest{Execution: t.Execution, Steps: true})
	if i := slices.IndexFunc(t.Steps, func(s wf.Step) bool { return s.Began == 0 }); i >= 0 && t.w.atStepLimit() {
		t.Detail = string(t.Steps[i].Op) + " is queued behind the limit on concurrent steps"
	}
	return nil
}

func (t *txn) journal(req *wf.JournalRequest) (*[]wf.Entry, error) {
	cursor := ""
	if req.From > 0 {
		cursor = strconv.FormatInt(req.From-1, 10)
	}
	page, _ := readPage[wf.Entry](t, journalList, cursor)
	return &page, t.checkExists()
}

// wake handles the run's timer.
func (t *txn) wake(*struct{}) (*struct{}, error) {
	switch _, alive := t.w.probe(t.Node, &probeRequest{Execution: t.Execution, Received: t.Received}); {
	case t.Ended() || !t.exists():
		t.run.Delete()
	case alive:
		t.setTimer(schedule.After(checkInterval))
	case t.Execution == "":
		t.execute()
	case t.Lost+1 < maxLost:
		t.Lost++
		t.execute()
	default:
		t.release(wf.Paused, fmt.Sprintf("%d executions in a row were lost with their nodes, the last on %s; the next step may crash its process", maxLost, t.Node))
	}
	return nil, nil
}

func (t *txn) startChild(req *childRequest) (*struct{}, error) {
	t.Parents = append(t.Parents, req.Parent)
	callsItself := req.Parent.Workflow == t.w.name && req.Parent.Key == t.run.Key()
	if len(t.Parents) > maxParents || callsItself {
		return nil, rpc.Errorf(rpc.InvalidArgument, "the run %.128q calls itself, or has %d parents already; give the child an id of its own", t.run.Key(), maxParents)
	} else if t.Ended() {
		t.answerParents(t.lastEntry())
	}
	return nil, t.start(req.Input)
}

func (t *txn) resolve(out *callOutcome) (*struct{}, error) {
	childStarted := out.Error == nil && strings.HasSuffix(out.Method, startChildName) // its end follows
	if !t.exists() || t.final() || childStarted {
		return nil, nil
	}
	if out.Error == nil && (out.Truncated || checkValue(out.Reply) != nil) {
		out.Reply, out.Error = nil, &wf.Failure{Status: 500, Applied: true, Detail: out.Method + " was applied, but its reply is too large or invalid for a journal"}
	}
	t.deliver(item{ID: out.ID, Value: out.Reply, Error: out.Error})
	return nil, nil
}

// checkDelete protects the parents of a run from waiting forever, and the cron schedule from stopping.
func (w *Workflow) checkDelete(r *runtime.Run) error {
	switch t := (&txn{w: w}); {
	case t.begin(r) != nil:
	case len(t.Parents) > 0:
		return rpc.Errorf(rpc.FailedPrecondition, "%s %.128q waits for this run; end it first with 'meshnode workflow cancel --force'", t.Parents[0].Workflow, t.Parents[0].Key)
	case t.Cron != "":
		return rpc.Errorf(rpc.FailedPrecondition, "%s holds the cron schedule of %s; remove that from the code instead", cronKey, w.name)
	}
	return nil
}

// schedule makes the timer of cronKey follow this node's Config.Cron.
func (t *txn) schedule(*struct{}) (*struct{}, error) {
	next := t.w.cfg.Load().Cron
	if next.Periodic == "" {
		t.run.Delete()
	} else if t.Cron != next.Periodic {
		t.Cron = next.Periodic
		t.check(next.Advance(t.w.kind.Clock()))
		id := t.encode(next.At.UTC().Format(time.RFC3339))
		t.check(t.run.SetTimer(backend.Timer{Name: wakeTimer, Method: t.w.internal.tick.Name(), Body: id, Schedule: schedule.At(next.At)}))
	}
	return nil, nil
}

func (t *txn) tick(id *string) (*struct{}, error) {
	if t.Cron == t.w.cfg.Load().Cron.Periodic {
		t.check(t.send(messages.Message{Method: t.w.methods.Start.Name(), Key: *id}, nil, nil))
	}
	t.Cron = ""
	return t.schedule(nil)
}
