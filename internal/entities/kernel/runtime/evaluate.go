package runtime

import (
	"cmp"
	"context"
	"crypto/rand"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/call/callid"
	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/internal/call/outbound"
	"github.com/meshnode/meshnode/internal/call/visibility"
	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/internal/entities/realtime/live"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/wire"
)

// This file is the owner's side of package live. It evaluates a query by calling it, so that interceptors, the policy and
// admission control treat it like any call. That call finds its evaluation by a random token in its metadata.

const (
	evaluationKey = "mesh-evaluation"
	// sharedFor is how long the hubs of other nodes can reuse a shared result.
	sharedFor = 2 * time.Second
)

// evaluation is a call of live.Methods.Evaluate in progress.
type evaluation struct {
	*live.Evaluation
	// last is nil unless the query has run on this node.
	last atomic.Pointer[recordedRun]
}

// recordedRun is what one run of a query leaves for its evaluation.
type recordedRun struct {
	*live.Recorder
	admitted []bool // see live.Outcome
	epoch    uint64 // of a shared result; otherwise 0
}

// evaluationOf returns nil for an ordinary call.
func (k *Kind) evaluationOf(info *rpc.Info) *evaluation {
	token, ok := info.Metadata[evaluationKey]
	if !ok {
		return nil
	}
	found, _ := k.evaluations.Load(token)
	if e, ok := found.(*evaluation); ok && e.Target.Method == info.Method && e.Target.Key == info.Key() {
		return e
	}
	return nil
}

// sharedCall identifies the result that a Shared evaluation can take from another.
func (e *evaluation) sharedCall() live.Call {
	return live.Call{Target: e.Target, Caller: rpc.Identity{Role: e.Viewers[0].Role}}
}

// evaluate serves live.Methods.Evaluate.
func (k *Kind) evaluate(ctx context.Context, req *live.Evaluation) (*live.Outcome, error) {
	e := &evaluation{Evaluation: req}
	call, err := k.callOf(e)
	if err != nil {
		return k.outcomeOf(e, nil, err), nil
	}
	token := rand.Text()
	call.SetMetadata(evaluationKey, token)
	k.evaluations.Store(token, e)
	defer k.evaluations.Delete(token)

	k.stats.evaluations.Add(1)
	var reply []byte
	if err = k.node.Invoke(ctx, call); err == nil {
		if call.Peer != k.node.Name() { // A run on this node was interrupted by a handoff.
			e.last.Store(nil)
		}
		if body, _ := call.Reply.(*[]byte); body != nil { // An interceptor may return none.
			reply = *body
		}
	}
	if limit := k.maxBody / 2; len(reply) > limit || err != nil && dispatch.TooLarge(rpc.AsError(err)) {
		err = visibility.Errorf(rpc.FailedPrecondition, "%s has returned more than the %d bytes that a watch takes; return a page", e.Target.Method, limit)
	}
	if err != nil {
		k.stats.evaluationsFailed.Add(1)
	}
	if code := rpc.CodeOf(err); dispatch.IsTransient(code) && e.Purpose == live.Shared { // The text may be meant for one viewer.
		err = rpc.Errorf(code, "%s cannot be served at the moment", e.Target.Method)
	}
	return k.outcomeOf(e, reply, err), nil
}

// callOf returns the call of an evaluation, unless that could have effects.
func (k *Kind) callOf(e *evaluation) (*rpc.Call, error) {
	name := e.Target.Method
	declared, _ := new(k.Describe()).Find(name)
	isBuiltin := name == k.builtin.find.Name() || name == k.builtin.checkAccess.Name()
	switch {
	case !declared.Query && !isBuiltin, wire.ServiceOf(name) != k.cfg.Name, e.Purpose == live.Shared && len(e.Viewers) == 0:
		return nil, visibility.Errorf(rpc.InvalidArgument, "%s has no query %.128q; only queries can be watched", k.cfg.Name, strings.TrimPrefix(name, k.cfg.Name+"."))
	case k.cfg.Workflow && declared.Name == "Result" && e.Purpose != live.Nested:
		return nil, visibility.Errorf(rpc.InvalidArgument, "%s waits for the run's end; call it, or watch Status", name)
	}
	priority := dispatch.NormalPriority
	if e.Purpose == live.Rerun || e.Purpose == live.Shared {
		priority = rpc.Sheddable
	}
	spec, err := dispatch.Untyped(name, rpc.Idempotent(), rpc.MethodPriority(priority))
	call := &rpc.Call{Spec: spec, Dest: rpc.Dest{Kind: rpc.ToKey, Key: e.Target.Key}, Req: new([]byte(e.Target.Request)), Timeout: k.timeoutOf(name)}
	if len(e.Viewers) > 0 {
		call.For = &e.Viewers[0]
	}
	if e.Purpose == live.Nested {
		outbound.Nested(call)
		call.SetMetadata(callid.FromHandlerKey, "")
	}
	return call, err
}

func (k *Kind) outcomeOf(e *evaluation, reply []byte, err error) *live.Outcome {
	run := e.last.Load()
	if run == nil { // It was refused, or has run on another node.
		run = &recordedRun{Recorder: live.NewRecorder()}
		run.Add(k.epochOf(k.serials.Add(1)))
		run.MarkPersonal()
		run.MarkUntracked()
	}
	if rpc.CodeOf(err) == rpc.Internal || err != nil && e.Target.Method == k.builtin.find.Name() {
		run.MarkUntracked() // It may pass without any change.
	}
	o := run.Outcome(k.cfg.Name, e.Target.Key)
	o.Failure = live.FailureOf(err)
	o.Shareable = o.Shareable && err == nil
	o.Epoch = cmp.Or(run.epoch, o.Epoch)
	o.Admitted = run.admitted
	if err == nil && (o.Shareable || e.Purpose != live.Shared) {
		o.Result = reply
	}
	return o
}

// invokeFor is invoke for an evaluation.
func (r *Run) invokeFor(e *evaluation) (err error) {
	run := &recordedRun{Recorder: live.NewRecorder()}
	own := r.recordOwnRead(run.Recorder)
	if e.Purpose == live.Shared {
		err = r.invokeShared(e, run, own)
	} else {
		r.recorder = run.Recorder
		err = r.invoke()
	}
	e.last.Store(run)
	return err
}

// invokeShared decides about each viewer, and then gets the result for all, both on the run's state.
func (r *Run) invokeShared(e *evaluation, run *recordedRun, own live.Read) (err error) {
	c := r.call
	k := c.kind
	if run.admitted, err = r.admitViewers(e.Viewers, run.Recorder); err != nil {
		return err
	} else if !slices.Contains(run.admitted, true) {
		return entityrpc.Denied.Err(c.Info.Method, c.Key)
	}

	key := e.sharedCall()
	end, err := k.host.outcomes.Turn(c, key)
	if err != nil {
		return err
	}
	defer end()
	if earlier := k.host.outcomes.Current(c, key, own)[key]; earlier != nil {
		k.stats.resultsReused.Add(1)
		run.Add(0, earlier.Reads...)
		run.epoch = earlier.Epoch
		r.reply, err = c.method.Spec.Reply().Decode(earlier.Result)
		return err
	}

	r.recorder = live.NewRecorder()
	r.recordOwnRead(r.recorder)
	r.preauthorized = true
	if err := r.invoke(); err != nil {
		return err
	}
	o := r.recorder.Outcome(r.Kind(), c.Key)
	run.Add(0, o.Reads...)
	run.epoch = o.Epoch
	if !o.Shareable {
		run.MarkPersonal()
	} else if o.Result, err = c.method.Spec.Reply().Encode(nil, r.reply, k.maxBody); err == nil {
		k.host.outcomes.Put(key, live.Outcomes{key: o}, sharedFor)
	}
	return err
}

// admitViewers applies the policy and Authorize to callers with the same role.
func (r *Run) admitViewers(viewers []rpc.Identity, recorder *live.Recorder) ([]bool, error) {
	c := r.call
	k := c.kind
	req, err := c.request()
	if err != nil {
		return nil, err
	}
	admitted := make([]bool, len(viewers))
	for i := range viewers {
		admitted[i] = k.host.env.Policy.Allows(viewers[i], c.Info.Method, c.Key) && k.checkCaller(c.method, &viewers[i], c.Key, req, false) == nil
	}
	m := k.authorizer()
	if m == nil || c.Info.Caller.Role != rpc.RoleUser {
		return admitted, nil
	}
	guard := &Run{call: c, input: r.input, recorder: recorder}
	verdicts, err := guard.decide(m, guard.accessTo(c.Info.Method, req, viewers))
	for i, verdict := range verdicts {
		admitted[i] = admitted[i] && verdict == entityrpc.Admitted
	}
	return admitted, visibility.Hide(guard.finish(err))
}

// IsWatched reports whether the run belongs to the evaluation of a watched query.
func (r *Run) IsWatched() bool { return r.recorder != nil }

// UseCaller records that the handler may know who calls it, so that its result is for that caller alone.
func (r *Run) UseCaller() {
	if r.IsWatched() && !r.IsAuthorizing() {
		r.recorder.MarkPersonal()
	}
}

// UseUntracked records that the handler's result can change without a commit.
func (r *Run) UseUntracked() { r.recorder.MarkUntracked() }

// TracksQueries reports whether the handler's queries must go through Query. A transaction's need its isolation instead.
func (r *Run) TracksQueries() bool { return r.IsWatched() && r.txn == nil && !r.Returned() }

// RunsOn reports whether c is the node of the run.
func (r *Run) RunsOn(c rpc.Caller) bool { return c == rpc.Caller(r.call.kind.node) }

// Query makes a query or a find for a watched handler, whose result then depends on that one's reads too.
func (r *Run) Query(ctx context.Context, call live.Call) ([]byte, error) {
	r.BeginOperation()
	defer r.EndOperation()
	// ctx derives from the run, so a call with it would count as untracked.
	detached, cancel := context.WithCancel(r.call.Context)
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()
	outcome, err := r.recorder.Evaluate(detached, r.call.kind.node, call, live.Nested)
	if err != nil {
		return nil, err
	}
	return slices.Clone(outcome.Result), outcome.Failure.Err()
}
