package node

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/internal/mesh"
	"github.com/meshnode/meshnode/rpc"
)

// hedge is a second attempt beside a call that has waited long for an answer.
//
// Invariant: the call returns only when the second attempt has ended or was never made, because
// both use its request.
type hedge struct {
	first  *clientCall
	cancel context.CancelFunc // cancels the first attempt

	mu      sync.Mutex
	over    bool               // the first attempt has an answer
	nodes   []string           // where the first attempt of a call to any node went
	stop    context.CancelFunc // of the second attempt; nil before it runs
	ended   chan struct{}      // closed when the second attempt has ended
	reached bool               // once ended: the second attempt may have been executed
	second  *clientCall        // once ended: the attempt, if its answer counts
	err     error              // its answer
}

const (
	// firstHedge is the delay for HedgeP95 before there are enough calls to measure.
	firstHedge = 100 * time.Millisecond
	// leastHedge is the shortest delay for HedgeP95. Anything less is within the noise.
	leastHedge = time.Millisecond
)

// hedgeAfter returns how long the call waits for its first answer before it is sent a second time.
// 0 means that it is not.
func (cc *clientCall) hedgeAfter() time.Duration {
	after := cc.call.Spec.Policy().Hedge
	if after == 0 {
		after = cc.calling.cfg.Calls.Hedge
	}
	if after == rpc.NoHedge || after == 0 || cc.nested || cc.call.OneWay || !cc.call.Spec.Idempotent() || cc.call.Spec.Streams() {
		return 0
	}
	if cc.hedge != nil && cc.hedge.first == cc { // this is the first of the two attempts
		return 0
	}
	if after != rpc.HedgeP95 {
		return after
	}
	if p95 := cc.stats.p95.Value(cc.began); p95 > 0 {
		return max(p95, leastHedge)
	}
	return firstHedge
}

// withHedge carries the call, with a second attempt after a while. Both attempts share a copy of o
// on the heap, which most calls do not need.
func (cc *clientCall) withHedge(ctx context.Context, after time.Duration) error {
	shared := new(clientCall)
	*shared = *cc
	err := shared.hedged(ctx, after)
	*cc = *shared
	return err
}

func (cc *clientCall) hedged(ctx context.Context, after time.Duration) error {
	if err := cc.encode(); err != nil {
		return err
	}
	bounded, cancel := context.WithCancel(ctx)
	defer cancel()
	cc.victims = new(victims) // shared by both attempts
	h := &hedge{first: cc, cancel: cancel, ended: make(chan struct{})}
	cc.hedge = h
	timer := time.AfterFunc(after, func() { h.run(ctx) })
	returned := false
	defer func() { // the second attempt must not outlive the call, even after a panic
		if !returned && !timer.Stop() {
			h.finish()
			<-h.ended
		}
	}()
	repeats := cc.route.repeats
	err := cc.carry(bounded)
	if returned = true; timer.Stop() {
		return err
	}
	crowdedOut := cc.route.repeats > repeats && isTurnedAway(err) // perhaps by the second attempt
	if err == nil || err == error(cc.answer) && !crowdedOut {
		h.finish()
	}
	<-h.ended
	cc.reached = cc.reached || h.reached
	cc.call.Effect = cc.call.Effect.Kind() // the other attempt may have been executed
	if h.second == nil || err == nil {
		return err
	}
	cc.calling.stats.add(HedgesWon)
	cc.call.Reply, cc.call.Effect = h.second.call.Reply, h.second.call.Effect.Kind()
	dispatch.SetPeer(cc.call, h.second.call.Peer)
	cc.answer, cc.refused = h.second.answer, h.second.refused
	return h.err
}

// isTurnedAway reports whether err is an answer that another attempt may improve on.
func isTurnedAway(err error) bool {
	return errors.Is(err, rpc.Unavailable) || errors.Is(err, rpc.ResourceExhausted)
}

// note records where the first attempt goes, for tried.
func (h *hedge) note(node string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.nodes = append(h.nodes, node)
}

func (h *hedge) tried() []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.nodes)
}

// finish ends the second attempt, because the first has an answer.
func (h *hedge) finish() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.over = true
	if h.stop != nil {
		h.stop()
	}
}

// run makes the second attempt.
func (h *hedge) run(ctx context.Context) {
	defer close(h.ended)
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	h.mu.Lock()
	h.stop = stop
	over := h.over
	h.mu.Unlock()
	if over {
		return
	}
	second := h.first.hedgeCall()
	err := second.elsewhere(ctx)
	h.reached = second.reached
	if err != nil && (err != error(second.answer) || isTurnedAway(err)) {
		return // the first may still do better
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.over {
		return
	}
	h.second, h.err = second, err
	h.cancel()
}

// hedgeCall returns a copy of the call for an attempt beside the first. It shares the encoded
// request.
func (cc *clientCall) hedgeCall() *clientCall {
	call := &rpc.Call{
		Spec: cc.call.Spec, Dest: cc.call.Dest, Metadata: cc.call.Metadata, Req: cc.call.Req,
		OwnerOnly: cc.call.OwnerOnly, Crashes: cc.call.Crashes, For: cc.call.For, Attempts: cc.call.Attempts,
	}
	return &clientCall{
		calling: cc.calling, call: call, stats: cc.stats, priority: cc.priority, due: cc.due, nested: true,
		request: request{body: cc.body, encoded: true}, route: route{repeats: 1, past: 1, redialed: true}, sent: 1,
		hedge: cc.hedge, isHedge: true, victims: cc.victims,
	}
}

// elsewhere makes the second attempt at other nodes than the first.
func (cc *clientCall) elsewhere(ctx context.Context) error {
	switch cc.call.Dest.Kind {
	case rpc.ToAny:
		if !cc.paid() {
			return errNowhere
		}
		return cc.toAny(ctx)
	case rpc.ToKey:
		return cc.atNextOwner(ctx)
	}
	return errNowhere
}

// paid reports whether the budget allows the second attempt, and counts it.
func (cc *clientCall) paid() bool {
	if !cc.calling.budget.Withdraw(cc.calling.since()) {
		cc.calling.stats.add(BudgetExhausted)
		return false
	}
	cc.calling.stats.add(Hedges)
	return true
}

// atNextOwner makes the second attempt at a keyed call. An owner that answers a probe is only slow.
// Then the next owner is asked if calls of the method may spill. Otherwise nobody is, because the
// call would come back to the first owner.
func (cc *clientCall) atNextOwner(ctx context.Context) error {
	v := cc.calling.routing.view.Load()
	if !v.ready || !cc.mayFailOver(v) {
		return errNowhere
	}
	table := v.of(cc.call.Spec.Internal.ServiceID).table
	partition := table.Partition(cc.call.Dest.Key)
	owner := v.peers[table.Owner(partition)]
	if owner == nil { // this node itself, or a member that is gone
		return errNowhere
	}
	bounded, cancel := context.WithDeadline(ctx, cc.due)
	defer cancel()
	alive, err := cc.calling.routing.signOfLife(bounded, owner)
	if err != nil || alive && cc.spillFactor() == 0 || !cc.paid() {
		return errNowhere
	}
	if alive {
		return cc.spillTo(ctx, v, partition, 1)
	}
	for {
		cc.lost, cc.served = notLost, mesh.ServedByOwner
		o, _, err := cc.pastOwner(ctx, v, partition)
		if o == done || o == missing {
			return err
		}
		e := event{outcome: unsent, lost: cc.lost, owners: table.Len()}
		if do, _ := cc.route.next(e); do != sendAgain || cc.lost == notLost {
			return errNowhere
		}
	}
}

// errNowhere means that there is no other node for a second attempt.
var errNowhere = errors.New("node: no other node to ask")
