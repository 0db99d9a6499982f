package promises

import (
	"context"
	"encoding/json"
	"io"
	"sync"
	"time"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim/internal/options"
	"github.com/meshnode/meshnode/transport/wire"
)

const (
	registerService = "register" // values with one writer each, which stay where they were written
	cacheService    = "cache"    // a cache over a database, which compares epochs
	counterService  = "counter"  // values that are handed off with their keys
	feedService     = "feed"     // passes values to the streams that follow their key
	replicaService  = "replica"  // answers quorums, slow calls and long batches
	jobsService     = "jobs"     // a shard group; see jobs.go
)

// RolloutServices returns the services that a rollout covers. The pool is not among them, because its load assumes even shares.
func RolloutServices() []string {
	return []string{registerService, cacheService, counterService, feedService, replicaService, jobsService}
}

type write = options.Write

var (
	setRegister  = rpc.NewMethod[write, int](registerService+".Set", rpc.Idempotent()) // returns process.id
	putCache     = rpc.NewMethod[write, int](cacheService+".Put", rpc.Idempotent())
	getCache     = rpc.NewMethod[write, int](cacheService+".Get", rpc.Idempotent())
	raiseCounter = rpc.NewMethod[write, int](counterService+".Raise", rpc.Idempotent()) // returns the previous value
	publish      = rpc.NewMethod[write, int](feedService+".Publish", rpc.Idempotent())
	putReplica   = rpc.NewMethod[write, int](replicaService+".Put", rpc.Idempotent())
	subscribe    = rpc.NewStream[struct{}, int](feedService + ".Subscribe")
)

func (p *process) serve() {
	for _, service := range []struct {
		name  string
		serve func()
	}{
		{registerService, func() { p.handle(setRegister, p.setRegister) }},
		{cacheService, p.serveCache},
		{counterService, func() { p.serveCounters(raiseCounter) }},
		{feedService, p.serveFeed},
		{replicaService, func() { putReplica.Handle(p.node, p.serveReplica) }},
		{replicaService, p.serveAppends},
		{jobsService, p.serveJobs},
		{options.PoolService, p.servePool},
	} {
		if p.conditions.serves(p.index, service.name) {
			service.serve()
		}
	}
	if p.hasBatches() && p.conditions.serves(p.index, options.PoolService) {
		p.serveBatches()
	}
}

// serveReplica ends its work early if its node leaves, as a long poll does.
func (p *process) serveReplica(ctx context.Context, req *write) (*int, error) {
	select {
	case <-time.After(req.Work):
	case <-p.node.Stopping():
	case <-ctx.Done():
	}
	return &req.Value, nil
}

// intercept must be the first server interceptor, because the simulator's own stalls a handler that has started.
func (p *process) intercept(ctx context.Context, info *rpc.Info, req any, next rpc.ServerHandler) (any, error) {
	switch req := req.(type) {
	case *write:
		if _, hasTwin := p.twins[info.Method]; hasTwin && info.Keyed {
			p.checkOwner(info, req.Key, true)
		}
		p.checkOrder(info, req)
	case []rpc.Item[write]:
		for _, item := range req {
			p.checkOwner(info, item.Req.Key, item.Key == req[0].Key)
			p.checkOrder(info, item.Req)
		}
	}
	return next(ctx, req)
}

func (p *process) checkOrder(info *rpc.Info, set *write) {
	if service := wire.ServiceOf(info.Method); service == registerService || service == options.PoolService {
		p.cfg.Check(invOrder, p.answeredBy(set) == 0, "attempt %d of %s for %s and %d started after its call had succeeded", info.Attempt, info.Method, set.Key, set.Value)
	}
}

func (w *Workload) acknowledge(set write, process int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.acked[set] = process
}

func (w *Workload) answeredBy(set *write) (process int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.acked[*set]
}

func (p *process) setRegister(ctx context.Context, set *write) (*int, error) {
	info, _ := rpc.InfoFrom(ctx)
	p.checkTakeover(info)
	if info.Attempt == 0 { // so that a retry could overtake it
		time.Sleep(set.Work)
	}
	p.cfg.Check(invOrder, p.answeredBy(set) != p.id, "%s set %s to %d after it had acknowledged a retry of that", p.node.Name(), set.Key, set.Value)
	return &p.id, nil
}

// checkTakeover checks a call that is about to run, if this node serves it as a fallback owner. It then returns the owner's name.
func (p *process) checkTakeover(info *rpc.Info) (bypassed string) {
	owner := p.node.TableOf(wire.ServiceOf(info.Method)).Owner(info.Partition)
	if !info.Failover || owner == "" || owner == p.node.Name() {
		return ""
	}
	isLone := p.conditions.reachesOnlyByUDP(p.index, p.conditions.indexOf(owner))
	p.cfg.Check(invTakeover, !isLone, "%s has taken over %s from %s, which answers its pings", p.node.Name(), info.Key(), owner)
	return owner
}

// serveCounters serves a method that raises a key's value, in a service with a handoff. It returns what the method does.
func (p *process) serveCounters(method rpc.Method[write, int]) func(partition uint32, key string, value int) (previous int) {
	var mu sync.Mutex
	partitions := map[uint32]map[string]int{}
	raise := func(partition uint32, key string, value int) (previous int) {
		mu.Lock()
		defer mu.Unlock()
		if partitions[partition] == nil {
			partitions[partition] = map[string]int{}
		}
		previous = partitions[partition][key]
		partitions[partition][key] = max(previous, value)
		return previous
	}
	p.handle(method, func(ctx context.Context, req *write) (*int, error) {
		info, _ := rpc.InfoFrom(ctx)
		return new(raise(info.Partition, req.Key, req.Value)), nil
	})
	h := p.options.Handoff
	h.Takeovers = false // They would lose writes, by design.
	h.Export = func(partition uint32, w io.Writer) error {
		mu.Lock()
		defer mu.Unlock()
		return json.NewEncoder(w).Encode(partitions[partition])
	}
	h.Import = func(a *node.Arrival) (err error) {
		var values map[string]int
		if a.State != nil {
			err = json.NewDecoder(a.State).Decode(&values)
		}
		for key, value := range values {
			raise(a.Partition, key, value)
		}
		return err
	}
	h.Drop = func(partition uint32) {
		mu.Lock()
		defer mu.Unlock()
		delete(partitions, partition)
	}
	return must(raise, p.node.OnHandoff(method.Spec().Service(), h))
}

func (p *process) serveFeed() {
	var mu sync.Mutex
	subscribers := map[chan int]string{} // their keys
	publish.Handle(p.node, func(_ context.Context, req *write) (*int, error) {
		mu.Lock()
		defer mu.Unlock()
		for values, key := range subscribers {
			if key == req.Key && len(values) < cap(values) {
				values <- req.Value
			}
		}
		return &req.Value, nil
	})
	subscribe.Handle(p.node, func(ctx context.Context, s *rpc.ServerStream[struct{}, int]) error {
		info, _ := rpc.InfoFrom(ctx)
		values := make(chan int, 16)
		mu.Lock()
		subscribers[values] = info.Key()
		mu.Unlock()
		defer func() {
			mu.Lock()
			defer mu.Unlock()
			delete(subscribers, values)
		}()
		for {
			select {
			case value := <-values:
				if err := s.Send(&value); err != nil {
					return err
				}
			case <-ctx.Done():
				return ctx.Err()
			}
		}
	})
}
