package promises

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/rpc"
)

const (
	maxGap  = 600 * time.Millisecond // between two calls of one caller
	ownKeys = 16                     // of each process, in each service with one writer
	// maxFollowGap is how long a followed stream may miss all values.
	maxFollowGap = 5 * time.Second
)

// caller makes the calls of one process to one service, one after another.
type caller struct {
	*process
	ctx   context.Context
	rnd   *rand.Rand
	value int  // the latest
	known bool // the service has answered this process
}

// run returns when the process or the workload ends.
func (p *process) run() {
	select {
	case <-p.started:
	case <-p.node.Stopping():
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go p.watchMembers(ctx)
	loops := []func(*caller){
		(*caller).writeRegisters, (*caller).useCache, (*caller).raiseCounters, (*caller).followFeed, (*caller).pingPeers,
		(*caller).writeQuorums, (*caller).makeSlowCalls, (*caller).useColdKeys, (*caller).sendBatches,
	}
	for i, loop := range append(append(loops, p.poolLoops()...), (*caller).appendToLogs) {
		go loop(&caller{process: p, ctx: ctx, rnd: rand.New(rand.NewPCG(p.cfg.Scenario.Seed, uint64(p.id<<16|i)))})
	}
	select {
	case <-p.ended:
	case <-p.node.Stopping():
	}
}

// next waits until the node should make another call. It returns false at the end.
func (c *caller) next() bool {
	for pause.Sleep(c.ctx, time.Duration(c.rnd.Int64N(int64(maxGap)))) {
		if ready, _ := c.node.Ready(); ready && !c.cfg.Cluster.Member(c.index).Paused() {
			c.value++
			return true
		}
	}
	return false
}

func (c *caller) ownKey() string { return fmt.Sprintf("key-%d-%d", c.id, c.rnd.IntN(ownKeys)) }

// hasEnded reports whether the result of a call means nothing, because its caller is gone.
func (c *caller) hasEnded() bool {
	return c.ctx.Err() != nil || !c.isAlive()
}

// call makes a keyed call with the default timeout, and checks its error.
func (c *caller) call(method rpc.Method[write, int], req write) (reply int, ok bool) {
	began := time.Now()
	var result rpc.Result[int]
	if twin := c.twins[method.Name()]; twin != nil && c.rnd.IntN(3) == 0 {
		items, i := amongFillers(c.rnd, req, 7)
		result = twin.Call(c.ctx, c.node, items)[i]
	} else {
		result.Reply, result.Err = method.Call(c.ctx, c.node, &req, rpc.Key(req.Key))
	}
	reply, err := valueOf(result)
	if c.hasEnded() {
		return 0, false
	}
	c.cfg.Done(time.Since(began), err)
	if c.conditions.promiseService(c.index, method.Spec().Service(), began) {
		c.cfg.Check(invAvailable, err == nil, "%s called %s for %s: %v", c.node.Name(), method.Name(), req.Key, err)
	}
	if c.known {
		c.cfg.Check(invCodes, !errors.Is(err, rpc.Unimplemented), "%s called %s: %v", c.node.Name(), method.Name(), err)
	}
	c.known = c.known || err == nil
	return reply, err == nil
}

func valueOf(result rpc.Result[int]) (int, error) {
	if result.Err != nil {
		return 0, result.Err
	}
	return *result.Reply, nil
}

func (c *caller) writeRegisters() {
	for c.next() {
		set := write{Key: c.ownKey(), Value: c.value}
		if c.rnd.IntN(3) == 0 {
			set.Work = time.Duration(c.rnd.IntN(500)) * time.Millisecond
		}
		if by, ok := c.call(setRegister, set); ok {
			c.acknowledge(set, by)
		}
	}
}

// ack is a value that was acknowledged, and the start of its call.
type ack struct {
	value int
	began time.Time
}

func (c *caller) raiseCounters() {
	acks := map[string]ack{}
	for c.next() {
		key := c.ownKey()
		began := time.Now()
		previous, ok := c.call(raiseCounter, write{Key: key, Value: c.value})
		if !ok {
			continue
		}
		if last, wrote := acks[key]; wrote && c.conditions.promiseState(counterService, last.began) {
			c.cfg.Check(invHandoff, previous >= last.value, "%s was %d, and is %d after %v", key, last.value, previous, time.Since(last.began))
		}
		acks[key] = ack{c.value, began}
	}
}

func (c *caller) followFeed() {
	key := c.ownKey()
	var received atomic.Int64
	follow := sync.OnceFunc(func() { go c.receiveFeed(key, &received) })
	var awaited ack // the stream must receive this value, or a later one
	for c.next() {
		if received.Load() >= int64(awaited.value) || !c.conditions.promiseService(c.index, feedService, awaited.began) {
			awaited = ack{c.value, time.Now()}
		}
		c.cfg.Check(invFollow, time.Since(awaited.began) <= maxFollowGap, "%s has received nothing of %s for %v", c.node.Name(), key, time.Since(awaited.began))
		if _, ok := c.call(publish, write{Key: key, Value: c.value}); ok {
			follow()
		} else {
			awaited = ack{}
		}
	}
}

// receiveFeed stores each value of a key, until the caller ends.
func (c *caller) receiveFeed(key string, latest *atomic.Int64) {
	for isExcused := true; isExcused && !c.hasEnded(); {
		isExcused = false
		for value, err := range subscribe.Follow(c.ctx, c.node, key, func(*int) *struct{} { return nil }) {
			if err == nil {
				latest.Store(int64(*value))
			} else if !c.hasEnded() {
				isExcused = rpc.AsError(err).RetryAfter == rpc.NeverRetry && c.conditions.mayEndFollow(feedService)
				c.cfg.Check(invFollow, isExcused, "%s stopped following %s: %v", c.node.Name(), key, err)
			}
		}
	}
}

func (c *caller) writeQuorums() {
	for c.next() {
		began := time.Now()
		_, err := putReplica.Gather(c.ctx, c.node, nil, rpc.Owners(c.ownKey(), 3), rpc.Quorum(2))
		isPromised, mayTimeOut := c.conditions.promiseQuorum(c.index, began)
		if isPromised && !c.hasEnded() {
			c.cfg.Check(invQuorum, err == nil || mayTimeOut && time.Since(began) >= time.Second, "%s: %v", c.node.Name(), err)
		}
	}
}

// makeSlowCalls makes calls that a graceful stop of this node must wait for.
func (c *caller) makeSlowCalls() {
	for c.next() {
		slow := &write{Work: 7 * time.Second}
		_, _ = putReplica.Call(context.Background(), c.node, slow, rpc.Key(c.ownKey()), rpc.Timeout(8*time.Second)) // The other callers check the results.
	}
}

func (c *caller) pingPeers() {
	for c.next() {
		peer := c.cfg.Cluster.Member(c.rnd.IntN(c.cfg.Cluster.Len()))
		_, listed := c.node.Members().Find(peer.Name)
		began := time.Now()
		_, err := adminrpc.Ping.Call(c.ctx, c.node, nil, rpc.Peer(peer.Name))
		if c.hasEnded() {
			return
		}
		if !listed {
			c.cfg.Check(invCodes, !errors.Is(err, rpc.NotFound), "%s called %s: %v", c.node.Name(), peer.Name, err)
		} else if c.conditions.calmBetween(began, c.index, peer.Index) && c.conditions.upSince(peer.Index, began) {
			c.cfg.Check(invAvailable, err == nil, "%s called %s: %v", c.node.Name(), peer.Name, err)
		}
	}
}

func (p *process) watchMembers(ctx context.Context) {
	for before := p.node.Members(); ctx.Err() == nil; {
		changed := p.node.Changed()
		p.views.set(changed)
		now := p.node.Members()
		for j := range p.cfg.Cluster.Len() {
			name := p.cfg.Cluster.Member(j).Name
			_, was := before.Find(name)
			if m, _ := now.Find(name); p.cfg.Control.HasProvedExit(p.node, name) {
				p.cfg.Check(invOmission, !p.conditions.isProcessOf(j, m.Boot) || p.conditions.mayFakeExit(), "%s has omitted %s, which is alive", p.node.Name(), name)
			}
			if _, is := now.Find(name); was && !is {
				p.cfg.Check(invEviction, !p.conditions.reachedThroughout(p.index, j), "%s dropped %s", p.node.Name(), name)
			}
		}
		self, _ := now.Find(p.node.Name())
		if !p.conditions.hadOwnLoss(p.index) {
			p.cfg.Check(invLoss, self.LossPercent == 0, "%s blames itself for a loss of %d%%", self.Name, self.LossPercent)
		}
		if p.conditions.stayedWithMajority(p.index) {
			p.cfg.Check(invDamping, !self.Reasons.Has(member.Flapping), "%s is held down", self.Name)
		}
		before = now
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
	p.views.set(nil)
}
