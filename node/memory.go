package node

import (
	"math"
	"runtime/debug"

	"github.com/meshnode/meshnode/internal/base/membudget"
	"github.com/meshnode/meshnode/internal/observability/metrics"
	"github.com/meshnode/meshnode/node/internal/mprpc"
)

// The default and the lowest value of Limits.Memory, in bytes.
const (
	DefaultMemory = 1 << 30
	MinMemory     = 1 << 20
)

// defaultMemory leaves half of GOMEMLIMIT to the program around the node. A simulation must not depend on
// its process.
func defaultMemory(simulated bool) int64 {
	processLimit := debug.SetMemoryLimit(-1) // A negative value only reads it.
	if simulated || processLimit == math.MaxInt64 {
		return DefaultMemory
	}
	return max(processLimit/2, MinMemory)
}

// maxIncomplete returns the default of transport.Limits.MaxIncomplete. It only has to stop a flood, because admission
// control bounds the calls that wait.
func (l *Limits) maxIncomplete() int {
	const (
		least = 64 << 20 // bytes
		most  = 1 << 30
	)
	return int(min(max(l.Memory/2, least), most))
}

// maxHeldForClients returns the bytes that all MessagePack-RPC clients together may hold.
func (l *Limits) maxHeldForClients() int { return int(min(l.Memory/4, mprpc.DefaultMaxHeld)) }

// isOverMemory reports whether the node holds more in-memory entities than it would let calls create. That follows
// a handoff, which it never refuses.
func (n *core) isOverMemory() bool {
	entities := n.memory.Account(membudget.InMemory)
	return entities.Used() > entities.Share()
}

func (n *core) collectMemory(s *metrics.Sink) {
	usage := n.memory.Usage()
	s.Family("meshnode_memory_limit_bytes", "The node's memory limit, which its consumers divide.")
	s.Gauge(float64(n.memory.Limit()))
	s.Family("meshnode_memory_used_bytes", "Memory that each consumer holds. The caches of states, rows and events normally fill their share. Any other consumer at its share makes work wait, or refuses it.", "consumer")
	for _, u := range usage {
		s.Gauge(float64(u.Used), string(u.Consumer))
	}
	s.Family("meshnode_memory_share_bytes", "Memory that each consumer may hold. The caches divide one share, which shrinks as the other consumers grow.", "consumer")
	for _, u := range usage {
		s.Gauge(float64(u.Share), string(u.Consumer))
	}
	s.Family("meshnode_memory_evictions_total", "Cache entries evicted to stay within the memory limit. A rate near that of the calls means that the working set does not fit.", "consumer")
	for _, u := range usage {
		if u.Evictable {
			s.Counter(u.Evictions, string(u.Consumer))
		}
	}
}
