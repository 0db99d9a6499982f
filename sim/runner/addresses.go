package runner

import (
	"slices"
	"sync"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/sim"
	"github.com/meshnode/meshnode/sim/scenario"
)

// addressBook records the peer addresses that each process has learned. When nodes change address,
// a mesh can split into groups that know no address of each other, which no node can repair. A nil
// addressBook records nothing and is used when that cannot happen.
//
// Invariant: known[i] holds the seeds of node i's latest process and the addresses of all members
// that this process listed in any sample.
type addressBook struct {
	mu    sync.Mutex
	known map[int]map[string]bool
}

func newAddressBook(s *scenario.Scenario) *addressBook {
	if s.Join == scenario.JoinName || !slices.ContainsFunc(s.Timeline, func(f scenario.Fault) bool { return f.Do == "move" }) {
		return nil
	}
	return &addressBook{known: map[int]map[string]bool{}}
}

// boot resets the addresses of node i to the seeds of its new process.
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

// disconnected reports whether the live nodes form groups that know no address of each other.
func (b *addressBook) disconnected(c *sim.Cluster) bool {
	if b == nil {
		return false
	}
	pending := map[int]string{} // live nodes that are not known to be connected yet, with their addresses
	for i := range c.Len() {
		if n := c.Node(i); n != nil {
			pending[i] = n.Addr().String()
		}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	for i := range pending {
		b.removeConnectedLocked(pending, i)
		break
	}
	return len(pending) > 0
}

// removeConnectedLocked removes node i and, transitively, all nodes connected to it from pending.
// Two nodes are connected if either knows the other's address.
func (b *addressBook) removeConnectedLocked(pending map[int]string, i int) {
	own := pending[i]
	delete(pending, i)
	for j, addr := range pending {
		if b.known[i][addr] || b.known[j][own] {
			b.removeConnectedLocked(pending, j)
		}
	}
}
