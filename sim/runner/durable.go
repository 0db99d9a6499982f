package runner

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/store/builtin"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim/scenario"
)

const (
	// durableExpiry outlasts any run, so that only a clock that the store follows deletes an entity.
	durableExpiry = 12 * time.Hour
	storeTimeout  = 30 * time.Second // of an operator's command
)

// openStore returns the host of a starting node with durable entities.
func (e *entities) openStore(i int, n *node.Node) *entity.Host {
	e.mu.Lock()
	wrong := e.wrongStore[i] > 0
	e.mu.Unlock()
	if wrong {
		return entity.NewHost(n, entity.WithStore(store.NewMemory()))
	}
	s, err := builtin.Open(n, builtin.Config{Dir: "data/store", ReplaceAfter: 10 * time.Second})
	if err != nil {
		panic(err) // fails this start
	}
	return entity.NewHost(n, entity.WithStore(s), entity.RememberStore("data/store-id"))
}

// operate retries an operator's command through any node until it succeeds, and reports whether it has.
func (r *run) operate(name string, command func(n *node.Node, here rpc.CallOption) error) bool {
	var err error
	for end := time.Now().Add(storeTimeout); time.Now().Before(end); pause.Sleep(context.Background(), 500*time.Millisecond) {
		for i := range r.cluster.Len() {
			if n := r.cluster.Node(i); n != nil && !r.cluster.Member(i).Paused() {
				if err = command(n, rpc.Peer(n.Name())); err == nil {
					return true
				}
			}
		}
	}
	r.check.fail(invState, "cannot %s: %v", name, err)
	return false
}

// storeStatus waits until the store accepts writes, and returns its status, or nil.
func (r *run) storeStatus() (status *admin.StoreStatusReply) {
	if !r.operate("find a store that accepts writes", func(n *node.Node, here rpc.CallOption) (err error) {
		if status, err = admin.StoreStatus.Call(context.Background(), n, nil, here); err == nil && (status.Problem != "" || status.Leader == "") {
			err = rpc.Errorf(rpc.Unavailable, "%s", status.Problem)
		}
		return err
	}) {
		return nil
	}
	return status
}

// compareReplicas ends a run that has a store. Only a voter that is down may miss the comparison.
func (r *run) compareReplicas(ctx context.Context) {
	if !r.hasStore || ctx.Err() != nil {
		return
	}
	r.operate("compare the replicas", func(n *node.Node, here rpc.CallOption) error {
		status, err := adminrpc.StoreVerify.Call(ctx, n, nil, here)
		if err != nil {
			return err
		}
		allHealthy := status.Problem == "" && !slices.ContainsFunc(status.Warnings, func(w admin.Warning) bool { return w.Type == admin.ReplicaAtRisk })
		for _, w := range status.Warnings {
			if w.Type == admin.ReplicasDiverged {
				r.check.fail(invState, "%s", w.Text)
			} else if w.Type == admin.NotCompared && allHealthy {
				return errors.New(w.Text)
			}
		}
		return nil
	})
}

func (r *run) initStore() {
	r.hasStore = true
	r.operate("create the store", func(n *node.Node, here rpc.CallOption) error {
		_, err := admin.StoreInit.Call(context.Background(), n, nil, here)
		return err
	})
	r.storeStatus()
}

// applyMistake restarts node i on the wrong store or on an empty disk, until undo is called.
func (r *run) applyMistake(i int, do string) (undo func()) {
	e := r.work.entities
	restart := func(change func()) {
		r.injector.Restart(i, func(i int) error {
			change()
			return r.cluster.Boot(i)
		})
	}
	if do == "new-disk" {
		var restore func()
		restart(func() { restore = r.cluster.ReplaceDisk(i) })
		return func() { restart(restore) }
	}
	count := func(delta int) func() {
		return func() {
			e.mu.Lock()
			defer e.mu.Unlock()
			e.wrongStore[i] += delta
		}
	}
	restart(count(+1))
	return func() { restart(count(-1)) }
}

// loseMajority crashes a majority of the voters, and recovers the store by force. undo starts them again.
func (r *run) loseMajority(ev *scenario.Event) (undo func()) {
	status := r.storeStatus()
	if status == nil {
		return nil
	}
	crash := &scenario.Event{Do: "crash", Fault: ev.Fault}
	for i := range r.cluster.Len() {
		isVoter := func(n admin.StoreNode) bool {
			return n.Node == r.cluster.Member(i).Name && (n.Role == "voter" || n.Role == "leader")
		}
		if slices.ContainsFunc(status.Nodes, isVoter) && len(crash.Nodes) <= status.Replicas/2 {
			crash.Nodes = append(crash.Nodes, i)
		}
	}
	r.truth.begin(crash.Nodes, true, true, time.Now())
	restart := r.apply(crash)
	r.operate("recover the store", func(n *node.Node, here rpc.CallOption) error {
		reply, err := adminrpc.StoreRecover.Call(context.Background(), n, &adminrpc.StoreRecoverRequest{Force: true}, here)
		if err == nil {
			r.work.entities.discardSince(reply.LastWrite)
		}
		return err
	})
	return func() {
		restart()
		r.truth.end(crash.Nodes, true, time.Now())
	}
}

// discardSince excuses the loss of the writes that were acknowledged since t, as a recovery announces it.
func (e *entities) discardSince(t time.Time) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for id, at := range e.ackedAt {
		e.discarded[id] = e.discarded[id] || !at.Before(t)
	}
}
