package testnode

import (
	"context"
	"time"

	wf "github.com/meshnode/meshnode/internal/entities/workflowrpc"
	"github.com/meshnode/meshnode/rpc"
)

// These times are real ones, without the pauses of the test's process.
const (
	// skipDelay lets a test ask for a result, and then signal or cancel the run, before any of its waits is skipped.
	// It is counted in reports of the time, each of which takes a turn of the test's event loop.
	skipDelay = 8
	// A run that only a signal can continue causes a warning after warnAfter, and an error after failAfter.
	warnAfter = 2 * time.Second
	failAfter = 10 * time.Second
	// maxSkipped is the number of skipped waits after which a run counts as endless.
	maxSkipped = 10_000
)

// awaitsResult reports whether a client of the gateway makes call to wait for a run's end.
func (t *testNode) awaitsResult(call *rpc.Call) bool {
	methods, ok := t.app.workflow(call.Spec.Service())
	return ok && call.For != nil && call.Spec.Name() == methods.Result.Name()
}

// outlook says what a run that has not ended waits for, together with its children.
type outlook struct {
	// due is the earliest time at which it may continue by itself. It is zero if it needs a signal.
	due time.Time
	// paused is nil unless it or a child has paused.
	paused error
	// signal is one of its waits for a signal.
	signal wf.Op
}

func (o *outlook) dueBy(t time.Time) {
	if !t.IsZero() && (o.due.IsZero() || t.Before(o.due)) {
		o.due = t
	}
}

// skipUntilEnd skips the waits of the run whose Result is called, until that has an answer. It fails if it never will.
func (t *testNode) skipUntilEnd(ctx context.Context, call *rpc.Call) error {
	run := wf.Target{Workflow: call.Spec.Service(), Key: call.Dest.Key}
	w := resultWait{testNode: t, run: run, progressed: t.clock.realTime()}
	began := t.clock.realTime()
	for ctx.Err() == nil {
		if over, err := w.step(ctx); over || err != nil {
			return err
		}
		if call.Timeout > 0 && t.clock.realTime()-began >= call.Timeout {
			return rpc.Errorf(rpc.DeadlineExceeded, "the run %v has not ended; ask again", &run)
		}
	}
	return ctx.Err()
}

// resultWait is the state of skipUntilEnd.
type resultWait struct {
	*testNode
	run wf.Target
	// idleReports counts towards skipDelay.
	idleReports int
	// skipped counts towards maxSkipped.
	skipped int
	// progressed is the real time at which the run could last continue by itself.
	progressed time.Duration
	warned     bool
}

// step skips or waits a little. It returns true once Result would not wait.
func (w *resultWait) step(ctx context.Context) (over bool, _ error) {
	changed := w.clock.nextChange()
	var o outlook
	isDue := false
	idle := w.timeline.whenIdle(func() { isDue = w.timeline.untilNext() <= 0 })
	status := w.statusOf(ctx, w.run)
	if status == nil || status.Ended() {
		return true, nil
	}
	if idle && !isDue {
		w.foresee(ctx, w.run, &o, map[wf.Target]bool{})
	}

	switch {
	case !idle:
	case isDue:
		w.timeline.hop(w.timeline.now().Add(pollStep))
	case o.paused != nil:
		return true, o.paused
	case o.due.IsZero():
		<-changed
		return false, w.checkStuck(o.signal)
	case w.idleReports < skipDelay:
		w.idleReports++
		<-changed
	default:
		if err := w.skip(o.due); err != nil {
			return true, rpc.Errorf(rpc.FailedPrecondition, "%v", err)
		}
	}
	w.progressed = w.clock.realTime()
	return false, nil
}

// skip makes one hop, because any handler on the way may end the run.
func (w *resultWait) skip(due time.Time) error {
	if err := checkYear(due); err != nil {
		return err
	}
	w.timeline.hop(due.Add(pollStep))
	if w.timeline.now().Before(due) {
		return nil
	}
	if w.skipped++; w.skipped >= maxSkipped {
		return rpc.Errorf(rpc.FailedPrecondition, "the run %v has not ended after %d waits; if it is endless, use advance", &w.run, maxSkipped)
	}
	return nil
}

func (w *resultWait) checkStuck(signal wf.Op) error {
	stuckFor := w.clock.realTime() - w.progressed
	if stuckFor >= warnAfter && !w.warned {
		w.warned = true
		w.log.Warn().Stringer("run", &w.run).Str("signal", signal.Name()).Msg("the test awaits a run that waits for a signal")
	}
	if stuckFor < failAfter {
		return nil
	}
	return rpc.Errorf(rpc.FailedPrecondition, "the run %v has waited for the signal %q for %v; send it, or advance to the timer that does",
		&w.run, signal.Name(), failAfter)
}

// statusOf returns nil if the run does not exist.
func (t *testNode) statusOf(ctx context.Context, run wf.Target) *wf.Status {
	methods, ok := t.app.workflow(run.Workflow)
	if !ok {
		return nil
	}
	status, _ := methods.Status.Call(ctx, t.node, nil, rpc.Key(run.Key))
	return status
}

// foresee adds the waits of a run to o. seen has the runs that are in it already.
func (t *testNode) foresee(ctx context.Context, run wf.Target, o *outlook, seen map[wf.Target]bool) {
	if seen[run] {
		return
	}
	seen[run] = true
	// A message that is on its way, or is being retried, is due like any other.
	nextMessage := t.timeline.now().Add(min(t.timeline.untilNext(), time.Hour))
	status := t.statusOf(ctx, run)
	if status == nil || status.Ended() {
		o.dueBy(nextMessage)
		return
	}
	if status.Status == wf.Paused {
		o.paused = rpc.Errorf(rpc.FailedPrecondition, "the run %v is paused: %s", &run, status.Detail)
		return
	}

	waits := t.waitsOf(ctx, run)
	if len(waits) == 0 {
		o.dueBy(t.timeline.now())
	}
	for op, e := range waits {
		switch {
		case e.Due != 0:
			o.dueBy(time.UnixMilli(max(e.Due, t.timeline.now().UnixMilli())))
		case e.Target != nil:
			t.foresee(ctx, *e.Target, o, seen)
		case op.Type() == wf.OpSignal:
			o.signal = op
		default: // A step is ready.
			o.dueBy(t.timeline.now())
		}
	}
}

// waitsOf returns the latest entry of each operation that has not ended.
func (t *testNode) waitsOf(ctx context.Context, run wf.Target) map[wf.Op]wf.Entry {
	methods, _ := t.app.workflow(run.Workflow)
	waits := map[wf.Op]wf.Entry{}
	for req := new(wf.JournalRequest); ; {
		page, err := methods.Journal.Call(ctx, t.node, req, rpc.Key(run.Key))
		if err != nil || len(*page) == 0 {
			return waits
		}
		req.From += int64(len(*page))
		for _, e := range *page {
			switch e.Type {
			case wf.EntryWait, wf.EntryAttempt:
				waits[e.Op] = e
			case wf.EntryResult:
				delete(waits, e.Op)
			}
		}
	}
}
