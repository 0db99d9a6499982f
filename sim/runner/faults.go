package runner

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/sim"
	"github.com/meshnode/meshnode/sim/scenario"
)

// playScript injects the events of the plan at their scheduled times, until ctx is done.
func (r *run) playScript(ctx context.Context) {
	for i := range r.plan.Events {
		ev := &r.plan.Events[i]
		if !pause.For(ctx, time.Until(r.start.Add(ev.At))) {
			return
		}
		r.inject(ctx, ev)
	}
}

// halfOpenTimeout is how long a half-open fault counts as active, so that keepalives can detect it.
const halfOpenTimeout = 30 * time.Second

// isProcessFault reports whether a kind of fault affects processes rather than links.
func isProcessFault(do string) bool {
	return !slices.Contains([]string{"partition", "isolate", "cut", "link", "reset", "half-open"}, do)
}

// inject applies and records one fault and, if it is a lasting one, schedules its recovery.
func (r *run) inject(ctx context.Context, ev *scenario.Event) {
	involved := ev.Nodes
	others := []int(nil)
	if !isProcessFault(ev.Do) {
		others = r.others(ev) // resolved now, to exclude nodes added later
		involved = slices.Concat(ev.Nodes, others)
	}
	record := r.record(ev)
	if scenario.IsShopEvent(ev.Do) {
		r.shop.begin(ctx, ev, record)
		return
	}
	if ev.Do == "unreachable" {
		r.startUnreachable(ctx, ev)
		return
	}
	if isPlacement(ev.Do) {
		r.changePlacement(ctx, ev)
		return
	}
	lasting := ev.Until > 0 || ev.Do == "stop" || ev.Do == "half-open"
	r.truth.begin(involved, lasting, isProcessFault(ev.Do), time.Now())
	undo := r.apply(ev)
	if !lasting {
		return
	}
	r.faultTasks.Go(func() {
		switch {
		case ev.Do == "half-open":
			_ = pause.For(ctx, halfOpenTimeout)
		case ev.Until > 0:
			_ = pause.For(ctx, time.Until(r.start.Add(ev.Until)))
		}
		r.checkBlocked(ctx, ev, others)
		if undo != nil {
			undo()
		}
		r.trace.note("over", ev.Do, strings.Join(r.names(ev.Nodes), " "))
		r.truth.end(involved, isProcessFault(ev.Do), time.Now())
	})
}

// apply applies a fault and returns a function that reverts it, or nil.
func (r *run) apply(ev *scenario.Event) (undo func()) {
	each := func(f func(i int)) {
		for _, i := range ev.Nodes {
			f(i)
		}
	}
	switch ev.Do {
	case "crash", "power-off", "pause", "slow":
		each(func(i int) { r.applyProcessFault(i, ev) })
		return func() { each(func(i int) { r.revertProcessFault(i, ev) }) }
	case "slow-disk":
		each(func(i int) { r.cluster.SlowDisk(i, ev.Fault.Work.D()) })
		return func() { each(func(i int) { r.cluster.SlowDisk(i, 0) }) }
	case "clock":
		each(func(i int) { r.cluster.SkewClock(i, ev.Fault.Ahead.D()-ev.Fault.Behind.D()) })
		return func() { each(func(i int) { r.cluster.SkewClock(i, 0) }) }
	case "wrong-store", "new-disk":
		undos := map[int]func(){}
		each(func(i int) { undos[i] = r.applyMistake(i, ev.Do) })
		return func() { each(func(i int) { undos[i]() }) }
	case "lose-majority":
		return r.loseMajority(ev)
	case "restart":
		each(func(i int) { r.restart(i, r.cluster.Boot) })
	case "move":
		each(func(i int) { r.restart(i, r.cluster.RestartElsewhere) })
	case "stop":
		return r.stopNodes(ev)
	case "add":
		r.addNode()
	case "impostor":
		each(r.startDuplicate)
	case "isolate":
		undos := map[int]func(){}
		each(func(i int) { undos[i] = r.changeLinks([]int{i}, nil, false, cutLink) })
		return func() { each(func(i int) { undos[i]() }) }
	default:
		return r.applyLinkFault(ev)
	}
	return nil
}

// applyLinkFault applies a fault to links and returns a function that reverts it, or nil.
func (r *run) applyLinkFault(ev *scenario.Event) (undo func()) {
	others := r.others(ev)
	pairs := func(f func(*sim.LinkControl)) {
		for _, i := range ev.Nodes {
			for _, j := range others {
				f(r.cluster.Link(i, j))
			}
		}
	}
	switch ev.Do {
	case "reset":
		pairs(func(l *sim.LinkControl) { l.Reset() })
		return nil
	case "half-open":
		pairs(func(l *sim.LinkControl) { l.HalfOpen() })
		return nil
	case "link":
		return r.changeLinks(ev.Nodes, others, ev.Fault.OneWay, ev.Fault.Link.Apply)
	}
	return r.changeLinks(ev.Nodes, others, ev.Fault.OneWay, cutLink)
}

func cutLink(l *sim.Link) { l.Cut = true }

// changeLinks modifies the links between two sets of nodes until undo is called. nil means all
// hosts.
func (r *run) changeLinks(from, to []int, oneWay bool, change func(*sim.Link)) (undo func()) {
	undoOut := r.cluster.Change(from, to, change)
	if oneWay {
		return undoOut
	}
	undoBack := r.cluster.Change(to, from, change)
	return func() { undoOut(); undoBack() }
}

// others returns the nodes at the far end of a link fault: Fault.To if set, otherwise all current
// nodes that are not in Fault.Nodes.
func (r *run) others(ev *scenario.Event) []int {
	if len(ev.Fault.To) > 0 {
		return ev.To
	}
	var rest []int
	for i := range r.cluster.Len() {
		if !slices.Contains(ev.Nodes, i) {
			rest = append(rest, i)
		}
	}
	return rest
}

// record adds an event to r.faults, and returns its index.
func (r *run) record(ev *scenario.Event) int {
	rec := scenario.FaultRecord{Do: ev.Do, AtS: r.now().Seconds()}
	if ev.Until > 0 {
		rec.UntilS = (r.start.Sub(r.began) + ev.Until).Seconds()
	}
	rec.Nodes = r.names(ev.Nodes)
	switch {
	case ev.Do == "slow":
		rec.Detail = ev.Fault.Work.String() + " for each packet and call"
	case ev.Do == "slow-disk":
		rec.Detail = ev.Fault.Work.String() + " for each sync"
	case ev.Do == "clock":
		rec.Detail = "by " + (ev.Fault.Ahead - ev.Fault.Behind).String()
	case ev.Do == "rollout":
		rec.Detail = fmt.Sprintf("%q to %d %%", ev.Fault.Version, ev.Fault.Percent)
	case ev.Do == "link":
		rec.Detail = linkText(&ev.Fault.Link)
	case ev.Fault.OneWay:
		rec.Detail = "one way"
	}
	r.trace.note("fault", ev.Do, strings.Join(rec.Nodes, " "))
	r.mu.Lock()
	defer r.mu.Unlock()
	r.faults = append(r.faults, rec)
	return len(r.faults) - 1
}

func linkText(l *scenario.Link) string {
	var parts []string
	if !l.Latency.IsZero() {
		parts = append(parts, "latency "+l.Latency.String())
	}
	for _, p := range []struct {
		name  string
		value float64
	}{{"loss", l.Loss}, {"duplicates", l.Duplicate}, {"reordering", l.Reorder}} {
		if p.value > 0 {
			parts = append(parts, fmt.Sprintf("%s %v %%", p.name, 100*p.value))
		}
	}
	if l.Bandwidth > 0 {
		parts = append(parts, fmt.Sprintf("%d B/s", l.Bandwidth))
	}
	if l.NoUDP {
		parts = append(parts, "no UDP")
	}
	if l.NoTCP {
		parts = append(parts, "no TCP")
	}
	if l.NoDial {
		parts = append(parts, "no new connections")
	}
	return strings.Join(parts, ", ")
}

func (r *run) names(nodes []int) (names []string) {
	for _, i := range nodes {
		names = append(names, r.cluster.Member(i).Name)
	}
	return names
}
