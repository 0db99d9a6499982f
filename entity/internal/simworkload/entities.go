// Package simworkload has the simulator's workloads with entities: one entity per key of the scenario, and the shop.
package simworkload

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
	"github.com/meshnode/meshnode/sim/runner"
)

// New returns the scenario's workload: one entity per key, or the shop.
func New(env *runner.Env) runner.Entities {
	if env.Scenario().Workload.Entities {
		return newEntities(env)
	}
	return newShopCluster(env)
}

// journal is the state of an entity: the IDs of the writes that were applied to it.
type journal struct{ Writes []uint64 }

// entities serves the workload with one entity per key, and checks that handoffs or the store keep
// their state.
//
// Invariant: a write in acked may be missing from its entity only if it is in discarded, or is in
// memory and was executed no later than lastCrash.
type entities struct {
	runner.NopEntities
	env         *runner.Env
	operator    operator
	durable     bool
	read, write entity.Method[journal, runner.Request, runner.Reply]
	dump        entity.Method[journal, struct{}, journal]

	mu         sync.Mutex
	acked      map[string][]uint64  // by key
	ackedAt    map[uint64]time.Time // by write
	discarded  map[uint64]bool      // writes that only the losing copy of a conflict or a recovery had
	wrongStore map[int]int          // by node: the number of active faults that give it another store
	lastCrash  time.Duration        // when a process last exited without handing off its state; 0: never
}

func newEntities(env *runner.Env) *entities {
	e := &entities{env: env, operator: operator{env}, acked: map[string][]uint64{}, discarded: map[uint64]bool{}, ackedAt: map[uint64]time.Time{}, wrongStore: map[int]int{}}
	opts := []entity.Option{entity.InMemory(), entity.Merge(e.merge)}
	if e.durable = env.Scenario().Workload.Durable; e.durable {
		opts = []entity.Option{entity.Expire(durableExpiry)}
	}
	kind := entity.New[journal](runner.DefaultService, opts...)
	e.read = entity.NewMethod[runner.Request, runner.Reply](kind, "Read", rpc.Idempotent())
	e.write = entity.NewMethod[runner.Request, runner.Reply](kind, "Write")
	e.dump = entity.NewMethod[struct{}, journal](kind, "Dump", rpc.Idempotent())
	env.ReplaceMethods(e.read.RPC(), e.write.RPC())
	return e
}

func (e *entities) Serve(i int, n *node.Node) {
	var host *entity.Host
	if e.durable {
		host = e.openStore(i, n)
	} else {
		host = entity.NewHost(n)
	}
	e.read.Handle(host, func(ctx *entity.Context, _ *journal, req *runner.Request) (*runner.Reply, error) {
		return e.env.Work(ctx, n, req)
	})
	e.write.Handle(host, func(ctx *entity.Context, j *journal, req *runner.Request) (*runner.Reply, error) {
		if !e.durable { // a durable handler may run again; the audit finds a write that was applied twice
			info, _ := rpc.InfoFrom(ctx)
			e.env.CheckOnce(n, info, req)
		}
		reply, err := e.env.Work(ctx, n, req)
		if err == nil {
			j.Writes = append(j.Writes, req.ID)
		}
		return reply, err
	})
	e.dump.Handle(host, func(_ *entity.Context, j *journal, _ *struct{}) (*journal, error) { return j, nil })
}

// merge keeps the newer copy and records the discarded writes. A conflict without a fault is itself
// a violation, because it would otherwise mask lost writes.
func (e *entities) merge(key string, newer, older *journal) *journal {
	e.env.Check(runner.WritesSurvive, e.env.FaultSince(0), "%s has a conflict, although nodes only joined and left", key)
	e.env.Check(runner.WritesSurvive, len(newer.Writes) > 0, "a copy of %s that was only read replaces one with %d writes", key, len(older.Writes))
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, id := range older.Writes {
		if !slices.Contains(newer.Writes, id) {
			e.discarded[id] = true
		}
	}
	return newer
}

// Prepare tries one write to every entity, so that they have state before the first fault.
func (e *entities) Prepare(context.Context) {
	if e.durable {
		e.operator.initStore()
	}
	for k := range uint64(e.env.Keys()) {
		req := &runner.Request{ID: 1<<32 + k, Key: runner.KeyName(k)} // above the IDs of the dispatcher
		if n := e.env.Caller(); n != nil && e.env.Send(n, e.write.RPC(), req) == nil {
			e.Acknowledged(req)
		}
	}
}

func (e *entities) Acknowledged(req *runner.Request) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.acked[req.Key] = append(e.acked[req.Key], req.ID)
	e.ackedAt[req.ID] = time.Now()
}

// Crashed records that a process has exited without handing off its state.
func (e *entities) Crashed() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.lastCrash = e.env.Now()
}

// Stopped checks that a Stop that started at began succeeded, unless a fault or crash was recent. A
// failed Stop counts as a crash. So does the Stop of a node that knows no other serving member,
// which drops its state by design.
func (e *entities) Stopped(n *node.Node, began time.Duration, err error) {
	if errors.Is(err, sim.ErrDown) {
		return
	}
	recent := max(began-e.env.ConvergeTimeout(), 0)
	e.mu.Lock()
	disturbed := e.lastCrash > recent
	e.mu.Unlock()
	if !disturbed && !e.env.FaultSince(recent) {
		e.env.Check(runner.StopsCleanly, err == nil, "%s failed to stop after the faults were over: %v", n.Name(), err)
	}
	if err != nil || n.TableOf(runner.DefaultService).Len() == 0 {
		e.Crashed()
	}
}

func (e *entities) AfterCalls(ctx context.Context) {
	e.audit(ctx)
	if e.durable {
		e.operator.compareReplicas(ctx)
	}
}

// audit checks all entities at the end of the run. It allows pending handoffs the convergence
// timeout to complete.
func (e *entities) audit(ctx context.Context) {
	n := e.env.Caller()
	if n == nil || ctx.Err() != nil {
		return
	}
	keys := e.env.Keys()
	deadline := time.Now().Add(e.env.ConvergeTimeout())
	for {
		lost, existing := e.lostWrites(n)
		copies := existing
		if !e.durable { // any node may cache a durable entity
			copies = e.copies()
		}
		if len(lost) == 0 && copies == existing || time.Now().After(deadline) {
			e.env.Check(runner.WritesSurvive, len(lost) == 0, "%d of %d entities: %s", len(lost), keys, cmp.Or(lost...))
			e.env.Check(runner.OneCopy, copies == existing, "the nodes hold %d copies of %d entities", copies, existing)
			return
		}
		if !pause.Sleep(ctx, e.env.ConvergeTimeout()/4) {
			return
		}
	}
}

// lostWrites reads every entity through n and describes those that are missing an acknowledged
// write that no crash or conflict explains. It returns early if a read fails. An entity whose
// writes were all lost does not exist, because reading it creates no state.
func (e *entities) lostWrites(n *node.Node) (lost []string, existing int) {
	existing = e.env.Keys()
	for k := range uint64(e.env.Keys()) {
		key := runner.KeyName(k)
		j, err := e.dump.Call(context.Background(), n, key, &struct{}{})
		if err != nil {
			return append(lost, fmt.Sprintf("%s does not answer: %v", key, err)), existing
		}
		if len(j.Writes) == 0 {
			existing--
		}
		distinct := slices.Compact(slices.Sorted(slices.Values(j.Writes)))
		e.env.Check(runner.AtMostOnce, len(distinct) == len(j.Writes), "%s has a write twice: %v", key, j.Writes)
		if missing := e.missing(key, j); len(missing) > 0 {
			lost = append(lost, fmt.Sprintf("%s has %d writes and lacks %d, the last %s", key, len(j.Writes), len(missing), missing[len(missing)-1]))
		}
	}
	return lost, existing
}

func (e *entities) missing(key string, j *journal) (writes []string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, id := range e.acked[key] {
		if node, at := e.env.ExecutionOf(id); !slices.Contains(j.Writes, id) && !e.discarded[id] && (e.durable || at > e.lastCrash) {
			writes = append(writes, fmt.Sprintf("acknowledged by %s at %v", cmp.Or(node, "the store"), e.env.Now()-time.Since(e.ackedAt[id])))
		}
	}
	return writes
}

// copies returns the number of entities in the memory of all nodes. It reads the metric, because
// Kind.Keys omits entities that a node holds but does not own.
func (e *entities) copies() (sum int) {
	for i := range e.env.Cluster().Len() {
		var text strings.Builder
		if n := e.env.Cluster().Node(i); n != nil && n.WriteMetrics(&text) == nil {
			_, rest, _ := strings.Cut(text.String(), "\nmeshnode_entities{kind=\""+runner.DefaultService+"\"} ")
			value, _, _ := strings.Cut(rest, "\n")
			count, _ := strconv.ParseFloat(value, 64) // 0 without the metric, which fails the check
			sum += int(count)
		}
	}
	return sum
}
