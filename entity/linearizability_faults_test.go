package entity_test

import (
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/internal/checks/faultstore"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/sim"
)

// healthyStore is a database in the same data center.
func healthyStore() faultstore.Faults {
	return faultstore.Faults{Latency: 200 * time.Microsecond, Jitter: 2 * time.Millisecond}
}

func randomDuration(r *rand.Rand, limit time.Duration) time.Duration {
	return time.Duration(r.Int64N(int64(limit)))
}

// fault injects a random fault, and returns when it has undone it.
type fault func(*testing.T, *rand.Rand)

// injectFaults runs an independent sequence of each kind of fault, so that they overlap.
func (s *simulation) injectFaults(t *testing.T, faults []fault) {
	var wg sync.WaitGroup
	for i, inject := range faults {
		wg.Go(func() {
			r := rand.New(rand.NewPCG(s.seed, uint64(i)))
			for end := time.Now().Add(faultDuration); time.Now().Before(end); {
				time.Sleep(randomDuration(r, 2*time.Second))
				inject(t, r)
			}
		})
	}
	wg.Wait()
}

// awaitCalls waits for the calls that their callers have abandoned, which may still arrive and commit.
func (s *simulation) awaitCalls(t *testing.T) {
	s.cluster.MustConverge(t, 2*time.Minute)
	time.Sleep(20 * time.Second)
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
	default:
		c.Pause(i)
		s.stores.stall(i, true)
		time.Sleep(length * time.Duration(1+r.IntN(2)))
		s.stores.stall(i, false)
		c.Resume(i)
		return
	}
	time.Sleep(length)
	if err := c.Boot(i); err != nil {
		t.Error(err)
	}
}

// networkFault injects a random network fault. An external store stays reachable, so both sides of a
// partition can commit.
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

// memoryStores are faulty connections to a store.Memory, which stands for an external database.
type memoryStores struct {
	sim     *simulation
	backend store.Store
	mu      sync.Mutex
	stores  []*nodeStore // by node
}

// newMemoryStores gives two of three seeds a store whose clock is minutes away from that of the nodes.
func newMemoryStores(sim *simulation) simulatedStores {
	s := &memoryStores{sim: sim, backend: faultstore.Skew(store.NewMemory(), []time.Duration{0, 5 * time.Minute, -5 * time.Minute}[sim.seed%3])}
	for i := range simulatedNodes + 1 {
		s.stores = append(s.stores, &nodeStore{Store: faultstore.New(s.backend, sim.seed<<8+uint64(i))})
		s.setStoreFaults(i, func(n *nodeStore) { n.faults = healthyStore() })
	}
	return s
}

func (s *memoryStores) open(i int, _ *node.Node) store.Store { return s.stores[i] }

func (s *memoryStores) start(*testing.T) []fault {
	return []fault{s.sim.processFault, s.sim.networkFault, s.storeFault}
}

func (s *memoryStores) stall(i int, stalled bool) {
	s.setStoreFaults(i, func(f *nodeStore) { f.paused = stalled })
}

func (s *memoryStores) settle(t *testing.T) (store.Store, error) {
	s.sim.awaitCalls(t)
	for _, n := range s.stores {
		n.Wait()
	}
	return s.backend, nil
}

// storeFault affects one node or all of them.
func (s *memoryStores) storeFault(_ *testing.T, r *rand.Rand) {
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

// nodeStore is a node's connection to the store. memoryStores.mu guards faults and paused.
type nodeStore struct {
	*faultstore.Store
	faults faultstore.Faults
	paused bool
}

func (s *memoryStores) setStoreFaults(node int, edit func(*nodeStore)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := s.stores[node]
	edit(n)
	faults := n.faults
	faults.Stalled = faults.Stalled || n.paused
	n.Set(faults)
}
