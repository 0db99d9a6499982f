package node

import (
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/simulation/simnet"
)

// A hook is told of a loss while the Handover beside it still fetches the partition. The former
// owner learns all the same that the partition has arrived, and looks for it when it comes back.
func TestLossBeforeAllHooksAreDone(t *testing.T) {
	simulated(t, "", func(t *testing.T, h *harness, _ *simnet.Net) {
		l := &lateLab{h, func() { <-time.After(1800 * time.Millisecond) }, true}
		a, z := l.join("a"), l.join("z")
		agree(t, a, z)
		count(t, a, 1)
		l.slowCall(keyOnTheWay(t, a.Table().Params(), [3]string{"az", "abz", "abcz"}, "zbc"), "")
		b := l.join("b")
		l.serve(b, true, 100*time.Millisecond)
		l.join("c")
		l.serve(z, false, 3*time.Second)
		if err := b.Stop(t.Context()); err != nil {
			t.Fatal(err)
		}
		l.serve(z, true, DefaultHandoverTime)
		if failed := count(t, a, 2); len(failed) > 0 {
			t.Error(failed)
		}
	})
}

// holdBack keeps the hook of a node's Handover from running, as a silent peer would for a while.
func holdBack(n *Node) (resume func()) {
	m := n.routing.findSpace("tally").chain.mover
	swap := func(running bool) (was bool) {
		m.mu.Lock()
		defer m.mu.Unlock()
		was, m.running = m.running, running
		return was
	}
	for swap(true) {
		<-time.After(time.Millisecond)
	}
	return func() { swap(false); m.poke() }
}

// The Handovers of s and y are late. Each has yet to fetch a partition that the hook beside it has
// gained. By the latest table, the other node owns that partition. Neither waits for the other.
func TestLateMoversThatSwapPartitions(t *testing.T) {
	simulated(t, "", func(t *testing.T, h *harness, _ *simnet.Net) {
		l := &lateLab{harness: h, hook: true}
		leaving := []*Node{l.join("v"), l.join("u"), l.join("e")}
		caller, s, y := l.join("h"), l.join("s"), l.join("y")
		agree(t, l.nodes...)
		count(t, caller, 1)
		params := s.Table().Params() // these fail if the names no longer lead to such a swap
		keyOnTheWay(t, params, [3]string{"vueshy", "ueshy", "shy"}, "vsy")
		keyOnTheWay(t, params, [3]string{"ueshy", "eshy", "shy"}, "uys")
		<-time.After(time.Second)
		resumeS, resumeY := holdBack(s), holdBack(y)
		for _, n := range leaving {
			l.serve(n, false, 300*time.Millisecond)
		}
		resumeS()
		resumeY()
		<-time.After(time.Second)
		for _, n := range []*Node{s, y} {
			c := &n.routing.findSpace("tally").chain
			c.mu.Lock()
			owed := len(c.mover.arriving.owed)
			c.mu.Unlock()
			if owed > 0 {
				t.Fatalf("%s has not begun to fetch %d partitions", n.Name(), owed)
			}
		}
		if failed := count(t, caller, 2); len(failed) > 0 {
			t.Error(failed)
		}
	})
}

// Members join while the second of two hooks is busy with a gain. When it is done, they learn who
// has the partitions that they witness.
func TestWitnessesThatJoinDuringAGain(t *testing.T) {
	simulated(t, "", func(t *testing.T, h *harness, _ *simnet.Net) {
		l := &lateLab{harness: h}
		z, a := l.join("z"), l.build(l.config("a"))
		tallied(t, a)
		a.OnOwnership("tally", func(c OwnershipChange) {
			if len(c.Gained) > 0 {
				<-time.After(time.Second)
			}
		})
		if err := a.Start(t.Context()); err != nil {
			t.Fatal(err)
		}
		l.nodes = append(l.nodes, a)
		<-time.After(200 * time.Millisecond)
		b := l.join("b")
		agree(t, z, a, b)
		<-time.After(3 * time.Second)
		c, unknown := &b.routing.findSpace("tally").chain, 0
		c.mu.Lock()
		defer c.mu.Unlock()
		for _, p := range a.Table().Owned("a") {
			if c.records[p].to.name != "a" {
				unknown++
			}
		}
		if unknown > 0 {
			t.Errorf("b does not know who has %d partitions of a", unknown)
		}
	})
}
