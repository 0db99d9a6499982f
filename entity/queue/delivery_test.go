package queue_test

import (
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/internal/checks/faultstore"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

func TestRetriesKeepOrder(t *testing.T) {
	run(t, func(_ context.Context, c *cluster, _ *node.Node, req string) error {
		switch {
		case req == "m0" && len(c.received(req)) < 3:
			return rpc.Errorf(rpc.Internal, "not yet")
		case req == "m1":
			return &rpc.Error{Code: rpc.NotFound, Message: "never", Detail: []byte("detail")}
		case req == "failing":
			return rpc.Errorf(rpc.Internal, "always")
		case req == "unavailable":
			return rpc.Errorf(rpc.Unavailable, "always")
		}
		return nil
	}, func(t *testing.T, c *cluster) {
		via := c.start("a", "b", "c")
		for _, id := range numbered("m", 4) {
			c.send(via, "k", id)
		}
		c.must(c.await(via, "m3", time.Second))
		if got := c.received(""); !slices.Equal(got, []string{"m0", "m0", "m0", "m1", "m2", "m3"}) {
			t.Errorf("received %q", got)
		}
		if err := rpc.AsError(c.await(via, "m1", time.Second)); err.Error() != "NotFound: never" || string(err.Detail) != "detail" {
			t.Errorf("the dead letter has %+v", err)
		}

		for _, id := range []string{"failing", "unavailable", "last"} {
			c.send(via, "k", id)
		}
		if c.wantCode(c.await(via, "failing", 5*time.Minute), rpc.Internal); len(c.received("failing")) != 12 {
			t.Errorf("%d attempts, want 12", len(c.received("failing")))
		}
		time.Sleep(time.Second)
		c.must(c.memory.Advance(t.Context(), time.Now().Add(24*time.Hour-time.Minute)))
		if time.Sleep(30 * time.Second); len(c.received("last")) > 0 {
			t.Error("the delivery to an unavailable handler gave up before 24 hours")
		}
		c.wantCode(c.await(via, "unavailable", time.Minute), rpc.Unavailable)
		c.must(c.await(via, "last", 2*time.Second))
	})
}

func TestDelayedCallsArePunctual(t *testing.T) {
	run(t, func(_ context.Context, _ *cluster, _ *node.Node, req string) error {
		due, _ := time.Parse(time.RFC3339Nano, req)
		if late := time.Since(due); late < 0 || late > 30*time.Millisecond {
			return rpc.Errorf(rpc.InvalidArgument, "late by %v", late)
		}
		return nil
	}, func(t *testing.T, c *cluster) {
		via := c.start("a", "b")
		var ids []string
		for i := range 50 {
			due := time.Now().Add(time.Duration(1+i*37%50*73) * time.Millisecond)
			ids = append(ids, due.Format(time.RFC3339Nano))
			c.send(via, "k", ids[i], rpc.After(time.Until(due)))
		}
		for _, id := range ids {
			c.must(c.await(via, id, time.Minute))
		}
	})
}

func TestLongCallIsDeliveredOnce(t *testing.T) {
	run(t, func(ctx context.Context, _ *cluster, _ *node.Node, _ string) error {
		return sleep(ctx, 20*time.Second)
	}, func(t *testing.T, c *cluster) {
		via := c.start("a", "b")
		c.send(via, "k", "long")
		if c.must(c.await(via, "long", 22*time.Second)); len(c.received("")) != 1 {
			t.Errorf("received %q", c.received(""))
		}
	})
}

// The node that accepted the calls leaves while some run, some are blocked and some are not due.
func TestGracefulLeaveStrandsNothing(t *testing.T) {
	run(t, func(ctx context.Context, _ *cluster, n *node.Node, req string) error {
		if n.Name() == "a" && strings.HasPrefix(req, "stuck") {
			return sleep(ctx, time.Hour)
		}
		return sleep(ctx, time.Second)
	}, func(t *testing.T, c *cluster) {
		via := c.start("a")
		for _, id := range numbered("", 10) {
			c.send(via, "k"+id, "running"+id)
			c.send(via, "k"+id, "blocked"+id)
			c.send(via, "k"+id, "later"+id, rpc.After(3*time.Second))
			c.send(via, "s"+id, "stuck"+id)
		}
		time.Sleep(100 * time.Millisecond)
		c.must(c.Stop("a"))
		messages, err := c.memory.Messages(t.Context(), store.MessageQuery{Status: store.Pending, Limit: 100})
		c.must(err)
		for _, m := range messages {
			if m.Claimed || m.NextAttempt.After(time.Now()) {
				t.Errorf("still claimed: %+v", m)
			}
		}
		via = c.start("b")
		for _, prefix := range []string{"running", "blocked", "later", "stuck"} {
			for _, id := range numbered(prefix, 10) {
				c.must(c.await(via, id, 3*time.Second))
			}
			if got := c.received(prefix); prefix != "stuck" && len(got) != 10 {
				t.Errorf("received %q", got)
			}
		}
	})
}

func TestOutageDoesNotUseUpTimeout(t *testing.T) {
	run(t, func(_ context.Context, c *cluster, _ *node.Node, req string) error {
		if req == "failing" || len(c.received(req)) < 3 {
			return rpc.Errorf(rpc.Unavailable, "starting")
		}
		return nil
	}, func(t *testing.T, c *cluster) {
		via := c.start("a")
		for _, id := range []string{"flaky", "failing"} {
			c.send(via, id, id, rpc.After(time.Second), rpc.Timeout(5*time.Second))
		}
		c.store.Set(faultstore.Faults{Stalled: true})
		time.Sleep(time.Minute)
		began := time.Now()
		if text := c.metrics("a"); time.Since(began) > time.Second/2 || strings.Contains(text, "meshnode_queue_dead_letters") {
			t.Errorf("a scrape without the store took %v:\n%s", time.Since(began), text)
		}
		c.store.Set(faultstore.Faults{})
		c.must(c.await(via, "flaky", 5*time.Second))
		c.wantCode(c.await(via, "failing", 10*time.Second), rpc.Unavailable)
		time.Sleep(5 * time.Second)
		for _, want := range []string{"meshnode_queue_dead_letters 1", `total{outcome="delivered"} 1`, `total{outcome="dead"} 1`, "meshnode_queue_lateness_seconds_count 2"} {
			if !strings.Contains(c.metrics("a"), want) {
				t.Errorf("no %s in the metrics", want)
			}
		}
	})
}

func TestOversizedReplyBecomesDeadLetter(t *testing.T) {
	run(t, nil, func(t *testing.T, c *cluster) {
		var runs atomic.Int64
		via, large := c.start("a"), rpc.NewMethod[struct{}, []byte]("queue.Large")
		large.Handle(c.Node("a"), func(context.Context, *struct{}) (*[]byte, error) {
			runs.Add(1)
			return new(make([]byte, store.MaxTxnSize+1)), nil
		})
		id, err := large.Send(t.Context(), via, nil, rpc.Key("k"))
		c.must(err)
		_, err = large.Await(t.Context(), via, id)
		if c.wantCode(err, rpc.ResourceExhausted); runs.Load() != 1 {
			t.Errorf("the handler has run %d times", runs.Load())
		}
	})
}

func TestSlowTargetsGetBackPressure(t *testing.T) {
	run(t, nil, func(t *testing.T, c *cluster) {
		var running atomic.Int64
		via, hang := c.start("a"), rpc.NewMethod[struct{}, struct{}]("slow.Hang")
		hang.Handle(c.Node("a"), func(ctx context.Context, _ *struct{}) (*struct{}, error) {
			running.Add(1)
			defer running.Add(-1)
			return nil, sleep(ctx, time.Hour)
		})
		time.Sleep(time.Second) // announce the service
		var txn store.Txn
		for _, id := range numbered("slow", 2500) {
			txn.Send = append(txn.Send, store.Message{ID: id, Target: store.EntityID{Kind: "slow", Key: id}, Method: hang.Name(), Body: []byte{0x80}})
		}
		_, err := c.memory.Commit(t.Context(), []store.Txn{txn})
		c.must(err)
		c.send(via, "k", "fast")
		c.must(c.await(via, "fast", 2*time.Second))
		time.Sleep(20 * time.Second)
		if n := running.Load(); n == 0 || n > 64 { // none completes, so nothing shows that more would help
			t.Errorf("%d calls to the slow service are running", n)
		}
		if backlog, err := c.memory.Backlog(t.Context()); err != nil || backlog.Due < 2000 {
			t.Errorf("%d messages wait in the store; want at least 2,000 (%v)", backlog.Due, err)
		}
	})
}

// restarter crashes nodes and starts them again a second later.
type restarter struct {
	down sync.Map
	wg   sync.WaitGroup
}

func (r *restarter) crash(c *cluster, name string) {
	if _, down := r.down.LoadOrStore(name, true); down {
		return
	}
	r.wg.Go(func() {
		c.Crash(name)
		time.Sleep(time.Second)
		n := c.Build(c.Config(name))
		r.down.Delete(name)
		_ = c.Launch(n) // it may crash again before it is ready
	})
}

func TestPoisonCallBecomesDeadLetter(t *testing.T) {
	for name, nodes := range map[string][]string{"local": {"a"}, "remote": {"a", "bare"}, "mixed": {"a", "b", "c"}} {
		t.Run(name, func(t *testing.T) {
			var r restarter
			run(t, func(ctx context.Context, c *cluster, n *node.Node, req string) error {
				if req != "poison" {
					return sleep(ctx, 500*time.Millisecond)
				}
				_ = sleep(ctx, 200*time.Millisecond)
				r.crash(c, n.Name())
				return sleep(ctx, time.Hour)
			}, func(t *testing.T, c *cluster) {
				via, key := c.start(nodes...), ""
				for _, key = range numbered("p", 100) {
					if table := c.Node("a").TableOf("queue"); table.Owner(table.Partition(key)) == nodes[len(nodes)-1] {
						break
					}
				}
				for i, id := range numbered("innocent", 20) {
					if c.send(via, id, id); i == 10 {
						c.send(via, key, "poison")
					}
				}
				time.Sleep(2 * time.Minute)
				r.wg.Wait()
				via = c.Node("a")
				err := c.await(via, "poison", time.Second)
				if c.wantCode(err, rpc.Internal); !strings.Contains(err.Error(), "crash") || len(c.received("poison")) > 6 {
					t.Errorf("after %d deliveries: %v", len(c.received("poison")), err)
				}
				for _, id := range numbered("innocent", 20) {
					c.must(c.await(via, id, time.Second))
				}
			})
		})
	}
}

// The crashed nodes stay down, so each delivery goes to another owner.
func TestPoisonCallSparesRemainingNodes(t *testing.T) {
	var crashes sync.WaitGroup
	run(t, func(ctx context.Context, c *cluster, n *node.Node, _ string) error {
		_ = sleep(ctx, 200*time.Millisecond)
		crashes.Go(func() { c.Crash(n.Name()) })
		return sleep(ctx, time.Hour)
	}, func(t *testing.T, c *cluster) {
		names := []string{"a", "b", "c", "d", "e", "f"}
		c.send(c.start(names...), "k", "poison")
		var dead []store.Message
		for deadline := time.Now().Add(5 * time.Minute); len(dead) == 0 && time.Now().Before(deadline); time.Sleep(time.Second) {
			var err error
			dead, err = c.memory.Messages(t.Context(), store.MessageQuery{Status: store.Dead, Limit: 10})
			c.must(err)
		}
		if crashes.Wait(); len(dead) != 1 || !strings.Contains(dead[0].Error, "crash") || len(c.received("")) != 4 {
			t.Errorf("after %d deliveries, the dead letters are %+v", len(c.received("")), dead)
		}
	})
}

func TestRepeatedCrashesMakeNoDeadLetters(t *testing.T) {
	run(t, func(ctx context.Context, _ *cluster, _ *node.Node, _ string) error {
		return sleep(ctx, 200*time.Millisecond)
	}, func(t *testing.T, c *cluster) {
		var r restarter
		names := []string{"a", "b", "c"}
		c.start(names...)
		via, ids := c.dial("a"), numbered("m", 300)
		for i, id := range ids {
			c.send(via, id, id, rpc.After(time.Second+time.Duration(i)*100*time.Millisecond))
		}
		for i := range 15 {
			time.Sleep(time.Second)
			r.crash(c, names[i*i%7%3])
			r.wg.Wait()
		}
		for _, id := range ids {
			c.must(c.await(via, id, time.Minute))
		}
		if len(c.received("")) == len(ids) {
			t.Error("no crash has interrupted a delivery")
		}
	})
}

// Each send makes the dispatcher claim, and find nothing. Its pause after that must not slow down the backlog.
func TestBacklogDrainsWhileMessagesArrive(t *testing.T) {
	run(t, nil, func(t *testing.T, c *cluster) {
		via, ids := c.start("a"), numbered("m", 300)
		c.store.Set(faultstore.Faults{Latency: time.Millisecond})
		for _, id := range ids {
			c.send(via, "k", id)
		}
		if got := c.received(""); len(got) < 75 || !slices.Equal(got, ids[:len(got)]) {
			t.Errorf("received %q", got)
		}
	})
}
