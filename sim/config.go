package sim

import (
	"cmp"
	"fmt"
	"net/netip"
	"reflect"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/router"
)

const (
	defaultStagger = 20 * time.Millisecond
	defaultNodes   = 3
	defaultSeeds   = 3
)

// Config configures a simulation. The zero value is three nodes in one data centre.
type Config struct {
	// Nodes is the initial number of nodes. Cluster.Add adds more. 0: three.
	Nodes int
	// Seed determines every delay, loss and choice. In Test, 0 picks a different seed each time. A
	// failing test prints its seed.
	Seed uint64
	// Profile tunes failure detection. Zero: membership.LAN.
	Profile membership.Profile
	// Link describes all links. Zero: DefaultLink.
	Link Link
	// Zones are assigned to the nodes round-robin. Empty: no zones.
	Zones []string
	// Table holds the parameters of the ownership table.
	Table router.Params
	// Stagger is the time between the starts of two nodes. 0: 20 ms; negative: all nodes
	// start at once.
	Stagger time.Duration
	// Seeds limits a node's seeds, which are the first other nodes that were started. For each of them that is down
	// when the node starts, it also gets a running node. 0: three.
	Seeds int
	// Setup registers the handlers of a node. It is called before each start of the node, also
	// after a restart. i is the node's index. If Setup panics, that start fails with an error. It
	// may sleep, and call a Dependency. The faults of Chaos for that node then wait until it returns. May be nil.
	Setup func(i int, n *node.Node)
	// Node may modify the configuration of node i before each start, for example to set Rebalance or
	// AppVersion. Name, Bind, Seeds and Network are already set. Do not change Network, but pass it to any other
	// server or client on that node, such as those of net/http and grpc-go. May be nil.
	Node func(i int, cfg *node.Config)
	// Dependencies are the systems outside the mesh that the nodes call. Chaos injects their outages.
	Dependencies []*Dependency
	// AllowLeaks names functions in which goroutines may outlive their node and the test, for a library that cannot stop its
	// own. A name has its package's path, as in a stack trace, and covers the function's closures. The error for a leak gives it.
	AllowLeaks []string
	// CheckMemory makes Test also fail if a node is still in memory after its process has exited. Keep no reference to a node then.
	CheckMemory bool
	// Faults runs the handlers of entities and the steps of workflows twice, drops caches, and replays workflows after
	// each operation, as crashes would. See entity.Faults.
	Faults bool
	// Logger receives the logs of all nodes. Zero: nothing is logged.
	Logger zerolog.Logger
	// Trace is called for every event on the network. It must not use the cluster. May be nil.
	Trace func(Event)
	// Stall is the watchdog timeout, in real time. If virtual time does not advance for that long,
	// the run is aborted with the stacks of all goroutines. 0: one minute.
	Stall time.Duration
}

func (c Config) withDefaults() (Config, error) {
	c.Nodes = cmp.Or(c.Nodes, defaultNodes)
	if c.Nodes < 0 || c.Nodes > maxNodes {
		return c, fmt.Errorf("sim: %d nodes; want 1 to %d", c.Nodes, maxNodes)
	}
	if reflect.ValueOf(c.Logger).IsZero() { // Clients would use slog.Default().
		c.Logger = zerolog.Nop()
	}
	c.Link = cmp.Or(c.Link, DefaultLink())
	c.Stagger = cmp.Or(c.Stagger, defaultStagger)
	if c.Seeds <= 0 {
		c.Seeds = defaultSeeds
	}
	return c, c.Table.Validate()
}

// maxNodes is limited by the number of addresses that hostAddr can produce.
const maxNodes = 1 << 16

// lazyTableNodes is the cluster size at which ownership tables start to be computed on demand.
const lazyTableNodes = 25

// In a cluster of coarseNodes or more, datagram arrival times are rounded to multiples of
// coarseGrain. With 1,000 nodes about six then arrive at once and can be processed in parallel,
// which shortens the run by a quarter on two cores.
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

// clientAddr returns the address of the k-th host that does not belong to a member.
func clientAddr(k int) netip.Addr {
	return netip.AddrFrom4([4]byte{nodeNet, clientHost, byte(k >> 8), byte(k)})
}

func hostPort(addr netip.Addr) string {
	return netip.AddrPortFrom(addr, meshPort).String()
}
