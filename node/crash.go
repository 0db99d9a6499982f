package node

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport"
	"github.com/meshnode/meshnode/transport/mesh"
)

// maxDowned is how many processes may go down while they serve a call before the call is given up.
// One may be chance. With more, the call is the likely cause, and the next owner that got it would
// go down as well.
const maxDowned = 2

// process identifies one run of a node.
type process struct {
	name string
	boot uint64
}

// victims are the processes whose connections broke while they served one call. Both attempts of a
// hedged call share them.
//
// Invariant: no process is in it twice.
type victims struct {
	mu        sync.Mutex
	processes []process
}

// add adds a process, unless it is already known.
func (v *victims) add(p process) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if !slices.Contains(v.processes, p) {
		v.processes = append(v.processes, p)
	}
}

func (v *victims) all() []process {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.Clone(v.processes)
}

// brokenByPeer reports whether err, of a call with an unknown outcome, means that the process
// serving it ended the connection. It is false for a process that leaves, which announces that
// first. It is also false for one that is silent or cut off, which does not end the connection.
func brokenByPeer(err error) bool {
	return lossOf(err) == brokeUnderCall && !errors.Is(err, mesh.ErrKeepalive) && !isTimeout(err)
}

// fell records a process that ended its connection while it served the call.
func (cc *clientCall) fell(p process) {
	if cc.call.Crashes != nil {
		cc.call.Crashes.Lost(p.name, p.boot)
	}
	if cc.victims == nil {
		cc.victims = new(victims)
	}
	cc.victims.add(p)
}

// poisonous is the error of a call under which so many processes went down that it is not carried
// on; nil: it may be.
func (cc *clientCall) poisonous(ctx context.Context, cause error) *rpc.Error {
	if cc.victims == nil {
		return nil
	}
	broken := cc.victims.all()
	if cc.call.Crashes != nil && len(broken) > 0 { // its caller decides
		return rpc.Errorf(rpc.Unavailable, "outcome of %s unknown: %v", cc.call.Spec.Name(), cause)
	}
	if len(broken) < maxDowned {
		return nil
	}
	ctx, cancel := context.WithDeadline(ctx, cc.due)
	defer cancel()
	var down []string
	for _, p := range broken {
		if cc.calling.routing.wentDown(ctx, p) {
			down = append(down, p.name)
		}
	}
	if len(down) < maxDowned {
		if ctx.Err() != nil {
			return rpc.AsError(cc.ended(ctx))
		}
		return nil
	}
	names := strings.Join(down, ", ")
	cc.calling.stats.add(PoisonCalls)
	cc.calling.log.Warn().Str("method", cc.call.Spec.Name()).Str("key", cc.call.Dest.Key).Strs("nodes", down).
		Msg("nodes went down while they served a call; it is not carried on")
	return rpc.Errorf(rpc.Unavailable, "%d nodes went down while serving %s: %s; the call is not carried on, lest it takes others down with it",
		len(down), cc.call.Spec.Name(), names).After(rpc.NeverRetry)
}

// WentDown reports whether a process is known to have ended. boot tells it from others of its name,
// as membership has it. It may ask at the node's address, and takes no longer than ctx. A
// process that is silent or cut off is not known to have ended.
func (n *Node) WentDown(ctx context.Context, name string, boot uint64) bool {
	return n.routing.wentDown(ctx, process{name, boot})
}

// wentDown reports whether a process is known to have ended: the cluster has lost it, another
// process has its name, or its machine refuses connections in its place. A process that gives no
// answer is not known to have.
func (r *routing) wentDown(ctx context.Context, p process) bool {
	now := r.view.Load().peers[p.name]
	if now == nil || now.boot > p.boot { // boot ids grow with the time of the start
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, max(r.cfg.Limits.ProbeTimeout, aliveFor))
	defer cancel()
	conn, err := now.Probe(ctx)
	switch {
	case err == nil:
		return conn.Peer().Boot != p.boot // gossip may not know it yet
	case ctx.Err() != nil, isTimeout(err), refusedByTheLiving(err):
		return false
	}
	return !errors.Is(err, syscall.EHOSTUNREACH) && !errors.Is(err, syscall.ENETUNREACH)
}

// isTimeout reports whether err means that nothing came in time.
func isTimeout(err error) bool {
	var timed net.Error
	return errors.Is(err, transport.ErrHandshakeTimeout) || errors.As(err, &timed) && timed.Timeout()
}

// turnStream is open while its caller waits for the turn and while it has the turn. The one message
// says that the turn has come.
var turnStream = rpc.NewStream[turnRequest, turnReply]("mesh.Turn", rpc.Unlimited(), rpc.Requires(rpc.RoleAdmin))

type (
	turnRequest struct{}
	turnReply   struct{}
)

// Alone waits for the turn at the node that owns a key. Call done to give it back. One caller in
// the cluster has the turn at a time. It is for calls that may end the process that serves them:
// made in turns, no other such call is in flight when that happens. Other calls are not held up.
//
// ctx bounds the wait only. The turn also ends when this node does. Errors are *rpc.Error.
func (n *Node) Alone(ctx context.Context, key string) (done func(), err error) {
	life, end := context.WithCancel(context.WithoutCancel(ctx))
	waiting := context.AfterFunc(ctx, end)
	s, err := turnStream.Open(life, n, rpc.Key(key), rpc.OwnerOnly())
	if err != nil {
		waiting()
		end()
		if ctx.Err() != nil { // not that life was canceled for it
			err = ctx.Err()
		}
		return nil, rpc.AsError(err)
	}
	done = func() {
		s.Close()
		end()
	}
	if _, err = s.Recv(); err == nil && waiting() {
		return done, nil
	}
	done()
	if err == nil || ctx.Err() != nil {
		err = ctx.Err()
	}
	return nil, rpc.AsError(err)
}

// giveTurns serves turnStream.
func (n *Node) giveTurns() {
	taken := make(chan struct{}, 1)
	turnStream.Handle(n, func(ctx context.Context, s *rpc.ServerStream[turnRequest, turnReply]) error {
		// A gateway is the peer of its clients' streams.
		if about, ok := rpc.InfoFrom(ctx); !ok || about.Peer == "" || about.Caller.Name != about.Peer {
			return rpc.Errorf(rpc.PermissionDenied, "%s is for nodes", turnStream.Name())
		}
		select {
		case taken <- struct{}{}:
		case <-ctx.Done():
			return ctx.Err()
		}
		defer func() { <-taken }()
		if err := s.Send(&turnReply{}); err != nil {
			return err
		}
		_, _ = s.Recv() // returns when the caller is done or gone
		return nil
	})
}
