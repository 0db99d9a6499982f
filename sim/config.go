package sim

import (
	"fmt"
	"net/netip"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/simulation/faultinject"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/router"
)

// Defaults of Config.
const (
	DefaultNodes   = 3
	DefaultStagger = 20 * time.Millisecond
	DefaultSeeds   = 3
)

// Config configures a simulation. The zero value is three nodes in one data centre.
type Config struct {
	// Nodes is how many nodes the cluster starts with. Cluster.Add adds more. 0: DefaultNodes.
	Nodes int
	// Seed determines every delay, loss and choice. In Test, 0 picks a different seed each time. A
	// failing test prints its seed.
	Seed uint64
	// Profile tunes failure detection. Zero: membership.LAN.
	Profile membership.Profile
	// Link describes all links. Zero: DefaultLink.
	Link Link
	// Zones are assigned to the nodes in turn. Empty: no zones.
	Zones []string
	// Table are the parameters of the ownership table.
	Table router.Params
	// Stagger is the time between the starts of two nodes. 0: DefaultStagger; negative: all nodes
	// start at once.
	Stagger time.Duration
	// Seeds is how many of the first nodes each node uses as seeds. 0: DefaultSeeds.
	Seeds int
	// Setup registers the handlers of a node. It is called before each start of the node, also
	// after a restart. i is the node's index. If Setup panics, that start fails with an error. May
	// be nil.
	Setup func(i int, n *node.Node)
	// Node changes the configuration of a node. Name, Bind, Seeds, Network and Sim are already set.
	// Do not change Network and Sim. May be nil.
	Node func(i int, cfg *node.Config)
	// Logger receives the logs of all nodes. Zero: nothing is logged.
	Logger zerolog.Logger
	// Trace is called for every event on the network. It must not use the cluster. May be nil.
	Trace func(Event)
	// Stall is how long virtual time may stand still, measured in real time. After that, the run is
	// ended and the stacks of all goroutines are printed. 0: a minute.
	Stall time.Duration
	// Inside is for package sim/scenario; others leave it zero.
	Inside Inside

	failTest func(error) // set by Test
}

// Inside holds options that only package sim/scenario needs.
type Inside struct {
	// Bugs are planted in the nodes, to show that the checks find them.
	Bugs faultinject.Bugs
	// Published is called for each change of a node's table, before the node uses the new table. It
	// must not use the node. May be nil.
	Published func(i int, old, next *router.Table)
}

func (c Config) withDefaults() (Config, error) {
	if c.Nodes == 0 {
		c.Nodes = DefaultNodes
	}
	if c.Nodes < 0 || c.Nodes > maxNodes {
		return c, fmt.Errorf("sim: %d nodes; want 1 to %d", c.Nodes, maxNodes)
	}
	if c.Link == (Link{}) {
		c.Link = DefaultLink()
	}
	if c.Stagger == 0 {
		c.Stagger = DefaultStagger
	}
	if c.Seeds <= 0 {
		c.Seeds = DefaultSeeds
	}
	return c, c.Table.Validate()
}

// maxNodes is limited by the number of addresses that hostAddr can produce.
const maxNodes = 1 << 16

// manyNodes is the number of nodes from which on tables are computed only when they are needed.
const manyNodes = 25

// In a cluster of coarseNodes or more, datagrams arrive at whole multiples of coarseGrain. With a
// thousand nodes, six then arrive at the same time. Two processors can work on them in parallel,
// which shortens the run by a quarter.
const (
	coarseNodes = 200
	coarseGrain = 100 * time.Microsecond
)

const (
	meshPort   = 7101
	nodeNet    = 10
	clientHost = 200 // second byte of the clients' addresses
)

// hostAddr returns the address of a node: 10.GENERATION.x.y.
func hostAddr(index, generation int) netip.Addr {
	return netip.AddrFrom4([4]byte{nodeNet, byte(generation % clientHost), byte(index >> 8), byte(index)})
}

// nodeName returns the name of a node: n and the index with at least three digits.
func nodeName(index int) string { return fmt.Sprintf("n%03d", index) }

// clientAddr returns the address of the k-th host that does not belong to a member.
func clientAddr(k int) netip.Addr {
	return netip.AddrFrom4([4]byte{nodeNet, clientHost, byte(k >> 8), byte(k)})
}
