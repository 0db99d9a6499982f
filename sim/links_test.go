package sim_test

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/sim"
)

// local returns the configuration that most tests of faults use.
func local(nodes int) sim.Config {
	return sim.Config{Nodes: nodes, Seed: 5, Profile: membership.Local, Table: router.Params{Partitions: 1 << 10}, Setup: serveWhere}
}

// awaitTableSize waits until a node routes by a table with count members.
func awaitTableSize(t *testing.T, c *sim.Cluster, i, count int) {
	t.Helper()
	c.Eventually(t, time.Minute, func() error {
		if n := c.Node(i).ClusterTable().Len(); n != count {
			return fmt.Errorf("%s sees %d nodes, want %d", c.Member(i).Name, n, count)
		}
		return nil
	})
}

func TestIsolate(t *testing.T) {
	testsim.Test(t, local(4), func(t *testing.T, c *sim.Cluster) {
		c.Isolate(2)
		for i, count := range []int{3, 3, 1, 3} {
			awaitTableSize(t, c, i, count)
		}
		if c.Divergence() == "" {
			t.Error("they agree")
		}
		c.Heal()
		c.MustConverge(t, time.Minute)
		awaitTableSize(t, c, 2, 4)
	})
}

// A link that is cut in one direction does not split the cluster, because indirect probes succeed.
func TestOneWay(t *testing.T) {
	testsim.Test(t, local(5), func(t *testing.T, c *sim.Cluster) {
		link := c.OneWay(0, 1).Cut()
		if c.Member(0).Reaches(c.Member(1)) || !c.Member(1).Reaches(c.Member(0)) {
			t.Error("the wrong way is cut")
		}
		time.Sleep(30 * time.Second)
		for i := range 5 {
			awaitTableSize(t, c, i, 5)
		}
		link.Restore()
		if !c.Member(0).Reaches(c.Member(1)) {
			t.Error("still cut")
		}
		c.MustConverge(t, time.Minute)
	})
}

// Packets get lost only on the links that were changed.
func TestLoss(t *testing.T) {
	var mu sync.Mutex
	lost := map[string]int{}
	cfg := local(4)
	cfg.Trace = func(e sim.Event) {
		mu.Lock()
		defer mu.Unlock()
		if e.Kind == "lost" {
			lost[e.From+" "+e.To]++
		}
	}
	testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		c.Link(0, 1).Loss(0.3).Set(func(l *sim.Link) {
			l.Duplicate, l.Reorder, l.Jitter, l.Bandwidth = 0.1, 0.1, 5*time.Millisecond, 1<<20
		})
		time.Sleep(time.Minute)
		mu.Lock()
		if len(lost) != 2 || lost["n000 n001"] == 0 || lost["n001 n000"] == 0 {
			t.Errorf("lost: %v", lost)
		}
		mu.Unlock()
		c.MustConverge(t, time.Minute)
		c.Link(0, 1).Loss(1)
		if c.Member(0).Reaches(c.Member(1)) || c.Member(1).Reaches(c.Member(0)) {
			t.Error("all is lost, and something gets through")
		}
	})
}

func TestLatency(t *testing.T) {
	testsim.Test(t, local(3), func(t *testing.T, c *sim.Cluster) {
		key := ownedBy(c, 1, 1)[0]
		takes := func(least, most time.Duration) {
			t.Helper()
			start := time.Now()
			if who := ask(t, c, 0, key); who != "n001" {
				t.Errorf("%s answered", who)
			}
			if took := time.Since(start); took < least || took > most {
				t.Errorf("a call took %v, want %v to %v", took, least, most)
			}
		}
		takes(0, 20*time.Millisecond)
		undo := c.Change([]int{0}, nil, func(l *sim.Link) { l.Latency = sim.Constant(30 * time.Millisecond) })
		takes(30*time.Millisecond, 40*time.Millisecond)
		undo()
		takes(0, 10*time.Millisecond)
		c.Link(0, 1).Latency(sim.Uniform(20*time.Millisecond, 25*time.Millisecond))
		takes(40*time.Millisecond, 60*time.Millisecond)
		c.Link(1, 0).Restore()
		takes(0, 10*time.Millisecond)
		c.Slow(1, 15*time.Millisecond)
		takes(15*time.Millisecond, 100*time.Millisecond)
		c.Slow(1, 0)
		time.Sleep(time.Second)
		takes(0, 10*time.Millisecond)
	})
}

// Connections that break, or no longer carry data, are noticed and replaced.
func TestBrokenConnections(t *testing.T) {
	testsim.Test(t, local(3), func(t *testing.T, c *sim.Cluster) {
		key := ownedBy(c, 1, 1)[0]
		ask(t, c, 0, key)
		c.Link(0, 1).Reset()
		ask(t, c, 0, key)
		c.Link(0, 1).HalfOpen()
		time.Sleep(time.Minute) // until the keepalive notices
		ask(t, c, 0, key)
		c.MustConverge(t, time.Minute)
	})
}
