package entity_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// Each node's pool has a capacity of 40 calls per second.
const (
	poolServers  = 4
	poolWork     = 100 * time.Millisecond
	poolCapacity = 40
)

// pooled adds methods whose work goes through their node's pool.
type pooled struct {
	*harness
	work     entity.Method[Account, struct{}, struct{}]
	look     entity.Query[Account, struct{}, struct{}]
	consult  entity.Method[Account, string, struct{}]  // runs look on the key in its request
	exchange entity.Method[Account, partner, struct{}] // a transaction that runs work on its partner
}

type partner struct{ Key string }

func withPools(h *harness) *pooled {
	auto := rpc.Concurrency(rpc.Auto)
	p := &pooled{
		harness: h,
		work:    entity.NewMethod[struct{}, struct{}](h.kind, "Work", auto),
		look:    entity.NewQuery[struct{}, struct{}](h.kind, "Look", auto),
		consult: entity.NewMethod[string, struct{}](h.kind, "Consult", auto),
	}
	h.extra = func(n *node.Node) {
		dependency := newPool(poolServers)
		p.work.Handle(h.host, func(ctx *entity.Context, a *Account, _ *struct{}) (*struct{}, error) {
			a.Balance++
			return nil, dependency.use(ctx, poolWork)
		})
		p.look.Handle(h.host, func(ctx *entity.Context, _ *Account, _ *struct{}) (*struct{}, error) {
			return nil, dependency.use(ctx, poolWork)
		})
		p.consult.Handle(h.host, func(ctx *entity.Context, _ *Account, key *string) (*struct{}, error) {
			return p.look.Call(ctx, n, *key, new(struct{}))
		})
		if h.store == nil {
			return
		}
		p.exchange = entity.NewMethod[partner, struct{}](h.kind, "Exchange", entity.Participants(h.kind, "Key"), auto)
		p.exchange.Handle(h.host, func(ctx *entity.Context, _ *Account, with *partner) (*struct{}, error) {
			return p.work.Call(ctx, nil, with.Key, new(struct{}))
		})
	}
	return p
}

// tally counts the outcomes of calls.
type tally struct{ succeeded, shed, failed atomic.Int64 }

func (c *tally) String() string {
	return fmt.Sprintf("%d succeeded, %d were shed, %d failed otherwise", c.succeeded.Load(), c.shed.Load(), c.failed.Load())
}

func (c *tally) add(err error) {
	switch {
	case err == nil:
		c.succeeded.Add(1)
	case rpc.NotExecuted(err) && rpc.AsError(err).RetryAfter > 0:
		c.shed.Add(1)
	default:
		c.failed.Add(1)
	}
}

// arrivals makes calls to distinct keys, without waiting for their replies.
type arrivals struct {
	call  func(key string) error
	keys  int
	calls sync.WaitGroup
}

func (a *arrivals) offer(perSecond float64, d time.Duration) *tally {
	outcomes := new(tally)
	for range int(perSecond * d.Seconds()) {
		a.keys++
		key := fmt.Sprint(a.keys)
		a.calls.Go(func() { outcomes.add(a.call(key)) })
		time.Sleep(time.Duration(float64(time.Second) / perSecond))
	}
	return outcomes
}

func TestSpikeKeepsItsGoodputAndEnds(t *testing.T) {
	t.Parallel()
	for name, call := range map[string]func(ctx context.Context, p *pooled, key string) (*struct{}, error){
		"method": func(ctx context.Context, p *pooled, key string) (*struct{}, error) {
			return p.work.Call(ctx, p.nodes[0], key, new(struct{}))
		},
		"query": func(ctx context.Context, p *pooled, key string) (*struct{}, error) {
			return p.look.Call(ctx, p.nodes[0], key, new(struct{}))
		},
		"nested query": func(ctx context.Context, p *pooled, key string) (*struct{}, error) {
			return p.consult.Call(ctx, p.nodes[0], key, new("other "+key))
		},
		"transaction": func(ctx context.Context, p *pooled, key string) (*struct{}, error) {
			return p.exchange.Call(ctx, p.nodes[0], key, &partner{"other " + key})
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			testcluster.Run(t, func(t *testing.T) {
				p := withPools(newDurableHarness(t))
				p.start("a")
				p.start("b")
				p.Agree()
				a := &arrivals{call: func(key string) error {
					_, err := call(t.Context(), p, key)
					return err
				}}

				const capacity, spike = 2 * poolCapacity, 10 * time.Second
				before := a.offer(0.7*capacity, 3*time.Second)
				during := a.offer(4*capacity, spike)
				settle := 5 * time.Second
				if name == "nested query" {
					// Both nodes use both pools, so the one with fewer slots must wait for the other's queue to drain.
					settle = 12 * time.Second
				}
				a.offer(0.7*capacity, settle)
				after := a.offer(0.7*capacity, 3*time.Second)
				a.calls.Wait()

				if before.shed.Load()+before.failed.Load()+after.shed.Load()+after.failed.Load() > 0 {
					t.Errorf("before the spike, %v; after it, %v", before, after)
				}
				goodput := float64(during.succeeded.Load()) / spike.Seconds()
				if goodput < 0.85*capacity || during.failed.Load() > during.shed.Load()/10 {
					t.Errorf("the goodput is %.0f calls/s of %d: %v", goodput, capacity, during)
				}
			})
		})
	}
}

func TestNestedQueryPassesWaitingCalls(t *testing.T) {
	t.Parallel()
	testcluster.Run(t, func(t *testing.T) {
		p := withPools(newDurableHarness(t))
		n := p.start("a")
		a := &arrivals{call: func(key string) error {
			_, err := p.look.Call(t.Context(), n, key, new(struct{}))
			return err
		}}
		defer a.calls.Wait()
		a.offer(3*poolCapacity, 8*time.Second)

		began := time.Now()
		_, err := p.consult.Call(t.Context(), n, "k", new("other"))
		if took := time.Since(began); err != nil || took > time.Second {
			t.Errorf("got %v after %v", err, took)
		}
	})
}

func TestWaitingCallsFollowTheirKeys(t *testing.T) {
	t.Parallel()
	forBothKinds(t, func(t *testing.T, h *harness) {
		p := withPools(h)
		n := p.start("a")
		var applied sync.Map
		a := &arrivals{call: func(key string) error {
			_, err := p.work.Call(t.Context(), n, key, new(struct{}))
			if err == nil || rpc.NotExecuted(err) {
				applied.Store(key, err == nil)
			}
			return err
		}}
		a.offer(3*poolCapacity, 5*time.Second)
		p.start("b")
		a.offer(3*poolCapacity, 2*time.Second)
		a.calls.Wait()

		for key, once := range applied.Range {
			balance, err := p.balance.Call(t.Context(), n, key.(string), new(struct{}))
			if err != nil || (*balance == 1) != once.(bool) || *balance > 1 {
				t.Fatalf("key %v has %v (%v), but its call reported success: %v", key, balance, err, once)
			}
		}
	})
}

func TestConcurrencyCapsMessagesAndCostsNoAttempts(t *testing.T) {
	t.Parallel()
	testcluster.Run(t, func(t *testing.T) {
		const messages, limit, work = 30, 3, 20 * time.Second
		h := newDurableHarness(t, entity.Concurrency(limit))
		var running, runs, done atomic.Int64
		h.actions["slow"] = func(ctx *entity.Context, _ *node.Node, _ *Account) (string, error) {
			runs.Add(1)
			defer running.Add(-1)
			if running.Add(1) > limit {
				t.Errorf("more than %d handlers are running", limit)
			}
			if deadline, _ := ctx.Deadline(); time.Until(deadline) < 29*time.Second || time.Until(deadline) > 30*time.Second {
				t.Errorf("the handler has %v of its 30s", time.Until(deadline))
			}
			time.Sleep(work)
			done.Add(1)
			return "", nil
		}
		n := h.start("a")
		for i := range messages {
			if _, err := h.do.Send(t.Context(), n, fmt.Sprint(i), new("slow")); err != nil {
				t.Fatal(err)
			}
		}
		testkit.Eventually(t, time.Second, "all slots are in use", func() bool { return running.Load() == limit })
		h.deposit(n, "a call needs no such slot", 1)
		testkit.Eventually(t, messages/limit*work*5/4, "all are done", func() bool { return done.Load() == messages })
		if runs.Load() != messages {
			t.Errorf("%d runs for %d messages", runs.Load(), messages)
		}
	})
}
