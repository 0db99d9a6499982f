package outbox

import (
	"fmt"
	"slices"
	"sync"

	"github.com/meshnode/meshnode/internal/rpcspec"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// A unit is a partition of one service. Its state moves as a whole, to the node that owns the
// partition by the table of the service. Its number has the id of the service (rpcspec.ServiceID) above
// the partition, so all boxes number it alike.
const unitShift = 24 // more than the largest number of partitions takes

func unitOf(service uint64, partition uint32) uint64 { return service<<unitShift | uint64(partition) }

// partitionOf returns the partition of a unit.
func partitionOf(unit uint64) uint32 { return uint32(unit & (1<<unitShift - 1)) }

// services are the services whose handlers keep state in a box.
//
// Invariant: names is sorted. It is replaced, never changed.
type services struct {
	mu    sync.Mutex
	names []string
}

// add records a service. It reports whether it is new.
func (s *services) add(name string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	at, known := slices.BinarySearch(s.names, name)
	if !known {
		s.names = slices.Insert(slices.Clone(s.names), at, name)
	}
	return !known
}

func (s *services) all() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.names
}

// nameOf returns the service of a unit, or "" if no handler here belongs to it.
func (s *services) nameOf(unit uint64) string {
	for _, name := range s.all() {
		if rpcspec.ServiceID(name) == unit>>unitShift {
			return name
		}
	}
	return ""
}

// text describes a unit for people.
func (s *services) text(unit uint64) string {
	if name := s.nameOf(unit); name != "" {
		return fmt.Sprintf("partition %d of %s", partitionOf(unit), name)
	}
	return fmt.Sprintf("partition %d", partitionOf(unit))
}

// ownerOf returns the node that owns a unit by n's tables, or "" if nobody serves the service.
func ownerOf(n *node.Node, unit uint64) string {
	return n.Internal().TableOf(unit >> unitShift).Owner(partitionOf(unit))
}

// ownedBy returns the units that a node owns by its own tables, ascending. The state store writes
// many of them much faster in their order.
func (s *services) ownedBy(n *node.Node) (units []uint64) {
	for _, name := range s.all() {
		for _, p := range n.TableOf(name).Owned(n.Name()) {
			units = append(units, unitOf(rpcspec.ServiceID(name), p))
		}
	}
	slices.Sort(units)
	return units
}

// unitOfCall returns the unit of the call that a handler serves.
func unitOfCall(info *rpc.Info) uint64 {
	return unitOf(rpcspec.ServiceID(rpcspec.ServiceOf(info.Method)), info.Partition)
}
