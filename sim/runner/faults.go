package runner

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/sim/scenario"
)

// halfOpenTimeout is how long a half-open fault counts as active, so that keepalives can detect it.
const halfOpenTimeout = 30 * time.Second

// isProcessFault reports whether a kind of fault affects processes rather than links.
func isProcessFault(do string) bool {
	return !slices.Contains([]string{"partition", "isolate", "cut", "link", "reset", "half-open", scenario.Sidecar}, do)
}

// begin applies and records one fault. It returns the function that ends a lasting one, or else nil.
func (r *run) begin(ctx context.Context, ev *scenario.Event) (end func()) {
	involved := ev.Nodes
	others := []int(nil)
	if !isProcessFault(ev.Do) {
		others = r.injector.Others(ev) // resolved now, to exclude nodes added later
		involved = slices.Concat(ev.Nodes, others)
	}
	record := r.record(ev)
	if scenario.IsShopEvent(ev.Do) {
		r.operate(ctx, ev, record)
		return nil
	}
	if ev.Do == "unreachable" {
		r.startUnreachable(ctx, ev)
		return nil
	}
	if isPlacement(ev.Do) {
		r.changePlacement(ctx, ev)
		return nil
	}
	lasting := ev.HasEnd() || ev.Do == "half-open"
	r.truth.begin(involved, lasting, isProcessFault(ev.Do), time.Now())
	undo := r.apply(ev)
	if r.promises != nil {
		r.promises.FaultBegan()
	}
	if !lasting {
		return nil
	}
	return func() {
		if ev.Do == "half-open" {
			pause.Sleep(ctx, halfOpenTimeout)
		}
		r.checkBlocked(ctx, ev, others)
		if undo != nil {
			undo()
		}
		r.trace.note("over", ev.Do, strings.Join(scenario.NodeNames(ev.Nodes), " "))
		r.truth.end(involved, isProcessFault(ev.Do), time.Now())
	}
}

// operate starts an operation or a load of the shop, and records its end.
func (r *run) operate(ctx context.Context, ev *scenario.Event, record int) {
	perform := r.entities.BeginOperation(ev)
	r.faultTasks.Go(func() {
		perform(ctx)
		r.trace.note("over", ev.Do, "")
		r.truth.finishEvent(record, r.now())
	})
}

// apply adds the faults that need the scenario's own workload to Injector.Apply.
func (r *run) apply(ev *scenario.Event) (undo func()) {
	switch ev.Do {
	case "wrong-store", "new-disk", "lose-majority":
		return r.entities.Apply(ev)
	case "impostor":
		for _, i := range ev.Nodes {
			r.startDuplicate(i)
		}
		return nil
	}
	return r.injector.Apply(ev)
}

// record adds an event to the trace and the ground truth, and returns its index.
func (r *run) record(ev *scenario.Event) int {
	rec := ev.Record(r.now())
	r.trace.note("fault", ev.Do, strings.Join(rec.Nodes, " "))
	return r.truth.addEvent(rec)
}
