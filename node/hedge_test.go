package node

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/rpc"
)

var hedgedWork = rpc.NewMethod[job, report]("lab.Hedged", rpc.Idempotent(), rpc.MethodPolicy(rpc.CallPolicy{Hedge: 20 * time.Millisecond}))

// startHedgeCluster starts nodes that serve hedgedWork, too.
func startHedgeCluster(t *testing.T, names ...string) (*harness, map[string]*Node) {
	t.Helper()
	l := newHarness(t)
	nodes, _ := l.startHedging(names...)
	return l, nodes
}

// startFreezableCluster is startHedgeCluster for a test that freezes b.
func startFreezableCluster(t *testing.T, names ...string) (map[string]*Node, *freezer) {
	t.Helper()
	l := newHarness(t)
	l.silence = true
	return l.startHedging(names...)
}

// startHedging starts a cluster that serves hedgedWork and whose node b can be frozen.
func (l *harness) startHedging(names ...string) (map[string]*Node, *freezer) {
	t := l.t
	t.Helper()
	f := &freezer{}
	t.Cleanup(f.resume)
	edit := l.edit
	l.edit = func(cfg *Config) {
		if edit != nil {
			edit(cfg)
		}
		if cfg.Name == "b" {
			f.Network, cfg.Network = cfg.Network, f
		}
	}
	l.do["tell"] = func(ctx context.Context, n *Node, _ *job) (*report, error) {
		info, _ := rpc.InfoFrom(ctx)
		return &report{Node: n.Name(), Data: fmt.Append(nil, info.Failover)}, nil
	}
	nodes := make(map[string]*Node)
	for _, n := range l.cluster(names...) {
		nodes[n.Name()] = n
		hedgedWork.Handle(n, func(ctx context.Context, req *job) (*report, error) { return l.serve(ctx, n, req) })
	}
	return nodes, f
}

// runFreezable runs a test in virtual time, where only a frozen node misses a probe.
func runFreezable(t *testing.T, test func(t *testing.T, l *harness, a *Node, f *freezer)) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		l.silence = true
		nodes, f := l.startHedging("a", "b", "c", "d")
		test(t, l, nodes["a"], f)
	})
}

// A hedge bypasses a frozen owner sooner than the three probe timeouts that a repeat takes.
func TestHedgeBypassesFrozenOwner(t *testing.T) {
	runFreezable(t, func(t *testing.T, _ *harness, a *Node, f *freezer) {
		keys := append(keysOwned(a, 5, "b", "c"), keysOwned(a, 5, "b", "a")...)
		if _, err := work.Call(t.Context(), a, &job{Key: "before"}, rpc.Key(keys[0])); err != nil {
			t.Fatal(err)
		}
		f.freeze()
		for _, key := range keys {
			began := time.Now()
			got, err := hedgedWork.Call(t.Context(), a, &job{Key: key, Do: "tell"}, rpc.Key(key))
			if took := time.Since(began); err != nil || took >= 3*coreOf(a).cfg.Limits.ProbeTimeout {
				t.Fatalf("%s: %v after %v", key, err, took)
			}
			if got.Node == "b" || string(got.Data) != "true" {
				t.Errorf("%s was answered by %s, as a takeover: %s", key, got.Node, got.Data)
			}
		}
		if got := a.Stats(); got["hedges"] == 0 || got["failovers"] == 0 {
			t.Errorf("%d hedges, %d failovers", got["hedges"], got["failovers"])
		}
		f.resume()
		testkit.EventuallyNoError(t, waitTimeout, "the owner serves again", func() error {
			got, err := hedgedWork.Call(t.Context(), a, &job{Key: "after", Do: "tell"}, rpc.Key(keys[0]))
			if err != nil || got.Node != "b" {
				return fmt.Errorf("answered by %+v, %v", got, err)
			}
			return nil
		})
	})
}

// An owner that freezes holds up a hedged call no longer than any other idempotent call, even if
// the hedge is over by then, or is not due yet.
func TestHedgedCallIsRepeated(t *testing.T) {
	for name, after := range map[string]time.Duration{"over": time.Millisecond, "not due": time.Minute} {
		t.Run(name, func(t *testing.T) {
			runFreezable(t, func(t *testing.T, l *harness, a *Node, f *freezer) {
				l.do["freeze b"] = func(ctx context.Context, n *Node, _ *job) (*report, error) {
					if n.Name() == "b" {
						<-time.After(30 * time.Millisecond)
						f.freeze()
						<-ctx.Done()
					}
					return &report{Node: n.Name()}, nil
				}
				method := rpc.NewMethod[job, report](hedgedWork.Name(), rpc.Idempotent(), rpc.MethodPolicy(rpc.CallPolicy{Hedge: after}))
				got, err := method.Call(t.Context(), a, &job{Do: "freeze b"}, rpc.Key(keysOwned(a, 1, "b", "c")[0]), rpc.Timeout(300*time.Millisecond))
				if err != nil || got.Node != "c" {
					t.Errorf("%+v, %v", got, err)
				}
			})
		})
	}
}

// The next owner receives the hedge and the repeat, and admits only one. Rejecting the repeat does
// not cancel the hedge.
func TestRejectedRepeatDoesNotCancelHedge(t *testing.T) {
	runFreezable(t, func(t *testing.T, l *harness, a *Node, f *freezer) {
		var taken atomic.Bool
		l.do["one slot"] = func(_ context.Context, n *Node, _ *job) (*report, error) {
			if taken.Swap(true) {
				return nil, rpc.Errorf(rpc.ResourceExhausted, "busy")
			}
			<-time.After(200 * time.Millisecond)
			return &report{Node: n.Name()}, nil
		}
		key := rpc.Key(keysOwned(a, 1, "b", "c")[0])
		if _, err := work.Call(t.Context(), a, &job{Key: "before"}, key); err != nil {
			t.Fatal(err)
		}
		f.freeze()
		_, err := hedgedWork.Call(t.Context(), a, &job{Key: "k", Do: "one slot"}, key)
		if ran := l.executed("k"); err != nil || len(ran) != 2 {
			t.Errorf("%v; executed on %v", err, ran)
		}
	})
}

// A slow node delays only the first attempt. The call has one reply, and the other attempt is
// cancelled.
func TestHedgeOfAny(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l, nodes := startHedgeCluster(t, "a", "b", "c")
		a := nodes["a"]
		ended := make(chan struct{}, 100)
		l.do["slow on b"] = func(ctx context.Context, n *Node, req *job) (*report, error) {
			if n.Name() == "b" {
				<-ctx.Done()
				ended <- struct{}{}
				return nil, ctx.Err()
			}
			return &report{Node: n.Name(), Data: req.Data}, nil
		}
		slow := 0
		for i := range 12 {
			key := fmt.Sprint("any ", i)
			got, err := hedgedWork.Call(t.Context(), a, &job{Key: key, Do: "slow on b", Data: []byte(key)})
			if err != nil || got.Node == "b" || string(got.Data) != key {
				t.Errorf("%+v, %v", got, err)
			}
			for _, ran := range l.executed(key) {
				if ran == "b" {
					slow++
				}
			}
		}
		if slow == 0 {
			t.Fatal("no call went to the slow node")
		}
		for range slow {
			await(t, "the end of a slow attempt", ended)
		}
		if got := a.Stats()["hedges"]; got == 0 || got > 12 {
			t.Errorf("%d hedges for 12 calls", got)
		}
	})
}

// A quick answer costs no second attempt.
func TestFastReplyIsNotHedged(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		_, nodes := startHedgeCluster(t, "a", "b", "c")
		quick := rpc.NewMethod[job, report]("lab.Hedged", rpc.Idempotent(), rpc.MethodPolicy(rpc.CallPolicy{Hedge: time.Minute}))
		for i := range 50 {
			key := fmt.Sprint("key-", i)
			if _, err := quick.Call(t.Context(), nodes["a"], &job{Key: key}, rpc.Key(key)); err != nil {
				t.Fatal(err)
			}
		}
		if got := nodes["a"].Stats()["hedges"]; got != 0 {
			t.Errorf("%d hedges", got)
		}
	})
}

// A live but slow owner is not asked twice. If calls of the method may spill, the next owner
// answers.
func TestHedgeOfASlowOwner(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l, nodes := startHedgeCluster(t, "a", "b", "c", "d")
		a := nodes["a"]
		spread := rpc.NewMethod[job, report]("lab.Spread", rpc.Idempotent(),
			rpc.MethodPolicy(rpc.CallPolicy{Spill: 1.25, Hedge: 20 * time.Millisecond}))
		for _, n := range nodes {
			spread.Handle(n, func(ctx context.Context, req *job) (*report, error) { return l.serve(ctx, n, req) })
		}
		release := make(chan struct{})
		l.do["slow on b"] = func(ctx context.Context, n *Node, _ *job) (*report, error) {
			if n.Name() == "b" {
				select {
				case <-release:
				case <-ctx.Done():
				}
			}
			info, _ := rpc.InfoFrom(ctx)
			return &report{Node: n.Name(), Data: fmt.Append(nil, info.Spilled)}, nil
		}
		key := keysOwned(a, 1, "b", "c")[0]
		got, err := spread.Call(t.Context(), a, &job{Key: "spread", Do: "slow on b"}, rpc.Key(key), rpc.Timeout(waitTimeout))
		if won := a.Stats()["hedges_won"]; err != nil || got.Node != "c" || string(got.Data) != "true" || won != 1 {
			t.Errorf("a method that may spill: %+v, %v, %d hedges won", got, err, won)
		}
		before := a.Stats()["hedges"]
		time.Sleep(time.Second) // the probe's answer expires
		answered := make(chan *report, 1)
		go func() {
			got, err := hedgedWork.Call(t.Context(), a, &job{Key: "slow", Do: "slow on b"}, rpc.Key(key), rpc.Timeout(waitTimeout))
			if err != nil {
				t.Error(err)
			}
			answered <- got
		}()
		time.Sleep(time.Second) // the hedge is due, and the owner answers the probe
		close(release)
		if got := await(t, "the answer", answered); got == nil || got.Node != "b" {
			t.Errorf("answered by %+v", got)
		}
		if ran := l.executed("slow"); len(ran) != 1 || a.Stats()["hedges"] != before {
			t.Errorf("executed on %v, %d hedges", ran, a.Stats()["hedges"]-before)
		}
	})
}
