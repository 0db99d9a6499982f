package sim_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/outbox"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

var plainKiller = rpc.NewMethod[string, int]("test.PlainKill")

// A durable call to a plain handler is not retried beyond the crash limit, whether or not the
// crashed nodes restart or have outboxes.
func TestPlainDurableCallCrashLimit(t *testing.T) {
	t.Run("boxes", func(t *testing.T) { checkPlainCrashLimit(t, crashAndBoot, true) })
	t.Run("no boxes", func(t *testing.T) { checkPlainCrashLimit(t, (*sim.Cluster).Crash, false) })
}

func checkPlainCrashLimit(t *testing.T, how func(*sim.Cluster, int), boxed bool) {
	b := &boxes{dir: t.TempDir(), open: map[int]*outbox.Box{}, closed: map[int]chan struct{}{}}
	b.cfg = outbox.Config{MaxCrashes: 2}
	var ran atomic.Int64
	var c *sim.Cluster
	cfg := local(6)
	cfg.Setup = func(i int, n *node.Node) {
		if i == 0 || boxed {
			b.setup(i, n)
		}
		plainKiller.Handle(n, func(ctx context.Context, _ *string) (*int, error) {
			ran.Add(1)
			go how(c, i)
			<-ctx.Done()
			return nil, ctx.Err()
		})
	}
	sim.Test(t, cfg, func(t *testing.T, cluster *sim.Cluster) {
		c = cluster
		word := "hello"
		id, err := plainKiller.Enqueue(t.Context(), b.of(0), &word, rpc.Key(ownedBy(c, 1, 1, 2, 3, 4, 5)[0]))
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		_, err = plainKiller.Await(ctx, b.of(0), id)
		if rpc.CodeOf(err) != rpc.Internal || !strings.Contains(err.Error(), "while they may have been executing the call") {
			t.Errorf("%v", err)
		}
		if got := ran.Load(); got != 3 {
			t.Errorf("%d processes went down, want 3", got)
		}
	})
}

// The crash count of a durable call survives a restart of the sender.
func TestCrashCountSurvivesSenderRestart(t *testing.T) {
	b := &boxes{dir: t.TempDir(), open: map[int]*outbox.Box{}, closed: map[int]chan struct{}{}}
	var died, lives atomic.Int64 // of the nodes, and of the sender
	var c *sim.Cluster
	cfg := local(3)
	cfg.Setup = func(i int, n *node.Node) {
		if i == 0 {
			b.setup(i, n)
			_ = n.SetServing(c == nil) // it must stay out of this
		}
		plainKiller.Handle(n, func(ctx context.Context, _ *string) (*int, error) {
			if died.Load() == lives.Load() { // which says nothing for the call
				return nil, rpc.Errorf(rpc.Unavailable, "not yet")
			}
			died.Add(1)
			go crashAndBoot(c, i)
			<-ctx.Done()
			return nil, ctx.Err()
		})
	}
	sim.Test(t, cfg, func(t *testing.T, cluster *sim.Cluster) {
		c = cluster
		word, key := "hello", ownedBy(cluster, 1, 1, 2)[0]
		if err := c.Node(0).SetServing(false); err != nil {
			t.Fatal(err)
		}
		id, err := plainKiller.Enqueue(t.Context(), b.of(0), &word, rpc.Key(key))
		if err != nil {
			t.Fatal(err)
		}
		for range outbox.DefaultMaxCrashes + 1 {
			for n := lives.Add(1); died.Load() < n; {
				time.Sleep(time.Millisecond)
			}
			time.Sleep(10 * time.Millisecond)
			if err := c.Restart(0); err != nil {
				t.Fatal(err)
			}
		}
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		if _, err = plainKiller.Await(ctx, b.of(0), id); rpc.CodeOf(err) != rpc.Internal || died.Load() != outbox.DefaultMaxCrashes+1 {
			t.Errorf("%v, %d went down", err, died.Load())
		}
	})
}

var slowly = rpc.NewMethod[string, int]("test.Slowly")

// Durable calls that were in flight alongside a poison call are eventually delivered, from any
// sender: suspected calls are retried one at a time.
func TestDurableCallsBesidePoisonCallComplete(t *testing.T) {
	b := &boxes{dir: t.TempDir(), open: map[int]*outbox.Box{}, closed: map[int]chan struct{}{}}
	var deaths atomic.Int64
	var c *sim.Cluster
	cfg := local(4)
	cfg.Setup = func(i int, n *node.Node) {
		if i < 2 {
			b.setup(i, n)
		}
		plainKiller.Handle(n, func(ctx context.Context, _ *string) (*int, error) {
			deaths.Add(1)
			go crashAndBoot(c, i)
			<-ctx.Done()
			return nil, ctx.Err()
		})
		slowly.Handle(n, func(ctx context.Context, _ *string) (*int, error) {
			select {
			case <-time.After(2 * time.Second):
				return new(int), nil
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		})
	}
	sim.Test(t, cfg, func(t *testing.T, cluster *sim.Cluster) {
		c = cluster
		keys := ownedBy(c, 13, 2, 3)
		word := "hello"
		var ids [2][]string
		for n, key := range keys[1:] {
			id, err := slowly.Enqueue(t.Context(), b.of(n%2), &word, rpc.Key(key))
			if err != nil {
				t.Fatal(err)
			}
			ids[n%2] = append(ids[n%2], id)
		}
		killer, err := plainKiller.Enqueue(t.Context(), b.of(0), &word, rpc.Key(keys[0]))
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		for i, ids := range ids {
			for _, id := range ids {
				if _, err := slowly.Await(ctx, b.of(i), id); err != nil {
					t.Errorf("%v", err)
				}
			}
		}
		if _, err := plainKiller.Await(ctx, b.of(0), killer); rpc.CodeOf(err) != rpc.Internal || deaths.Load() != outbox.DefaultMaxCrashes+1 {
			t.Errorf("%v after %d deaths", err, deaths.Load())
		}
	})
}
