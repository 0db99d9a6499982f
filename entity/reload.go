package entity

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/rpc"
)

// reloadMethod is the name of the method that makes an entity load its state again, behind that of
// its kind. The reply says whether only a node in the place of the owner has done so.
const reloadMethod = ".ReloadState"

// An owner is told reloadPause after the change. If it does not answer within reloadPatience, it is
// told again after the same pause, at most reloadTries times.
const (
	reloadPause    = 500 * time.Millisecond
	reloadPatience = time.Second
	reloadTries    = 100
)

// reloads tells owners that their stored entities were changed in their place. Otherwise an owner
// that was alive after all would show its former state until it saves.
//
// Invariant: keys has each key whose owner may not know yet, but for those that are being told. It
// is nil while nobody tells.
type reloads struct {
	method rpc.Method[struct{}, bool]
	// epoch grows when a member has crashed. It may have had changes to tell of, so all states from
	// before are loaded again. It stays 0 without a store.
	epoch atomic.Uint32

	mu   sync.Mutex
	keys map[string]int // to how often that was tried
}

func (p *population) serveReload() {
	p.reloads.method = rpc.NewMethod[struct{}, bool](p.name+reloadMethod, rpc.Idempotent(), rpc.Requires(rpc.RoleAdmin))
	p.reloads.method.Handle(p.host.node, func(ctx context.Context, _ *struct{}) (*bool, error) {
		c, err := p.begin(ctx, nil) // at the end of the call, a state that was not kept leaves memory
		if c == nil || err != nil {
			return nil, err
		}
		return &c.about.Failover, c.load()
	})
}

// dropDoubtful takes a stored state out of memory if a member has crashed since it came.
func (p *population) dropDoubtful(e *entity) {
	if epoch := p.reloads.epoch.Load(); e.epoch != epoch {
		e.state, e.raw, e.epoch = nil, nil, epoch
	}
}

// passOn sees to it that the owner of a key notices that this node has changed the entity.
func (p *population) passOn(key string) {
	r := &p.reloads
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.keys == nil {
		r.keys = make(map[string]int)
		go p.tellOwners()
	}
	r.keys[key] = 0
}

// tellOwners runs until all owners know.
func (p *population) tellOwners() {
	r := &p.reloads
	for {
		select {
		case <-time.After(reloadPause):
		case <-p.host.node.Done():
			return
		}
		r.mu.Lock()
		keys := r.keys
		if r.keys = make(map[string]int); len(keys) == 0 {
			r.keys = nil
		}
		r.mu.Unlock()
		if len(keys) == 0 {
			return
		}
		var calls sync.WaitGroup
		room := make(chan struct{}, atOnce)
		for key, tries := range keys {
			room <- struct{}{}
			calls.Go(func() {
				defer func() { <-room }()
				if tries == reloadTries || p.told(key) {
					return
				}
				r.mu.Lock()
				defer r.mu.Unlock()
				if _, changed := r.keys[key]; !changed {
					r.keys[key] = tries + 1
				}
			})
		}
		calls.Wait()
	}
}

// told reports whether the owner of a key has loaded the state again.
func (p *population) told(key string) bool {
	standing, err := p.reloads.method.Call(context.Background(), dispatch.OwnCalls{Caller: p.host.node}, nil, rpc.Key(key), rpc.Timeout(reloadPatience))
	return err == nil && !*standing
}
