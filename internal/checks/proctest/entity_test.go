//go:build process

package proctest

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/pgtest"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
)

// The entities of command entityworker.
const (
	entityCount   = 100_000
	entityRate    = 2000 // calls per second
	entityNodes   = 5
	entityBacklog = 5000 // maximum calls in flight that need a disk, in case it cannot keep up
)

// counterCluster is a cluster of entityworker processes, plus an in-process node that calls their
// counters.
type counterCluster struct {
	t       *testing.T
	n       *node.Node
	args    []string
	members []*process
	rate    float64 // calls per second of run
	backlog int64   // replaces entityBacklog, unless it is 0

	counts  [entityCount]atomic.Int64 // last value returned to a caller
	unknown [entityCount]atomic.Int64 // later calls whose outcome is unknown
	busy    [entityCount]sync.Mutex
	calls   atomic.Int64
	failed  atomic.Int64
	wrong   atomic.Int64
	pauses  []time.Duration // unavailability of each moved key
}

func startCounterCluster(t *testing.T, args ...string) *counterCluster {
	t.Helper()
	c := &counterCluster{t: t, args: args, rate: entityRate}
	addrs := freeAddrs(t, 2)
	first := c.add("node-1", addrs[0], "")
	n, err := node.New(node.Config{Name: "load", Bind: addrs[1], Seeds: []string{first.addr}, Cluster: "entities", Profile: membership.Local, Observer: true})
	if err != nil {
		t.Fatal(err)
	}
	c.n = n
	t.Cleanup(n.Close)
	ctx, cancel := context.WithTimeout(t.Context(), testkit.Timeout)
	defer cancel()
	if err := n.Start(ctx); err != nil {
		t.Fatal(err)
	}
	for i := 2; i <= entityNodes; i++ {
		c.add(fmt.Sprint("node-", i), freeAddrs(t, 1)[0], first.addr)
	}
	c.waitSettled(entityNodes)
	if len(args) == 0 {
		c.each(0) // activate all counters, so that they are handed off
	}
	return c
}

// add starts a member.
func (c *counterCluster) add(name, addr, join string) *process {
	c.t.Helper()
	p := &process{name: name, addr: addr, log: &testkit.Log{}, done: make(chan struct{})}
	p.cmd = exec.Command(entityWorker, append([]string{"-name", name, "-bind", addr, "-join", join}, c.args...)...)
	p.cmd.Stderr, p.cmd.Env = p.log, append(os.Environ(), "GOMAXPROCS=1", "PGPASSWORD="+pgtest.Password)
	p.launch(c.t)
	c.members = append(c.members, p)
	return p
}

// waitSettled waits until the given number of members own counters.
func (c *counterCluster) waitSettled(members int) {
	c.t.Helper()
	testkit.EventuallyWithReason(c.t, testkit.Timeout, func() bool { return c.n.TableOf("counter").Len() == members },
		func() string {
			return fmt.Sprintf("%d members own counters; want %d", c.n.TableOf("counter").Len(), members)
		})
}

// run sends calls at a fixed rate until stop is closed.
func (c *counterCluster) run(stop <-chan struct{}) {
	var calls sync.WaitGroup
	var underWay atomic.Int64
	defer calls.Wait()
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for began, sent := time.Now(), 0; ; {
		select {
		case <-tick.C:
		case <-stop:
			return
		}
		for due := int(time.Since(began).Seconds() * c.rate); sent < due; sent++ {
			i := rand.IntN(entityCount)
			if len(c.args) > 0 && underWay.Load() >= cmp.Or(c.backlog, entityBacklog) || !c.busy[i].TryLock() {
				continue
			}
			underWay.Add(1)
			calls.Go(func() {
				defer underWay.Add(-1)
				defer c.busy[i].Unlock()
				c.bump(i, 1)
			})
		}
	}
}

// each adds to every counter.
func (c *counterCluster) each(by int) { c.all(func(i int) { c.bump(i, by) }) }

// all calls f for every counter, concurrently.
func (c *counterCluster) all(f func(i int)) {
	var next atomic.Int64
	var calls sync.WaitGroup
	for range 100 {
		calls.Go(func() {
			for i := next.Add(1) - 1; i < entityCount; i = next.Add(1) - 1 {
				f(int(i))
			}
		})
	}
	calls.Wait()
}

// during applies a membership change while calling 20 of the moving keys every 5 ms. It records
// each key's longest gap between two replies as its pause.
func (c *counterCluster) during(members func([]router.Member) []router.Member, change func()) {
	c.t.Helper()
	owner := func(table *router.Table, i int) string { _, name := table.Lookup(counterKey(i)); return name }
	before := c.n.TableOf("counter")
	next, err := before.With(members(slices.Clone(before.Members())))
	if err != nil {
		c.t.Fatal(err)
	}
	stop, pauses, calls := make(chan struct{}), make(map[int]*time.Duration), sync.WaitGroup{}
	for i := 0; i < entityCount && len(pauses) < 20; i++ {
		if owner(before, i) == owner(next, i) {
			continue
		}
		longest := new(time.Duration)
		pauses[i] = longest
		calls.Go(func() {
			for ended := time.Now(); ; {
				c.busy[i].Lock()
				c.bump(i, 1)
				c.busy[i].Unlock()
				*longest, ended = max(*longest, time.Since(ended)), time.Now()
				select {
				case <-stop:
					return
				case <-time.After(5 * time.Millisecond):
				}
			}
		})
	}
	change()
	<-time.After(500 * time.Millisecond) // keep calling
	close(stop)
	calls.Wait()
	for i, longest := range pauses {
		if owner(c.n.TableOf("counter"), i) != owner(before, i) {
			c.pauses = append(c.pauses, *longest)
		}
	}
}

// joins and leaves return a function that adds or removes the named member.
func joins(name string) func([]router.Member) []router.Member {
	return func(all []router.Member) []router.Member {
		return append(all, router.Member{Name: name, Zone: all[0].Zone, Weight: all[0].Weight})
	}
}

func leaves(name string) func([]router.Member) []router.Member {
	return func(all []router.Member) []router.Member {
		return slices.DeleteFunc(all, func(m router.Member) bool { return m.Name == name })
	}
}

var bump = rpc.NewMethod[int, int]("counter.Bump")

func counterKey(i int) string { return fmt.Sprint("counter-", i) }

// bump adds to counter i and checks the reply against the expected value.
func (c *counterCluster) bump(i, by int) {
	key, began := counterKey(i), time.Now()
	got, err := bump.Call(context.Background(), c.n, &by, rpc.Key(key), rpc.Timeout(testkit.Timeout))
	c.calls.Add(1)
	if err != nil {
		c.failed.Add(1)
		if !rpc.NotExecuted(err) {
			c.unknown[i].Add(int64(by))
		}
		if c.failed.Load() <= 3 {
			c.t.Logf("%s: after %v: %v", key, time.Since(began), err)
		}
		return
	}
	if least := c.counts[i].Load() + int64(by); int64(*got) < least || int64(*got) > least+c.unknown[i].Load() {
		c.wrong.Add(1)
		c.t.Errorf("%s: %d; want %d, and at most %d more", key, *got, least, c.unknown[i].Load())
	}
	c.counts[i].Store(int64(*got))
	c.unknown[i].Store(0)
}

// verify checks all counters against their expected values.
func (c *counterCluster) verify() {
	c.all(func(i int) {
		if len(c.args) == 0 || c.counts[i].Load()+c.unknown[i].Load() > 0 { // else it is not stored
			c.bump(i, 0)
		}
	})
}

// report verifies the counters and logs the measurements.
func (c *counterCluster) report(what string) {
	c.t.Helper()
	calls := c.calls.Load()
	c.verify()
	slices.Sort(c.pauses)
	at := func(share float64) time.Duration { return c.pauses[int(float64(len(c.pauses)-1)*share)] }
	c.t.Logf("%s: %d calls, %d failed, %d lost or doubled; pauses of %d keys that moved: p50 %v, p99 %v, at most %v",
		what, calls, c.failed.Load(), c.wrong.Load(), len(c.pauses), at(0.5), at(0.99), at(1))
	testkit.TargetAtMost(c.t, "p99 of the pauses", at(0.99), 5*time.Second)
}

// Members join and leave while their entities are called. No change is lost, and no call fails.
func TestEntityMoves(t *testing.T) {
	c := startCounterCluster(t)
	stop, ended := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		c.run(stop)
	}()
	changes := int(envUint("ENTITY_MOVES", 6))
	for i := range changes {
		name, p := fmt.Sprint("more-", i), (*process)(nil)
		c.during(joins(name), func() {
			p = c.add(name, freeAddrs(t, 1)[0], c.members[0].addr)
			c.waitSettled(entityNodes + 1)
		})
		c.during(leaves(name), func() {
			if err := p.cmd.Process.Signal(syscall.SIGTERM); err != nil {
				t.Fatal(err)
			}
			if status := p.waitExit(t); status != 0 {
				t.Errorf("%s exited with status %d", p.name, status)
			}
			c.waitSettled(entityNodes)
		})
	}
	close(stop)
	<-ended
	c.report(fmt.Sprintf("%d joins and leaves", changes))
	if c.failed.Load() > 0 {
		t.Error("calls failed")
	}
}

// Owners of durable entities are killed under load. No call fails, although the method is not
// idempotent, and none is lost or applied twice. Only the pauses of kills are reported.
func TestEntityKills(t *testing.T) {
	c := startCounterCluster(t, "-store", onPostgres(t).url)
	stop, began := make(chan struct{}), time.Now()
	var load sync.WaitGroup
	load.Go(func() { c.run(stop) })
	endLoad := sync.OnceFunc(func() { close(stop); load.Wait() })
	defer endLoad()
	kills := int(envUint("ENTITY_KILLS", 6))
	for range kills {
		want := c.calls.Load() + entityRate/2
		testkit.EventuallyWithReason(t, testkit.Timeout, func() bool { return c.calls.Load() >= want },
			func() string { return fmt.Sprintf("%d calls have completed; want %d", c.calls.Load(), want) })
		victim := c.members[1]
		c.members = slices.Delete(c.members, 1, 2)
		c.during(leaves(victim.name), func() {
			victim.kill()
			c.waitSettled(entityNodes - 1)
		})
		c.add(victim.name, victim.addr, c.members[0].addr)
		c.waitSettled(entityNodes)
	}
	endLoad()
	c.report(fmt.Sprintf("%d kills under %.0f calls/s", kills, float64(c.calls.Load())/time.Since(began).Seconds()))
	if c.failed.Load() > 0 {
		t.Error("calls failed")
	}
}
