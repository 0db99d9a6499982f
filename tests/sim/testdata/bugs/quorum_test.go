package bugs

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

var (
	write = rpc.NewMethod[int, struct{}]("register.Write", rpc.Idempotent())
	read  = rpc.NewMethod[struct{}, int]("register.Read", rpc.Idempotent())
)

// serveRegisters keeps a replica of registers whose values are their versions. The bug: the last write to arrive wins.
func serveRegisters(n *node.Node) {
	values := map[string]int{}
	write.Handle(n, func(ctx context.Context, version *int) (*struct{}, error) {
		info, _ := rpc.InfoFrom(ctx)
		locked(func() {
			if !fixed || *version > values[info.Key()] {
				values[info.Key()] = *version
			}
		})
		return nil, nil
	})
	read.Handle(n, func(ctx context.Context, _ *struct{}) (version *int, _ error) {
		info, _ := rpc.InfoFrom(ctx)
		locked(func() { version = new(values[info.Key()]) })
		return version, nil
	})
}

// Two majorities of five nodes overlap as long as no node joins or loses its memory. Each key has one writer at a time.
func TestQuorum(t *testing.T) {
	sim.Test(t, fiveNodes(serveRegisters), func(t *testing.T, c *sim.Cluster) {
		type register struct {
			inUse                 sync.Mutex
			written, acknowledged int
		}
		registers := make([]register, 3)
		faults := []sim.Fault{sim.FaultPause, sim.FaultPartition, sim.FaultCut, sim.FaultLoss, sim.FaultLatency}
		c.Chaos(t, sim.ChaosConfig{Faults: faults}, func(ctx context.Context, n *node.Node, random *rand.Rand) {
			key := random.IntN(len(registers))
			r := &registers[key]
			if !r.inUse.TryLock() {
				return
			}
			defer r.inUse.Unlock()
			majority := []rpc.CallOption{rpc.Owners(fmt.Sprint(key), 5), rpc.Quorum(3), rpc.Timeout(200 * time.Millisecond)}
			replies, err := read.Gather(ctx, n, nil, majority...)
			isCurrent := func(reply rpc.Result[int]) bool { return reply.Err == nil && *reply.Reply >= r.acknowledged }
			if err == nil && !slices.ContainsFunc(replies, isCurrent) {
				t.Errorf("register %d has gone back behind version %d", key, r.acknowledged)
			}
			r.written++
			if _, err := write.Gather(ctx, n, &r.written, majority...); err == nil {
				r.acknowledged = r.written
			}
		})
	})
}
