package scenario

import (
	"slices"
	"sync"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/sim"
)

// addressBook records which addresses each process has heard of. When nodes move, a mesh can fall
// into groups that have no address of each other. No node can heal that. A nil book records
// nothing, and is for scenarios in which that cannot happen.
//
// Invariant: known[i] has the seeds of node i's latest process, and the addresses of the members
// that this process listed at any sample.
type addressBook struct {
	mu    sync.Mutex
	known map[int]map[string]bool
}

func newAddressBook(s *Scenario) *addressBook {
	if s.Join == joinName || !slices.ContainsFunc(s.Timeline, func(f Fault) bool { return f.Do == "move" }) {
		return nil
	}
	return &addressBook{known: map[int]map[string]bool{}}
}

// boot records that a new process of node i begins, with these seeds.
func (b *addressBook) boot(i int, seeds []string) {
	if b == nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.known[i] = map[string]bool{}
	for _, seed := range seeds {
		b.known[i][seed] = true
	}
}

// sample records the members that node i lists now.
func (b *addressBook) sample(i int, n *node.Node) {
	if b == nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, m := range n.Members().Members {
		b.known[i][m.Addr.String()] = true
	}
}

// severed reports whether the live nodes fall into groups that have no address of each other.
func (b *addressBook) severed(c *sim.Cluster) bool {
	if b == nil {
		return false
	}
	apart := map[int]string{} // live nodes that are not known to be connected yet, with their addresses
	for i := range c.Len() {
		if n := c.Node(i); n != nil {
			apart[i] = n.Addr().String()
		}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	for i := range apart {
		b.removeConnectedLocked(apart, i)
		break
	}
	return len(apart) > 0
}

// removeConnectedLocked removes node i from apart, and all that it can find or be found by.
func (b *addressBook) removeConnectedLocked(apart map[int]string, i int) {
	own := apart[i]
	delete(apart, i)
	for j, addr := range apart {
		if b.known[i][addr] || b.known[j][own] {
			b.removeConnectedLocked(apart, j)
		}
	}
}
