//go:build process && linux

package entities

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/tests/entityfixture"
	"github.com/meshnode/meshnode/entity/tests/workload"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/tests/fixture"
)

const (
	entityNodes = 5
	entityRate  = 2000 // calls per second
)

// pauseMeter measures for how long the keys that move are unavailable.
type pauseMeter struct {
	*entityfixture.Cluster
	counters *workload.Counters
	pauses   []time.Duration
}

// during applies a membership change while calling 20 of the moving keys every 5 ms. It records
// each key's longest gap between two replies as its pause.
func (c *pauseMeter) during(members func([]router.Member) []router.Member, change func()) {
	c.T.Helper()
	owner := func(table *router.Table, i int) string { _, name := table.Lookup(workload.CounterKey(i)); return name }
	before := c.Local.TableOf("counter")
	next, err := before.With(members(slices.Clone(before.Members())))
	if err != nil {
		c.T.Fatal(err)
	}
	stop, pauses, calls := make(chan struct{}), make(map[int]*time.Duration), sync.WaitGroup{}
	for i := 0; i < workload.CounterCount && len(pauses) < 20; i++ {
		if owner(before, i) == owner(next, i) {
			continue
		}
		longest := new(time.Duration)
		pauses[i] = longest
		calls.Go(func() {
			for ended := time.Now(); ; {
				c.counters.Increment(i)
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
		if owner(c.Local.TableOf("counter"), i) != owner(before, i) {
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

func (c *pauseMeter) report() {
	slices.Sort(c.pauses)
	at := func(share float64) time.Duration { return c.pauses[int(float64(len(c.pauses)-1)*share)] }
	c.T.Logf("pauses of %d keys that moved: p50 %v, p99 %v, at most %v", len(c.pauses), at(0.5), at(0.99), at(1))
	testkit.TargetAtMost(c.T, "p99 of the pauses", at(0.99), 5*time.Second)
}

// Members join and leave while their entities are called. No change is lost, and no call fails.
func TestEntityMoves(t *testing.T) {
	c := workload.StartEntityWorkers(t, entityNodes, 0, fixture.Config{})
	counters := workload.StartCounters(c, entityRate, workload.CounterCount)
	meter := &pauseMeter{Cluster: c, counters: counters}
	for i := range testkit.Size(2, 6) {
		name := fmt.Sprint("node-", entityNodes+1+i)
		meter.during(joins(name), func() {
			c.Add()
			c.AwaitOwners("counter")
		})
		meter.during(leaves(name), func() {
			c.Named(name).Terminate()
			c.AwaitOwners("counter")
		})
	}
	counters.Check()
	meter.report()
}

// Owners of durable entities are killed under load. No call fails, although the method is not
// idempotent, and none is lost or applied twice. Only the pauses of kills are reported.
func TestEntityKills(t *testing.T) {
	c := workload.StartEntityWorkers(t, entityNodes, 0, fixture.Config{Store: entityfixture.Postgres(t)})
	counters := workload.StartCounters(c, entityRate, 5000)
	meter := &pauseMeter{Cluster: c, counters: counters}
	for kill := range 6 {
		counters.AwaitCalls(entityRate / 2)
		victim := c.Node(kill % entityNodes)
		meter.during(leaves(victim.Name), func() {
			victim.Kill()
			c.AwaitOwners("counter")
		})
		victim.Start()
		c.AwaitOwners("counter")
	}
	counters.Check()
	meter.report()
}
