package simworkload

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
	"github.com/meshnode/meshnode/sim/runner"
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

// operator runs the commands of the built-in store.
type operator struct{ env *runner.Env }

// operate retries an operator's command through any node until it succeeds, and reports whether it has.
func (o operator) operate(name string, command func(n *node.Node, here rpc.CallOption) error) bool {
	var err error
	for end := time.Now().Add(storeTimeout); time.Now().Before(end); pause.Sleep(context.Background(), 500*time.Millisecond) {
		for i := range o.env.Cluster().Len() {
			if n := o.env.Cluster().Node(i); n != nil && !o.env.Cluster().Member(i).Paused() {
				if err = command(n, rpc.Peer(n.Name())); err == nil {
					return true
				}
			}
		}
	}
	o.env.Check(runner.WritesSurvive, false, "cannot %s: %v", name, err)
	return false
}

// storeStatus waits until the store accepts writes, and returns its status, or nil.
func (o operator) storeStatus() (status *admin.StoreStatusReply) {
	if !o.operate("find a store that accepts writes", func(n *node.Node, here rpc.CallOption) (err error) {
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
func (o operator) compareReplicas(ctx context.Context) {
	if ctx.Err() != nil {
		return
	}
	o.operate("compare the replicas", func(n *node.Node, here rpc.CallOption) error {
		status, err := adminrpc.StoreVerify.Call(ctx, n, nil, here)
		if err != nil {
			return err
		}
		allHealthy := status.Problem == "" && !slices.ContainsFunc(status.Warnings, func(w admin.Warning) bool { return w.Type == admin.ReplicaAtRisk })
		for _, w := range status.Warnings {
			if w.Type == admin.ReplicasDiverged {
				o.env.Check(runner.WritesSurvive, false, "%s", w.Text)
			} else if w.Type == admin.NotCompared && allHealthy {
				return errors.New(w.Text)
			}
		}
		return nil
	})
}

func (o operator) initStore() {
	o.operate("create the store", func(n *node.Node, here rpc.CallOption) error {
		_, err := admin.StoreInit.Call(context.Background(), n, nil, here)
		return err
	})
	o.storeStatus()
}

func (e *entities) Apply(ev *scenario.Event) (undo func()) {
	if ev.Do == "lose-majority" {
		return e.loseMajority(ev)
	}
	var undos []func()
	for _, i := range ev.Nodes {
		undos = append(undos, e.applyMistake(i, ev.Do))
	}
	return func() {
		for _, undo := range undos {
			undo()
		}
	}
}

// applyMistake restarts node i on the wrong store or on an empty disk, until undo is called.
func (e *entities) applyMistake(i int, do string) (undo func()) {
	restart := func(change func()) { e.env.Restart(i, change) }
	if do == "new-disk" {
		var restore func()
		restart(func() { restore = e.env.Cluster().ReplaceDisk(i) })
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
func (e *entities) loseMajority(ev *scenario.Event) (undo func()) {
	o := e.operator
	status := o.storeStatus()
	if status == nil {
		return nil
	}
	crash := &scenario.Event{Do: "crash", Fault: ev.Fault}
	for i := range o.env.Cluster().Len() {
		isVoter := func(n admin.StoreNode) bool {
			return n.Node == o.env.Cluster().Member(i).Name && (n.Role == "voter" || n.Role == "leader")
		}
		if slices.ContainsFunc(status.Nodes, isVoter) && len(crash.Nodes) <= status.Replicas/2 {
			crash.Nodes = append(crash.Nodes, i)
		}
	}
	end := e.env.MarkFaulty(crash.Nodes, true)
	restart := e.env.Inject(crash)
	o.operate("recover the store", func(n *node.Node, here rpc.CallOption) error {
		reply, err := adminrpc.StoreRecover.Call(context.Background(), n, &adminrpc.StoreRecoverRequest{Force: true}, here)
		if err == nil {
			e.discardSince(reply.LastWrite)
		}
		return err
	})
	return func() {
		restart()
		end()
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
