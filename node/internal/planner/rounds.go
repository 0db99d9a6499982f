package planner

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/internal/traffic/placement"
	"github.com/meshnode/meshnode/internal/traffic/rebalance"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/node/internal/stats"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/wire"
)

// Measure returns a member's load by service since the previous call, unless that was at the wrong time, and
// starts the next window. So members measure only while somebody asks.
var Measure = rpc.NewMethod[MeasureRequest, map[string]rebalance.Report]("mesh.MeasureLoad", rpc.MethodTimeout(callTimeout), rpc.Requires(rpc.RoleAdmin))

type MeasureRequest struct {
	Preview bool `json:"preview,omitempty"` // previews have their own windows
}

// plannerKey is the reserved key whose owner plans.
const plannerKey = "mesh/planner"

// canPlan reports whether a member owns keys, and has balancing on.
func (p *Planner) canPlan(m member.Info) bool {
	return m.Placement.Rebalance && p.Router.View().Table.Has(m.Name)
}

// services is what the planner keeps between two rounds, by name. It is immutable once stored.
type services map[string]service

type service struct {
	history rebalance.History
	hot     []placement.Override
}

func (p *Planner) lastRound() services {
	if last := p.last.Load(); last != nil {
		return *last
	}
	return nil
}

func (p *Planner) serveMeasure(_ context.Context, req *MeasureRequest) (*map[string]rebalance.Report, error) {
	v := p.Router.View()
	now := p.Router.Now()
	reports := map[string]rebalance.Report{}
	slot := 0
	window := rebalance.Interval
	if req.Preview {
		slot = 1
		window = adminrpc.PreviewWindow
	}
	for _, name := range p.appServices() {
		id := wire.ServiceID(name)
		meter := p.Stats.HotKeys.Of(name).SwapMeter(slot, rebalance.NewMeter(now, window))
		if table := v.Announced(id); meter != nil && meter.Covers(now) && table.Has(p.Name) {
			reports[name] = meter.Report(table, p.Name, v.Records.Get(placement.KindPlan, id).Plan, p.StateSizes(id, table.Owned(p.Name)))
		}
	}
	return &reports, nil
}

// collect ends the members' windows, which began in the view since. It returns an input for each service whose
// table is still the same, and whether there were others.
func (p *Planner) collect(ctx context.Context, req *MeasureRequest, since *routing.View) (inputs map[string]rebalance.Input, stale bool) {
	results, _ := Measure.Gather(ctx, p.Caller, req) // none on an error
	if !req.Preview {
		p.job.Report(ctx, checkMostAnswer(results))
	}
	inputs = map[string]rebalance.Input{}
	for _, result := range results {
		if result.Err != nil {
			continue
		}
		for name, report := range *result.Reply {
			id := wire.ServiceID(name)
			table := since.Announced(id)
			if report.Table != table.Fingerprint() || report.Table != p.Router.TableOf(id).Fingerprint() {
				stale = true
				continue
			}
			if name == routing.MeshName || !table.Has(result.Peer) || !report.Plausible(table, result.Peer) {
				p.Stats.Add(stats.PlacementErrors)
				p.Log.Warn().Str("member", result.Peer).Msg("ignoring an implausible load report")
				continue
			}
			if _, ok := inputs[name]; !ok {
				in := rebalance.Input{Table: table, Plan: since.Records.Get(placement.KindPlan, id).Plan, Reports: map[string]rebalance.Report{}, History: p.lastRound()[name].history}
				in.Canaries, in.Percent = since.Canaries(id)
				inputs[name] = in
			}
			inputs[name].Reports[result.Peer] = report
		}
	}
	return inputs, stale
}

// checkMostAnswer fails if this node knows too little to plan, where another may know more.
func checkMostAnswer(results []rpc.Result[map[string]rebalance.Report]) error {
	silent := 0
	for _, r := range results {
		if r.Err != nil {
			silent++
		}
	}
	if 2*silent > len(results) {
		return fmt.Errorf("%d of %d members have sent no load report", silent, len(results))
	}
	return nil
}

// Balance runs a round at each interval at which this node is the planner, until ctx is done.
func (p *Planner) Balance(ctx context.Context) {
	since := p.Router.View()
	for next := time.Now().Add(rebalance.Interval / 5); pause.Sleep(ctx, time.Until(next)); since = p.Router.View() {
		next = time.Now().Add(rebalance.Interval)
		if !p.mayPlan() {
			p.last.Store(nil)
			continue
		}
		inputs, _ := p.collect(ctx, &MeasureRequest{}, since)
		if p.mayPlan() && time.Now().Before(next) { // the process may have been frozen
			_ = p.publish(ctx, p.decide(inputs, since)) // it logs the error
		}
	}
}

func (p *Planner) mayPlan() bool {
	v := p.Router.View()
	return v.Ready && !v.Records.Paused() && p.job.Assigned()
}

// decide returns the plans that succeed those in the view since.
func (p *Planner) decide(inputs map[string]rebalance.Input, since *routing.View) (plans []placement.Record) {
	next := services{}
	maps.Copy(next, p.lastRound())
	for _, name := range slices.Sorted(maps.Keys(inputs)) {
		d, history := rebalance.Next(inputs[name])
		for _, hot := range d.Hot {
			if slices.ContainsFunc(next[name].hot, func(o placement.Override) bool { return o.Partition == hot.Partition }) {
				continue
			}
			p.Log.Warn().Str("service", name).Uint32("partition", hot.Partition).Str("member", hot.Member).
				Msg("a key alone exceeds a node's share of the load, so more nodes will not help; 'meshnode top' names it")
		}
		next[name] = service{history, d.Hot}
		if d.Changed {
			counter := since.Records.Get(placement.KindPlan, wire.ServiceID(name)).Counter + 1
			plans = append(plans, placement.Record{Kind: placement.KindPlan, Service: name, Counter: counter, Author: p.Name, Plan: d.Plan})
			p.Stats.AddN(stats.RebalancedPartitions, uint64(d.Moved))
			p.Log.Info().Str("service", name).Int("moved", d.Moved).Int("overrides", len(d.Plan.Overrides)).Msg("rebalancing")
		}
	}
	p.last.Store(&next)
	return plans
}

func (p *Planner) preview(ctx context.Context, _ *struct{}) (*map[string]rebalance.Decision, error) {
	if !p.previewing.CompareAndSwap(false, true) {
		return nil, rpc.Errorf(rpc.Unavailable, "another preview is measuring the load; try again in %v", adminrpc.PreviewWindow)
	}
	defer p.previewing.Store(false)
	req := &MeasureRequest{Preview: true}
	decisions := map[string]rebalance.Decision{}
	for range 2 { // the planner changes a table at most once in that time
		since := p.Router.View()
		end := time.Now().Add(adminrpc.PreviewWindow)
		p.collect(ctx, req, since) // starts the members' windows
		if !pause.Sleep(ctx, time.Until(end)) {
			return nil, ctx.Err()
		}
		inputs, stale := p.collect(ctx, req, since)
		for name, in := range inputs {
			decisions[name], _ = rebalance.Next(in)
		}
		if !stale {
			return &decisions, nil
		}
	}
	return nil, rpc.Errorf(rpc.Unavailable, "the members' tables differed or changed during the measurement; try again")
}
