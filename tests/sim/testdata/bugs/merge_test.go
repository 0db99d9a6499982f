package bugs

import (
	"context"
	"encoding/json"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

var (
	visit    = rpc.NewMethod[int, struct{}]("page.Visit", rpc.Idempotent())
	visitors = rpc.NewMethod[struct{}, map[int]bool]("page.Visitors", rpc.Idempotent())
)

// servePages keeps the set of each partition's visitors. The bug: an arriving copy overwrites the local one.
func servePages(n *node.Node) {
	sets := map[uint32]map[int]bool{}
	add := func(partition uint32, visitors map[int]bool) {
		if sets[partition] == nil {
			sets[partition] = map[int]bool{}
		}
		maps.Copy(sets[partition], visitors)
	}
	visit.Handle(n, func(ctx context.Context, visitor *int) (*struct{}, error) {
		info, _ := rpc.InfoFrom(ctx)
		locked(func() { add(info.Partition, map[int]bool{*visitor: true}) })
		return nil, nil
	})
	visitors.Handle(n, func(ctx context.Context, _ *struct{}) (set *map[int]bool, _ error) {
		info, _ := rpc.InfoFrom(ctx)
		locked(func() { set = new(maps.Clone(sets[info.Partition])) })
		return set, nil
	})
	must(n.OnHandoff("page", node.Handoff{
		Export: func(partition uint32, w io.Writer) error {
			var set map[int]bool
			locked(func() { set = sets[partition] })
			return json.NewEncoder(w).Encode(set)
		},
		Import: func(a *node.Arrival) error {
			if a.State == nil {
				return nil
			}
			var set map[int]bool
			if err := json.NewDecoder(a.State).Decode(&set); err != nil {
				return err
			}
			locked(func() {
				if !fixed {
					delete(sets, a.Partition)
				}
				add(a.Partition, set)
			})
			return nil
		},
		Drop: func(partition uint32) { locked(func() { delete(sets, partition) }) },
	}))
}

// State in memory survives all faults in which no process exits.
func TestMerge(t *testing.T) {
	sim.Test(t, fiveNodes(servePages), func(t *testing.T, c *sim.Cluster) {
		var last atomic.Int64
		acknowledged := map[string][]int{}
		faults := []sim.Fault{sim.FaultJoin, sim.FaultPause, sim.FaultPartition, sim.FaultCut, sim.FaultLoss, sim.FaultLatency}
		c.Chaos(t, sim.ChaosConfig{Faults: faults}, func(ctx context.Context, n *node.Node, r *rand.Rand) {
			key, visitor := randomKey(r), int(last.Add(1))
			if _, err := visit.Call(ctx, n, &visitor, rpc.Key(key)); err == nil {
				locked(func() { acknowledged[key] = append(acknowledged[key], visitor) })
			}
		})
		for key, want := range acknowledged {
			got, err := visitors.Call(t.Context(), c.Node(0), nil, rpc.Key(key))
			must(err)
			if lost := slices.DeleteFunc(want, func(visitor int) bool { return (*got)[visitor] }); len(lost) > 0 {
				t.Fatalf("%s has lost %d visitors", key, len(lost))
			}
		}
	})
}
