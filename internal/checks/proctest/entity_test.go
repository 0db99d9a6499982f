//go:build process

package proctest

import (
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

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/outbox"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
)

// The entities of command entityworker.
const (
	entityCount   = 100_000
	entityRate    = 2000 // calls per second
	entityNodes   = 5
	entityBacklog = 5000 // durable calls under way at most, in case the disk cannot keep up
)

type (
	storeRequest struct {
		Key     string
		State   []byte
		Version uint64
	}
	storeReply struct {
		State    []byte
		Version  uint64
		Conflict bool
	}
)

// counting is a cluster of processes with counters, and a node of the test that calls them.
type counting struct {
	t       *testing.T
	n       *node.Node
	store   entity.MemoryStore
	box     *outbox.Box // makes the calls durable; may be nil
	args    []string
	members []*process

	counts [entityCount]atomic.Int64 // what the callers know
	doubts [entityCount]atomic.Int64 // calls since then whose outcome is unknown
	busy   [entityCount]sync.Mutex
	calls  atomic.Int64
	failed atomic.Int64
	wrong  atomic.Int64
	pauses []time.Duration // of keys that moved, one for each move
}

func startCounting(t *testing.T, args ...string) *counting {
	t.Helper()
	c := &counting{t: t, args: args}
	addrs := freeAddrs(t, 2)
	first := c.add("node-1", addrs[0], "")
	n, err := node.New(node.Config{Name: "load", Bind: addrs[1], Seeds: []string{first.addr}, Cluster: "entities", Profile: membership.Local, Observer: true})
	if err != nil {
		t.Fatal(err)
	}
	c.n = n
	t.Cleanup(n.Close)
	rpc.NewMethod[storeRequest, storeReply]("store.Load").Handle(n, func(ctx context.Context, r *storeRequest) (*storeReply, error) {
		state, version, err := c.store.Load(ctx, "", r.Key)
		return &storeReply{State: state, Version: version}, err
	})
	rpc.NewMethod[storeRequest, storeReply]("store.Save").Handle(n, func(ctx context.Context, r *storeRequest) (*storeReply, error) {
		version, err := c.store.Save(ctx, "", r.Key, r.State, r.Version)
		return &storeReply{Version: version, Conflict: err != nil}, nil
	})
	if slices.Contains(args, "-data") {
		c.openBox()
	}
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	if err := n.Start(ctx); err != nil {
		t.Fatal(err)
	}
	for i := 2; i <= entityNodes; i++ {
		c.add(fmt.Sprint("node-", i), freeAddrs(t, 1)[0], first.addr)
	}
	c.settle(entityNodes)
	if c.box == nil {
		c.each(0) // so that all of them are in memory, and move
	}
	return c
}

// add starts a member.
func (c *counting) add(name, addr, join string) *process {
	c.t.Helper()
	p := &process{name: name, addr: addr, log: &testkit.Log{}, done: make(chan struct{})}
	p.cmd = exec.Command(entityWorker, append([]string{"-name", name, "-bind", addr, "-join", join}, c.args...)...)
	p.cmd.Stderr, p.cmd.Env = p.log, append(os.Environ(), "GOMAXPROCS=1")
	p.launch(c.t)
	c.members = append(c.members, p)
	return p
}

// settle waits until so many members own counters.
func (c *counting) settle(members int) {
	c.t.Helper()
	eventually(c.t, 30*time.Second, func() bool { return c.n.TableOf("counter").Len() == members },
		func() string {
			return fmt.Sprintf("%d members own counters; want %d", c.n.TableOf("counter").Len(), members)
		})
}

// run sends calls at a fixed rate until stop is closed.
func (c *counting) run(stop <-chan struct{}) {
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
		for due := int(time.Since(began).Seconds() * entityRate); sent < due; sent++ {
			i := rand.IntN(entityCount)
			if c.box != nil && underWay.Load() >= entityBacklog || !c.busy[i].TryLock() {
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

// behind returns how many counters show less than a caller was told.
func (c *counting) behind() int64 {
	var behind atomic.Int64
	c.all(func(i int) {
		if got, err := bump.Call(c.t.Context(), c.n, new(int), rpc.Key(counterKey(i))); err != nil || int64(*got) < c.counts[i].Load() {
			behind.Add(1)
		}
	})
	return behind.Load()
}

// each adds to every counter.
func (c *counting) each(by int) { c.all(func(i int) { c.bump(i, by) }) }

// all calls f for every counter, many at a time.
func (c *counting) all(f func(i int)) {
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

// during makes a change of the members, and calls 20 of the keys that it moves every 5 ms. What
// counts as the pause of a key is the longest time between two answers.
func (c *counting) during(members func([]router.Member) []router.Member, change func()) {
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
	<-time.After(500 * time.Millisecond) // calls go on
	close(stop)
	calls.Wait()
	for i, longest := range pauses {
		if owner(c.n.TableOf("counter"), i) != owner(before, i) {
			c.pauses = append(c.pauses, *longest)
		}
	}
}

// joins and leaves return how a change of one member changes the list.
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

// call adds to a counter: by a durable call if there is a box.
func (c *counting) call(key string, by int) (*int, error) {
	if c.box == nil {
		return bump.Call(context.Background(), c.n, &by, rpc.Key(key), rpc.Timeout(20*time.Second))
	}
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	id, err := bump.Enqueue(ctx, c.box, &by, rpc.Key(key))
	if err != nil {
		return nil, err
	}
	return bump.Await(ctx, c.box, id)
}

// bump makes one call and compares the answer with what is known.
func (c *counting) bump(i, by int) {
	key, began := counterKey(i), time.Now()
	got, err := c.call(key, by)
	c.calls.Add(1)
	if err != nil {
		c.failed.Add(1)
		if !rpc.NotExecuted(err) {
			c.doubts[i].Add(int64(by))
		}
		if c.failed.Load() <= 3 {
			c.t.Logf("%s: after %v: %v", key, time.Since(began), err)
		}
		return
	}
	if least := c.counts[i].Load() + int64(by); int64(*got) < least || int64(*got) > least+c.doubts[i].Load() {
		c.wrong.Add(1)
		c.t.Errorf("%s: %d; want %d, and at most %d more", key, *got, least, c.doubts[i].Load())
	}
	c.counts[i].Store(int64(*got))
	c.doubts[i].Store(0)
}

// report compares all counters with what the callers know, and prints the figures of a run.
func (c *counting) report(what string) {
	c.t.Helper()
	c.each(0)
	slices.Sort(c.pauses)
	at := func(share float64) time.Duration { return c.pauses[int(float64(len(c.pauses)-1)*share)] }
	c.t.Logf("%s: %d calls, %d failed, %d lost or doubled; pauses of %d keys that moved: p50 %v, p99 %v, at most %v",
		what, c.calls.Load(), c.failed.Load(), c.wrong.Load(), len(c.pauses), at(0.5), at(0.99), at(1))
	if at(0.99) > 5*time.Second {
		c.t.Error("keys pause for too long when they move")
	}
}

// Members join and leave while their entities are called. No change is lost, and no call fails.
func TestEntityMoves(t *testing.T) {
	c := startCounting(t)
	stop, ended := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		c.run(stop)
	}()
	changes := int(chaosSetting("ENTITY_MOVES", 6))
	for i := range changes {
		name, p := fmt.Sprint("more-", i), (*process)(nil)
		c.during(joins(name), func() {
			p = c.add(name, freeAddrs(t, 1)[0], c.members[0].addr)
			c.settle(entityNodes + 1)
		})
		c.during(leaves(name), func() {
			if err := p.cmd.Process.Signal(syscall.SIGTERM); err != nil {
				t.Fatal(err)
			}
			if status := p.exit(t); status != 0 {
				t.Errorf("%s ended with status %d", p.name, status)
			}
			c.settle(entityNodes)
		})
	}
	close(stop)
	<-ended
	c.report(fmt.Sprintf("%d joins and leaves", changes))
	if c.failed.Load() > 0 {
		t.Error("calls failed")
	}
}

// Members with stored entities are killed. What a caller was told is never lost, and nothing counts
// twice.
func TestEntityKills(t *testing.T) {
	c := startCounting(t, "-stored")
	stop, ended := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		c.run(stop)
	}()
	kills := int(chaosSetting("ENTITY_KILLS", 6))
	for range kills {
		victim := c.members[1]
		c.members = slices.Delete(c.members, 1, 2)
		c.during(leaves(victim.name), func() {
			victim.kill()
			c.settle(entityNodes - 1)
		})
		c.during(joins(victim.name), func() {
			c.add(victim.name, victim.addr, c.members[0].addr)
			c.settle(entityNodes)
		})
	}
	close(stop)
	<-ended
	eventually(t, 20*time.Second, func() bool { return c.behind() == 0 }, // owners that were passed over hear of it
		func() string { return fmt.Sprintf("%d counters lack a change", c.behind()) })
	c.report(fmt.Sprintf("%d kills", kills))
	if share := float64(c.failed.Load()) / float64(c.calls.Load()); share > 0.01 {
		t.Errorf("%.3f of the calls failed", share)
	}
}
