package promises

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim/internal/options"
	"github.com/meshnode/meshnode/transport/wire"
)

// Each keyed method has a twin: a batch method that runs the same handler for each item. A caller sends some of its
// requests through the twin, among fillers for other keys. The pool gets only one of the two, because each has its own slots.
// So every promise is checked for items as for calls.

// filler is the Value of an item that only has its owner checked.
const filler = -1

// twins has the twin of each keyed method, by the method's name. The pool's may be nil.
type twins map[string]*rpc.BatchMethod[write, int]

func newTwins(pool *options.Set) twins {
	all := twins{pool.Pool.Name(): pool.PoolBatch}
	for _, single := range []rpc.Method[write, int]{setRegister, putCache, getCache, raiseCounter} {
		all[single.Name()] = new(options.BatchOf(single, rpc.Idempotent()))
	}
	return all
}

// handle serves a method and its twin, if it has one.
func (p *process) handle(single rpc.Method[write, int], fn func(context.Context, *write) (*int, error)) {
	single.Handle(p.node, fn)
	twin := p.twins[single.Name()]
	if twin == nil {
		return
	}
	twin.Handle(p.node, func(ctx context.Context, items []rpc.Item[write]) []rpc.Result[int] {
		request, _ := rpc.InfoFrom(ctx)
		results := make([]rpc.Result[int], len(items))
		for i, item := range items {
			if item.Req.Value == filler {
				continue
			}
			info := rpc.Info{Method: request.Method, Attempt: request.Attempt, Failover: request.Failover, Keyed: true, Partition: item.Partition, Epoch: item.Epoch}
			itemCtx, _ := rpc.WithInfo(ctx, info, item.Key)
			results[i].Reply, results[i].Err = fn(itemCtx, item.Req)
		}
		return results
	})
}

// amongFillers returns a batch with req, and its index.
func amongFillers(rnd *rand.Rand, req write, fillers int) (items []write, index int) {
	for range 1 + fillers {
		items = append(items, write{Key: fmt.Sprint("filler-", rnd.IntN(1000)), Value: filler})
	}
	index = rnd.IntN(len(items))
	items[index] = req
	return items, index
}

// viewClock tells when a node's view has last changed.
type viewClock struct {
	mu        sync.Mutex
	next      <-chan struct{} // closed by the first change after changedAt
	changedAt time.Time
}

func (c *viewClock) set(next <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.next = next
	c.changedAt = time.Now()
}

func (c *viewClock) hasChangedWithin(d time.Duration) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	select {
	case <-c.next:
		return true
	default:
		return c.next == nil || time.Since(c.changedAt) <= d
	}
}

// checkOwner checks that this node may serve a key, just before the handler runs. isFirst is false for the further keys of a batch.
func (p *process) checkOwner(info *rpc.Info, key string, isFirst bool) {
	_, owner := p.node.TableOf(wire.ServiceOf(info.Method)).Lookup(key)
	var sinceAdmission time.Duration
	if isFirst { // A keyed call may have waited for its lease since then, at most until its deadline.
		sinceAdmission = 8 * time.Second
	}
	mayServe := owner == p.node.Name() || info.Failover || info.Spilled || p.views.hasChangedWithin(sinceAdmission)
	p.cfg.Check(invOwner, mayServe, "%s runs %s for %s, which its table gives to %s", p.node.Name(), info.Method, key, owner)
}
