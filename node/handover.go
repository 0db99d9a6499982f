package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/meshnode/meshnode/internal/repeats"
	"github.com/meshnode/meshnode/internal/rpcspec"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node/internal/handoff"
)

// DefaultInterruptAfter is the default of Handover.InterruptAfter.
const DefaultInterruptAfter = 5 * time.Second

var (
	// ErrStateLeft is wrapped by the error of Stop and Run if state was not handed off.
	ErrStateLeft = errors.New("state was not handed off")
	// ErrPartialExport is for a Handover.Export that has left out state which it can never write.
	// If Export returns an error that wraps it, the rest of the partition moves. The error is
	// logged and counted, and if the node is leaving, Stop returns it.
	ErrPartialExport = handoff.ErrPartialExport
)

// Handover says how the state that you keep for the keys of a service moves with them. State moves
// by partition: rpc.Info.Partition is that of a key. The functions run concurrently for different
// partitions. While Export, Import or Drop runs, no call runs in that partition, except as
// Interrupt and Takeovers describe. A panic is logged, and counts as an error.
type Handover struct {
	// Export writes the state of a partition that another node owns. It must not change the state,
	// and may run more than once. If it fails, it is retried and the partition's calls wait.
	Export func(partition uint32, w io.Writer) error
	// Import installs the state of a partition before this node serves it. If it fails, it must
	// leave the partition as it was. The sender then keeps the state, and it is retried.
	Import func(a *Arrival) error
	// Drop deletes a partition that another node has imported. May be nil.
	Drop func(partition uint32)
	// Interrupt runs if calls are still in flight InterruptAfter after their partition was closed.
	// Use it to cancel them: the handoff waits until they have returned. May be nil.
	//
	// If it is set, and calls are still running at the drain timeout of Stop, Export and Drop run
	// beside them, to save what they can. Stop then returns ErrStateLeft.
	Interrupt      func(partition uint32)
	InterruptAfter time.Duration // 0: DefaultInterruptAfter
	// Takeovers lets fallback owners serve keys while their owner is unreachable and not yet
	// declared dead. They do so without its state, and their changes are not handed off. Otherwise
	// calls wait.
	Takeovers bool
	// Rate limits what this node sends, in bytes per second. 0: no limit.
	Rate int
}

// Arrival is the argument of Handover.Import.
type Arrival struct {
	Partition uint32
	// State reads what Export has written at the node From. It is nil, and From is empty, if no
	// live member holds the partition: it is new, or its owner was declared dead.
	State io.Reader
	From  string
	// Merge is true if this node holds the partition already. There are two copies after a member
	// was wrongly declared dead, or the network was partitioned. Combine them; they may have a
	// common history.
	Merge bool
	// Conflicts is for Import to set when it merges: the number of keys that had changed in both
	// copies. It is counted, logged and shown in the console.
	Conflicts int
}

// HandOver moves the state of a service with its keys. When this node loses a partition, the calls
// in it finish, Export runs, and Drop runs once the owner has imported the state. Only the drain
// timeout of Stop discards state. Calls wait meanwhile, and fail without being executed at their
// deadline. Keyed streams fail with Unavailable.
//
// Call HandOver once for a service, before Start, on all nodes that serve it. A crash loses the
// state of the node's partitions. docs/handover.md has the details.
func (n *Node) HandOver(service string, h Handover) error {
	switch {
	case !isService(service) || service == meshName:
		return fmt.Errorf("node: bad service name %.128q; want what precedes the last dot of a method's name", service)
	case h.Export == nil || h.Import == nil:
		return errors.New("node: a Handover needs Export and Import")
	case h.InterruptAfter < 0 || h.Rate < 0:
		return errors.New("node: a Handover with a negative InterruptAfter or Rate")
	case n.bodies.limit < handoff.MinBody(n.cfg.Table.Partitions):
		return fmt.Errorf("node: a Handover needs a Limits.Transport.MaxBody of at least %d bytes", handoff.MinBody(n.cfg.Table.Partitions))
	}
	r, id := n.routing, rpcspec.ServiceID(service)
	r.viewMu.Lock()
	defer r.viewMu.Unlock()
	if r.handoffOf(id) != nil {
		return fmt.Errorf("node: the state of %q has a Handover already", service)
	}
	if r.ctx.Err() != nil {
		return ErrStopped
	}
	added := &serviceHandoff{handoff.New(r.ctx, r.handoffConfig(service, h)), h.Takeovers}
	all := map[uint64]*serviceHandoff{id: added}
	maps.Copy(all, r.allHandoffs())
	r.followers.handoffs.Store(&all)
	r.followers.running.Go(added.Run)
	return nil
}

// serviceHandoff is the handoff of one service.
type serviceHandoff struct {
	*handoff.Driver
	takeovers bool
}

func (r *routing) allHandoffs() map[uint64]*serviceHandoff {
	if all := r.followers.handoffs.Load(); all != nil {
		return *all
	}
	return nil
}

// handoffOf returns nil if the state of the service does not move.
func (r *routing) handoffOf(service uint64) *serviceHandoff { return r.allHandoffs()[service] }

func (n *Node) registerHandoff() {
	handoff.Register(n, handoff.Process{Name: n.cfg.Name, Boot: n.boot}, func(service string) *handoff.Driver {
		if h := n.routing.handoffOf(rpcspec.ServiceID(service)); h != nil {
			return h.Driver
		}
		return nil
	})
}

var handoffCounters = map[handoff.Stat]Counter{
	handoff.Sent: PartitionsSent, handoff.Received: PartitionsReceived, handoff.Lost: PartitionsOrphaned,
	handoff.Failed: HandoverFailures, handoff.Interrupted: HandoverInterrupts,
}

func (r *routing) handoffConfig(service string, h Handover) handoff.Config {
	log := repeats.Bound(r.log.With().Str("service", service).Logger(), 20)
	state := handoff.State{Export: h.Export, Drop: h.Drop, Interrupt: h.Interrupt}
	if h.Drop == nil {
		state.Drop = func(uint32) {}
	}
	state.Import = func(partition uint32, from string, state io.Reader, merge bool) error {
		a := &Arrival{Partition: partition, State: state, From: from, Merge: merge}
		if err := h.Import(a); err != nil || !merge {
			return err
		}
		r.stats.add(PartitionsMerged)
		r.stats.counts[MergeConflicts].Add(uint64(max(a.Conflicts, 0)))
		if r.journal.merged(from, max(a.Conflicts, 0)) {
			log.Warn().Str("member", from).Msg("merging a member's copies of partitions that this node holds too")
		}
		return nil
	}
	return handoff.Config{
		Service: service, Self: handoff.Process{Name: r.cfg.Name, Boot: r.boot}, Partitions: r.cfg.Table.Partitions,
		State: state, InterruptAfter: cmp.Or(h.InterruptAfter, DefaultInterruptAfter), Rate: h.Rate, Mesh: r.mesh, Log: log,
		Cluster: func() handoff.Cluster { return r.view.Load().clusterOf(rpcspec.ServiceID(service)) },
		Guard:   func(what string, f func() error, done func(error)) { r.guard(what+" of "+service, f, done) },
		Count:   func(s handoff.Stat) { r.stats.add(handoffCounters[s]) },
	}
}

// clusterOf returns the members that may hold state of a service, whether they own keys or not.
func (v *view) clusterOf(service uint64) handoff.Cluster {
	c := handoff.Cluster{Table: v.announced(service), Changed: v.changed}
	if !v.joined {
		c.Table, _ = v.table.With(nil) // a table without members can always be made
	}
	for i := range v.members.Members {
		m := &v.members.Members[i]
		if serves, _ := m.Services.Has(service); serves {
			c.Members = append(c.Members, handoff.Process{Name: m.Name, Boot: m.Boot})
			c.Successor = c.Successor || m.Name != v.members.Self && (m.State == membership.StateJoining || m.State == membership.StateStandby)
		}
	}
	return c
}

// drainHandoffs waits until this node has handed off its state, or ctx is done.
func (r *routing) drainHandoffs(ctx context.Context) error {
	all := r.allHandoffs()
	results := make(chan error, len(all))
	for _, h := range all {
		go func() { results <- h.Drain(ctx) }()
	}
	var left []string
	for range all {
		if err := <-results; err != nil {
			left = append(left, err.Error())
		}
	}
	if left == nil {
		return nil
	}
	slices.Sort(left)
	return fmt.Errorf("%w: %s", ErrStateLeft, strings.Join(left, "; "))
}

// HandoffWait is a group of partitions that a node holds or owns, and does not serve yet.
type HandoffWait struct {
	Service    string `json:"service"`
	Partitions int    `json:"partitions"`
	// Reason is what they wait for: "calls" (in flight here), "send" (Node's acknowledgment),
	// "receive" (state from Node), "confirm" (Node's confirmation that it holds no state), "import"
	// (Handover.Import) or "owner" (any member to own them).
	Reason string `json:"reason"`
	Node   string `json:"node,omitempty"`
	Error  string `json:"error,omitempty"` // the latest failure
	Text   string `json:"text"`            // all of this as a phrase
}

// handoffWaits returns the waits of one service, or of all for the mesh itself.
func (r *routing) handoffWaits(service uint64) (all []HandoffWait) {
	for id, h := range r.allHandoffs() {
		if id != service && service != meshService() {
			continue
		}
		for _, w := range h.Waits() {
			one := HandoffWait{Service: h.Service(), Partitions: w.Partitions, Reason: w.Reason, Node: w.Node, Text: w.String()}
			if w.Err != nil {
				one.Error = w.Err.Error()
			}
			all = append(all, one)
		}
	}
	slices.SortStableFunc(all, func(a, b HandoffWait) int { return strings.Compare(a.Service, b.Service) })
	return all
}
