package runner

import (
	"slices"
	"strings"
	"sync"

	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
	"github.com/meshnode/meshnode/sim/scenario"
	"github.com/meshnode/meshnode/transport/wire"
)

// splitKeys finds the keys that two nodes have served while each took itself for the owner. It is safe for concurrent use.
//
// Invariant: the slices in tables are immutable, so each key can keep the one of its latest call.
type splitKeys struct {
	cluster *sim.Cluster

	mu     sync.Mutex
	tables map[string][]*router.Table // of the latest sample, by service and node; nil for a node that is down
	latest map[serviceKey]servedCall
	split  map[serviceKey]bool
}

type serviceKey struct{ service, key string }

// servedCall is a call that a node has served as the owner, with the tables that all nodes had then.
type servedCall struct {
	node   int
	tables []*router.Table
}

func newSplitKeys(c *sim.Cluster) *splitKeys {
	return &splitKeys{cluster: c, tables: map[string][]*router.Table{}, latest: map[serviceKey]servedCall{}, split: map[serviceKey]bool{}}
}

func (s *splitKeys) tableOf(i int, service string) *router.Table {
	if n := s.cluster.Node(i); n != nil {
		return n.TableOf(service)
	}
	return nil
}

func (s *splitKeys) sample(service string) {
	tables := make([]*router.Table, s.cluster.Len())
	for i := range tables {
		tables[i] = s.tableOf(i, service)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !slices.Equal(tables, s.tables[service]) {
		s.tables[service] = tables
	}
}

// served records a call on node i. The key has two owners if the node that served the previous call still claims the
// key, and node i already claimed the key at that call. A key that merely moves fails one of these conditions.
func (s *splitKeys) served(i int, info *rpc.Info) {
	if info.Failover {
		return
	}
	id := serviceKey{wire.ServiceOf(info.Method), strings.Clone(info.Key())}
	claims := func(node int, t *router.Table) bool {
		return t != nil && t.Owner(info.Partition) == scenario.NodeName(node)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	previous := s.latest[id]
	s.latest[id] = servedCall{i, s.tables[id.service]}
	if previous.node == i || i >= len(previous.tables) {
		return
	}
	if claims(previous.node, s.tableOf(previous.node, id.service)) && claims(i, previous.tables[i]) {
		s.split[id] = true
	}
}

func (s *splitKeys) count() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.split)
}
