package shard_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/shard"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

// ledger records where and when each key runs.
type ledger struct {
	keys []string
	work func(ctx context.Context, key string) error // nil: return within 100 ms of the cancellation
	opts []shard.Option

	mu        sync.Mutex
	groups    map[int]*shard.Group
	running   map[string]int // how often
	idleSince map[string]time.Time
	maxIdle   time.Duration
	overlaps  int
}

func newLedger(keys int, opts ...shard.Option) *ledger {
	l := &ledger{opts: opts, groups: map[int]*shard.Group{}, running: map[string]int{}, idleSince: map[string]time.Time{}}
	for i := range keys {
		l.keys = append(l.keys, strconv.Itoa(i))
	}
	return l
}

func (l *ledger) test(t *testing.T, cfg sim.Config, f func(*testing.T, *sim.Cluster)) {
	testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		defer clear(l.groups) // They hold their nodes.
		f(t, c)
	})
}

func (l *ledger) setup(i int, n *node.Node) {
	g, err := shard.New(n, "jobs", l.run, l.opts...)
	if err != nil {
		panic(err)
	}
	g.Set(l.keys)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.groups[i] = g
}

func (l *ledger) run(ctx context.Context, key string) error {
	l.mu.Lock()
	l.overlaps += l.running[key]
	l.running[key]++
	if since, ok := l.idleSince[key]; ok {
		l.maxIdle = max(l.maxIdle, time.Since(since))
	}
	l.mu.Unlock()
	defer func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.running[key]--; l.running[key] == 0 {
			delete(l.running, key)
		}
		l.idleSince[key] = time.Now()
	}()
	if l.work != nil {
		return l.work(ctx, key)
	}
	<-ctx.Done()
	number, _ := strconv.Atoi(key)
	time.Sleep(time.Duration(number%11) * 10 * time.Millisecond)
	return nil
}

// awaitRunning waits until the nodes run that many keys together, and checks that none has ever run twice at once.
func (l *ledger) awaitRunning(t *testing.T, timeout time.Duration, want int, nodes ...int) time.Duration {
	t.Helper()
	return testkit.EventuallyNoError(t, timeout, "the keys run", func() error {
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.overlaps > 0 {
			t.Fatalf("%d keys ran twice at once", l.overlaps)
		}
		got := 0
		for _, i := range nodes {
			s := l.groups[i].Status()
			got += len(s.Running)
			if len(s.Running) == 0 {
				return fmt.Errorf("node %d runs none", i)
			}
		}
		if got != want || len(l.running) < want {
			return fmt.Errorf("%d do, want %d", got, want)
		}
		return nil
	})
}

func wantWarning(t *testing.T, n *node.Node, text string) {
	t.Helper()
	activity, err := adminrpc.Activity.Call(t.Context(), n, nil, rpc.Peer(n.Name()))
	if err != nil || !strings.Contains(fmt.Sprint(activity.Warnings), text) {
		t.Errorf("want a warning with %q: %v, %+v", text, err, activity)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Error(err)
	}
}

func TestKeysRunOnceThroughJoinsLeavesAndRestarts(t *testing.T) {
	for seed := range testkit.Size[uint64](3, 100) {
		quorum := 1 + int(seed%2)
		l := newLedger(testkit.Size(1000, 10_000), shard.Quorum(quorum))
		l.test(t, sim.Config{Nodes: 5, Seed: seed + 1, Setup: l.setup}, func(t *testing.T, c *sim.Cluster) {
			l.awaitRunning(t, leaseWait, len(l.keys), 0, 1, 2, 3, 4)
			random := rand.New(rand.NewPCG(seed, 0))
			var changes sync.WaitGroup
			soon := func(change func()) {
				delay := time.Duration(random.IntN(2000)) * time.Millisecond
				changes.Go(func() { time.Sleep(delay); change() })
			}
			for range 2 {
				soon(func() { _, err := c.Add(); must(t, err) })
			}
			soon(func() { must(t, c.Stop(4)) })
			for _, i := range random.Perm(4) {
				must(t, c.Stop(i))
				must(t, c.Restart(i))
				if quorum > 1 { // The keys would wait for a lease if fewer members than the quorum were older than that.
					time.Sleep(leaseWait / 3)
				}
			}
			changes.Wait()
			l.awaitRunning(t, 2*time.Second, len(l.keys), 0, 1, 2, 3, 5, 6)
			time.Sleep(2 * time.Second)
			l.mu.Lock()
			idle := l.maxIdle
			l.mu.Unlock()
			if idle > 2*time.Second {
				t.Errorf("a key was idle for %v", idle)
			}

			c.PowerOff(0)
			testkit.Eventually(t, time.Minute, "a member detects the crash", func() bool {
				return slices.ContainsFunc([]int{1, 2, 3, 5, 6}, func(i int) bool { return !c.Node(i).TableOf("jobs").Has(c.Member(0).Name) })
			})
			t.Logf("idle for %v; resumed %v after the detection", idle, l.awaitRunning(t, 2*time.Second, len(l.keys), 1, 2, 3, 5, 6))
		})
	}
}

func TestOnlyTheMajorityWorks(t *testing.T) {
	for seed := range testkit.Size[uint64](5, 100) {
		l := newLedger(60, shard.Quorum(3))
		l.test(t, sim.Config{Nodes: 5, Seed: seed + 1, Setup: l.setup}, func(t *testing.T, c *sim.Cluster) {
			l.awaitRunning(t, leaseWait, 60, 0, 1, 2, 3, 4)
			time.Sleep(time.Duration(seed) * 210 * time.Millisecond)
			c.Partition([]int{0, 1, 2}, []int{3, 4})
			l.awaitRunning(t, time.Minute, 60, 0, 1, 2)
			time.Sleep(time.Duration(seed%5) * 20 * time.Second)
			wantWarning(t, c.Node(4), "reaches fewer than 3 members")
			c.Heal()
			l.awaitRunning(t, time.Minute, 60, 0, 1, 2, 3, 4)
		})
	}
}

func TestNodeWithOnlyItsOpenConnectionsRunsNoKeyTwice(t *testing.T) {
	for seed := range testkit.Size[uint64](3, 40) {
		l := newLedger(60, shard.Quorum(3))
		l.test(t, sim.Config{Nodes: 5, Seed: seed + 1, Setup: l.setup}, func(t *testing.T, c *sim.Cluster) {
			l.awaitRunning(t, leaseWait, 60, 0, 1, 2, 3, 4)
			onlyOpen := func(l *sim.Link) { l.NoDials, l.NoPackets = true, true }
			c.Change(nil, []int{4}, onlyOpen)
			c.Change([]int{4}, nil, onlyOpen)
			l.awaitRunning(t, time.Minute, 60, 0, 1, 2, 3)
		})
	}
}

func TestRestartAtTheSameAddressAwaitsNoLease(t *testing.T) {
	l := newLedger(60, shard.Quorum(2))
	l.test(t, sim.Config{Setup: l.setup}, func(t *testing.T, c *sim.Cluster) {
		l.awaitRunning(t, leaseWait, 60, 0, 1, 2)
		c.Crash(2)
		time.Sleep(200 * time.Millisecond)
		must(t, c.Boot(2))
		l.awaitRunning(t, 2*time.Second, 60, 0, 1, 2)
	})
}

func TestCutLinkAndShortStallStopNoWork(t *testing.T) {
	l := newLedger(60, shard.Quorum(3))
	l.test(t, sim.Config{Setup: l.setup}, func(t *testing.T, c *sim.Cluster) {
		l.awaitRunning(t, leaseWait, 60, 0, 1, 2)
		began := time.Now()
		c.Pause(2)
		time.Sleep(time.Second)
		c.Resume(2)
		c.Link(0, 1).Cut()
		time.Sleep(time.Minute)
		l.mu.Lock()
		defer l.mu.Unlock()
		for key, at := range l.idleSince {
			if at.After(began) {
				t.Fatalf("key %s stopped after %v", key, at.Sub(began))
			}
		}
	})
}

func TestStuckFunctionHoldsOnlyItsKey(t *testing.T) {
	l := newLedger(1000) // several in each partition
	var isStuck atomic.Bool
	l.work = func(ctx context.Context, key string) error {
		<-ctx.Done()
		for key == "7" && isStuck.Load() {
			time.Sleep(100 * time.Millisecond)
		}
		return nil
	}
	l.test(t, sim.Config{Nodes: 2, Table: router.Params{Partitions: 256}, Setup: l.setup}, func(t *testing.T, c *sim.Cluster) {
		defer isStuck.Store(false)
		l.awaitRunning(t, 2*time.Second, 1000, 0, 1)
		owner := 0
		if slices.Contains(l.groups[1].Status().Running, "7") {
			owner = 1
		}
		isStuck.Store(true)
		must(t, c.Node(owner).SetNodeServing(false))
		l.awaitRunning(t, 2*time.Second, 999, 1-owner)
		time.Sleep(time.Minute)
		wantWarning(t, c.Node(owner), `the function for "7" ignores its context`)
		var text strings.Builder
		must(t, c.Node(owner).WriteMetrics(&text))
		if want := `meshnode_shard_keys{group="jobs",state="stuck"} 1`; !strings.Contains(text.String(), want) {
			t.Errorf("the metrics lack %s", want)
		}
		l.awaitRunning(t, time.Second, 999, 1-owner)
		if err := c.Stop(owner); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Stop: %v, want the drain timeout", err)
		}
		testkit.Eventually(t, 2*time.Second, "the key moves", func() bool { return len(l.groups[1-owner].Status().Running) == 1000 })
	})
}

func TestFailedFunctionsStartAgainWithABackoff(t *testing.T) {
	l := newLedger(4)
	var starts [4]atomic.Int64
	l.work = func(_ context.Context, key string) error {
		starts[key[0]-'0'].Add(1)
		switch key {
		case "0":
			return errors.New("no route")
		case "1":
			panic("no route")
		case "2":
			runtime.Goexit()
		}
		return nil
	}
	l.test(t, sim.Config{Nodes: 1, Setup: l.setup}, func(t *testing.T, _ *sim.Cluster) {
		time.Sleep(time.Minute)
		for i := range 3 {
			if n := starts[i].Load(); n < 8 || n > 14 {
				t.Errorf("key %d started %d times in a minute", i, n)
			}
		}
		if s := l.groups[0].Status(); len(s.Failing) != 3 || len(s.Finished) != 1 || starts[3].Load() != 1 {
			t.Errorf("got %+v, and %d starts of the finished key", s, starts[3].Load())
		}
	})
}

func TestKeySetsMayDiffer(t *testing.T) {
	l := newLedger(60)
	setup := func(i int, n *node.Node) {
		if i < 2 {
			l.setup(i, n)
		}
	}
	l.test(t, sim.Config{Setup: setup}, func(t *testing.T, c *sim.Cluster) {
		l.awaitRunning(t, 2*time.Second, 60, 0, 1)
		late, err := shard.New(c.Node(2), "jobs", l.run)
		must(t, err)
		if _, err := shard.New(c.Node(2), "jobs", l.run); err == nil {
			t.Error("a node has two groups with one name")
		}
		l.groups[2] = late
		time.Sleep(10 * time.Second)
		l.awaitRunning(t, time.Second, 60, 0, 1) // A node without keys takes none.
		l.groups[0].Set(nil)
		l.groups[1].Set(nil)
		late.Set(l.keys)
		l.groups[0].Set(l.keys)
		time.Sleep(time.Second)
		if running := l.groups[1].Status().Running; len(running) > 0 {
			t.Errorf("removed keys run: %v", running)
		}
		l.groups[1].Set(l.keys)
		l.awaitRunning(t, 2*time.Second, 60, 0, 1, 2)
	})
}

func TestLiveNodeWithoutQuorumGivesUpItsKeys(t *testing.T) {
	l := newLedger(60, shard.Quorum(2))
	var callsFail atomic.Bool
	configure := func(i int, cfg *node.Config) {
		cfg.Interceptors.Client = append(cfg.Interceptors.Client, func(ctx context.Context, call *rpc.Call, next rpc.Invoker) error {
			if i == 2 && callsFail.Load() {
				return rpc.Unavailable
			}
			return next(ctx, call)
		})
	}
	l.test(t, sim.Config{Setup: l.setup, Node: configure}, func(t *testing.T, _ *sim.Cluster) {
		l.awaitRunning(t, leaseWait, 60, 0, 1, 2)
		callsFail.Store(true)
		l.awaitRunning(t, 6*time.Second, 60, 0, 1)
		callsFail.Store(false)
		l.awaitRunning(t, 3*time.Second, 60, 0, 1, 2)
	})
}
