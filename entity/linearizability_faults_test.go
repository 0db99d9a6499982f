package entity_test

import (
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/simulation/faultstore"
	"github.com/meshnode/meshnode/sim"
)

// healthyStore is a database in the same data center.
func healthyStore() faultstore.Faults {
	return faultstore.Faults{Latency: 200 * time.Microsecond, Jitter: 2 * time.Millisecond}
}

func randomDuration(r *rand.Rand, limit time.Duration) time.Duration {
	return time.Duration(r.Int64N(int64(limit)))
}

// injectFaults runs independent sequences of process, network and store faults for the duration, so
// that they overlap. Each fault is undone before the next of its sequence.
func (s *simulation) injectFaults(t *testing.T, duration time.Duration) {
	var wg sync.WaitGroup
	for i, inject := range []func(*testing.T, *rand.Rand){s.processFault, s.networkFault, s.storeFault} {
		wg.Go(func() {
			r := rand.New(rand.NewPCG(s.seed, uint64(i)))
			for end := time.Now().Add(duration); time.Now().Before(end); {
				time.Sleep(randomDuration(r, 2*time.Second))
				inject(t, r)
			}
		})
	}
	wg.Wait()
}

func (s *simulation) processFault(t *testing.T, r *rand.Rand) {
	c, i, length := s.cluster, r.IntN(simulatedNodes), randomDuration(r, 3*time.Second)
	switch r.IntN(7) {
	case 0, 1:
		c.Crash(i)
	case 2:
		c.PowerOff(i)
	case 3:
		_ = c.Stop(i) // other faults may abort the drain
	case 4: // the spare node joins or leaves
		if i = simulatedNodes; c.Len() == i {
			if _, err := c.Add(); err != nil {
				t.Error(err)
			}
			return
		}
		if c.Node(i) != nil {
			_ = c.Stop(i)
			return
		}
	default: // a stall also holds back the node's requests to the store
		c.Pause(i)
		s.setStoreFaults(i, func(f *nodeStore) { f.paused = true })
		time.Sleep(length * time.Duration(1+r.IntN(2)))
		s.setStoreFaults(i, func(f *nodeStore) { f.paused = false })
		c.Resume(i)
		return
	}
	time.Sleep(length)
	if err := c.Boot(i); err != nil {
		t.Error(err)
	}
}

// networkFault leaves the store reachable, so that both sides of a partition commit.
func (s *simulation) networkFault(_ *testing.T, r *rand.Rand) {
	c, nodes := s.cluster, r.Perm(simulatedNodes)
	undo := c.Heal
	switch r.IntN(6) {
	case 0, 1:
		split := 1 + r.IntN(simulatedNodes-1)
		c.Partition(nodes[:split], nodes[split:])
	case 2:
		c.Isolate(nodes[0])
	case 3:
		undo = c.Change(nodes[:1], nodes[1:3], func(l *sim.Link) { l.Cut = true })
	case 4:
		undo = c.Change(nil, nil, func(l *sim.Link) { l.Loss, l.Latency = 0.05, sim.Uniform(time.Millisecond, 30*time.Millisecond) })
	default:
		for range 10 {
			nodes = r.Perm(simulatedNodes)
			c.Link(nodes[0], nodes[1]).Reset()
			time.Sleep(randomDuration(r, 200*time.Millisecond))
		}
		return
	}
	time.Sleep(randomDuration(r, 6*time.Second))
	undo()
}

// storeFault affects one node or all of them.
func (s *simulation) storeFault(_ *testing.T, r *rand.Rand) {
	faults, length := healthyStore(), randomDuration(r, 3*time.Second)
	switch r.IntN(10) {
	case 0:
		faults.Down = true
	case 1:
		faults.ReadOnly = true
	case 2:
		faults.Full = true
	case 3:
		faults.Stalled, length = true, 2*length
	case 4:
		faults.Jitter = 300 * time.Millisecond
	case 5:
		faults.LostReply = 0.4
	case 6:
		faults.PartialCommit = 0.4
	case 7:
		faults.LateCommit, faults.LateBy = 0.4, 20*time.Millisecond
	case 8: // later than the lifetime of a generated call id
		faults.LateCommit, faults.LateBy = 0.4, 40*time.Second
	default:
		faults.LostReply, faults.PartialCommit, faults.LateCommit, faults.LateBy = 0.1, 0.1, 0.1, time.Second
	}
	affected := r.Perm(len(s.stores))[:[]int{1, len(s.stores)}[r.IntN(2)]]
	for _, i := range affected {
		s.setStoreFaults(i, func(f *nodeStore) { f.faults = faults })
	}
	time.Sleep(length)
	for _, i := range affected {
		s.setStoreFaults(i, func(f *nodeStore) { f.faults = healthyStore() })
	}
}

// nodeStore is a node's connection to the store. simulation.mu guards faults and paused.
type nodeStore struct {
	*faultstore.Store
	faults faultstore.Faults
	paused bool
}

func (s *simulation) setStoreFaults(node int, edit func(*nodeStore)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := s.stores[node]
	edit(n)
	faults := n.faults
	faults.Stalled = faults.Stalled || n.paused
	n.Set(faults)
}
