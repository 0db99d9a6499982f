package entity

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/rpc"
)

// reloadMethod is appended to a kind's name to name the method that reloads an entity from the
// store. It replies true if a fallback owner served it, in which case the owner was not reached.
const reloadMethod = ".ReloadState"

// Notifications are sent in rounds, reloadDelay apart. One that the owner itself does not answer
// successfully within reloadTimeout is sent again in the next round, up to maxReloadAttempts times.
const (
	reloadDelay       = 500 * time.Millisecond
	reloadTimeout     = time.Second
	maxReloadAttempts = 100
)

// reloader notifies owners that this node has written their stored entities during a takeover.
// Otherwise an owner that was only unreachable would serve its stale cached state until its next
// save.
//
// Invariant: keys holds every key whose owner still needs a notification, except those with one in
// flight. It is nil exactly when notifyOwners is not running.
type reloader struct {
	method rpc.Method[struct{}, bool]
	// epoch is incremented when this node gains a partition that no live member held. A crashed
	// owner may have had notifications pending, so all cached states are reloaded. 0 without a
	// store.
	epoch atomic.Uint32

	mu   sync.Mutex
	keys map[string]int // key → failed attempts
}

func (r *registry) serveReload() {
	r.reloads.method = rpc.NewMethod[struct{}, bool](r.name+reloadMethod, rpc.Idempotent(), rpc.Requires(rpc.RoleAdmin))
	r.reloads.method.Handle(r.host.node, func(ctx context.Context, _ *struct{}) (*bool, error) {
		c, err := r.begin(ctx, nil) // the call does not commit, so it drops the cached state
		if c == nil || err != nil {
			return nil, err
		}
		return &c.info.Failover, c.load()
	})
}

// dropIfStale drops a cached state if reloader.epoch has advanced since it was loaded.
func (r *registry) dropIfStale(e *entity) {
	if epoch := r.reloads.epoch.Load(); e.epoch != epoch {
		e.state, e.raw, e.epoch = nil, nil, epoch
	}
}

// scheduleReload queues a notification to the owner of key that this node has written the entity.
func (r *registry) scheduleReload(key string) {
	rl := &r.reloads
	rl.mu.Lock()
	defer rl.mu.Unlock()
	if rl.keys == nil {
		rl.keys = make(map[string]int)
		go r.notifyOwners()
	}
	rl.keys[key] = 0
}

// notifyOwners sends the queued notifications until none are left or the node stops.
func (r *registry) notifyOwners() {
	rl := &r.reloads
	for {
		select {
		case <-time.After(reloadDelay):
		case <-r.host.node.Done():
			return
		}
		rl.mu.Lock()
		keys := rl.keys
		if rl.keys = make(map[string]int); len(keys) == 0 {
			rl.keys = nil
		}
		rl.mu.Unlock()
		if len(keys) == 0 {
			return
		}
		var calls sync.WaitGroup
		slots := make(chan struct{}, maxFanOut)
		for key, attempts := range keys {
			slots <- struct{}{}
			calls.Go(func() {
				defer func() { <-slots }()
				if attempts == maxReloadAttempts || r.notify(key) {
					return
				}
				rl.mu.Lock()
				defer rl.mu.Unlock()
				if _, changed := rl.keys[key]; !changed {
					rl.keys[key] = attempts + 1
				}
			})
		}
		calls.Wait()
	}
}

// notify asks the owner of key to reload the entity, and reports whether the owner itself did.
func (r *registry) notify(key string) bool {
	byFallback, err := r.reloads.method.Call(context.Background(), dispatch.IsolatedCaller{Caller: r.host.node}, nil, rpc.Key(key), rpc.Timeout(reloadTimeout))
	return err == nil && !*byFallback
}
