package node

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/internal/mesh"
	"github.com/meshnode/meshnode/internal/metrics"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport"
)

// ClientConfig says how a Client connects. The zero value works.
type ClientConfig struct {
	Cluster string            // refuse nodes of any other cluster; empty: accept any
	Network transport.Network // nil: the operating system
	Timeout time.Duration     // for calls that have no deadline; 0: DefaultCallTimeout
	TLS     *transport.TLS    // nil: plain streams, which clusters with TLS refuse
	Limits  transport.Limits  // zero fields: the transport's defaults
	Logger  zerolog.Logger    // zero: nothing is logged
	// HomeOnly makes every call go by the node that the client is connected to. Streams to a key or
	// a peer are refused then. It is for networks where the client reaches no other node.
	HomeOnly bool
	// Interceptors run around the calls that the client makes. The first is the outermost.
	Interceptors []rpc.ClientInterceptor
}

// Client makes calls from outside the mesh. It is no member, owns nothing, and needs no port and no
// gossip key.
//
// It is connected to one node, its home, which tells it who the members are. Calls to a key or a
// peer go straight there, and are retried, hedged and taken over as those of a node are. If only
// the home can be reached, it carries them. Calls to rpc.Any are served by the home. When the home
// goes away, another node takes its place.
type Client struct {
	n        *Node // makes the calls that go straight to their node
	peer     atomic.Pointer[mesh.Peer]
	timeout  time.Duration
	bodies   bodies
	started  time.Time
	homeOnly bool
	homes    homes // guarded by moving

	moving    chan struct{} // full while somebody connects to the home, or looks for another
	following sync.Once
	closing   sync.Mutex   // so that nothing begins while Close waits for what runs
	indirect  atomic.Int64 // until when the home carries all calls, since the start

	// watching ends if the client may never learn who the members are. Its cause says why.
	watching     context.Context
	watchRefused context.CancelCauseFunc
}

// outsidePatience is Limits.ProbeTimeout for a client, which may be far away.
const outsidePatience = 500 * time.Millisecond

// onlyHome is how long the home carries all calls after no other node could be reached.
const onlyHome = 10 * time.Second

// Dial connects to a node: the first of addr that answers. addr has one address, "ip:port" or
// "host:port", or several with commas between them. A name stands for all its addresses. It may
// begin with "dns+", as a seed may. It is resolved again whenever no known node answers.
func Dial(ctx context.Context, addr string, cfg ClientConfig) (*Client, error) {
	if cfg.Network == nil {
		cfg.Network = mesh.System()
	}
	if cfg.Timeout <= 0 {
		cfg.Timeout = DefaultCallTimeout
	}
	c := &Client{homeOnly: cfg.HomeOnly, timeout: cfg.Timeout, started: time.Now(), moving: make(chan struct{}, 1)}
	c.watching, c.watchRefused = context.WithCancelCause(context.Background())
	c.homes.given = addr
	if err := c.homes.resolve(ctx, cfg.Network); err != nil {
		return nil, err
	}
	n, err := newOutside(cfg)
	if err != nil {
		return nil, err
	}
	c.n, c.bodies.limit = n, n.endpoint.Limits().MaxBody
	n.calling.invoker = dispatch.ChainClient(cfg.Interceptors, c.carry)
	c.peer.Store(n.endpoint.Peer("", c.homes.addrs[0]))
	if _, err := c.settle(ctx, false); err != nil {
		c.Close()
		return nil, fmt.Errorf("cannot reach a node at %s: %w", addr, cause(err))
	}
	return c, nil
}

// cause removes the note on whether a call was sent, because none was.
func cause(err error) error {
	var ce *mesh.CallError
	if errors.As(err, &ce) {
		return ce.Err
	}
	return err
}

// Done returns a channel that is closed when Close is called.
func (c *Client) Done() <-chan struct{} { return c.n.ctx.Done() }

// Collector returns the counts and times of the calls that the client sends straight to a key or a
// peer, under the same names as Node.Collector. Calls that its home carries are counted there.
func (c *Client) Collector() prometheus.Collector { return metrics.Collect(c.n.collectCalls) }

// Close closes all connections.
func (c *Client) Close() {
	c.closing.Lock()
	c.n.cancel()
	c.closing.Unlock()
	c.n.calling.calls.close()
	c.n.endpoint.Close()
	c.n.tasks.Wait()
}

// Invoke implements rpc.Caller.
func (c *Client) Invoke(ctx context.Context, call *rpc.Call) error {
	if len(c.n.cfg.Interceptors.Client) == 0 {
		return c.carry(ctx, call)
	}
	return c.n.calling.intercepted(ctx, call)
}

// carry makes a call, or opens a stream, that has passed the interceptors.
func (c *Client) carry(ctx context.Context, call *rpc.Call) error {
	if call.Spec.Streams() {
		return clientError(call, c.open(ctx, call))
	}
	return clientError(call, c.invoke(ctx, call))
}

// clientError returns the error of a call in its final form.
func clientError(call *rpc.Call, err error) error {
	if err == nil {
		return nil
	}
	e := rpc.AsError(err)
	if call.Reached() && call.Peer == "" && call.Spec != Forward.Spec() { // Forward itself says nothing of its call
		e = onlyOnce(call.Spec, e)
	}
	return dispatch.MarkNotExecuted(e, !call.Reached())
}

func (c *Client) invoke(ctx context.Context, call *rpc.Call) error {
	if err := ctx.Err(); err != nil {
		return endOf(ctx, call)
	}
	if err := checkOwn(call); err != nil {
		return err
	}
	switch call.Dest.Kind {
	case rpc.ToAny:
		if call.Spec.Internal.ServiceID != meshService() { // a program that only looks needs no other home
			c.learns()
		}
		return c.direct(ctx, call)
	case rpc.ToKey, rpc.ToPeer:
		if call.OneWay && !c.homeOnly {
			// A call that the home forwards could be overtaken by the next, direct one.
			_ = c.awaitMembers(ctx, min(time.Until(c.due(ctx, call))/2, c.timeout))
		}
		if n := c.mesh(); n != nil {
			beyond, err := n.attempt(ctx, call)
			if !beyond {
				return err
			}
			c.indirect.Store(int64(c.n.since() + onlyHome))
		}
		return c.forwarded(ctx, call)
	}
	return rpc.Errorf(rpc.InvalidArgument, "a call to rpc.%s has many destinations; use Gather", call.Dest.Kind)
}

// direct calls the node that the client is connected to.
func (c *Client) direct(ctx context.Context, call *rpc.Call) error {
	body, err := call.Spec.Internal.Request.Encode(nil, call.Req, c.bodies.guard())
	if err != nil {
		return err
	}
	req := mesh.Request{Method: call.Spec.Name(), Body: body, Deadline: c.due(ctx, call), Into: call.Into}
	req.Meta = ownMeta(ctx, call)
	conn, reply, err := c.exchange(ctx, call, &req)
	if c.retired(ctx, conn, err) {
		req.Body, req.Meta.Encoding = body, 0
		conn, reply, err = c.exchange(ctx, call, &req)
	}
	if tooLarge(err) {
		limit := conn.MaxBody()
		if call.OneWay {
			limit = min(limit, mesh.MaxOneWay)
		}
		return tooLong(call.Spec, len(body), limit, conn.Peer().Name)
	}
	if err != nil || call.OneWay {
		return failedAt(ctx, call, err)
	}
	defer reply.Release()
	dispatch.SetPeer(call, conn.Peer().Name)
	if !reply.Meta.Refused {
		call.Internal.MarkReached()
	}
	if reply.Code != mesh.CodeOK {
		return errorOf(reply)
	}
	if call.Reply, err = c.bodies.decodeReply(call, reply); err != nil {
		return rpc.Errorf(rpc.Internal, "reply of %s: %v", call.Spec.Name(), err)
	}
	return nil
}

// exchange sends a call and waits for its reply, which is nil for a one-way call.
func (c *Client) exchange(ctx context.Context, call *rpc.Call, req *mesh.Request) (*mesh.Conn, *mesh.Reply, error) {
	conn, err := c.connect(ctx, req.Deadline)
	if err != nil {
		return nil, nil, err
	}
	if len(req.Body) <= conn.MaxBody() { // else it is refused as it is
		req.Body, _, req.Meta.Encoding = c.bodies.shrink(nil, req.Body, rpc.Compression(call.Spec.Internal.Compression))
	}
	if call.OneWay {
		return conn, nil, conn.Notify(req)
	}
	reply, err := conn.Call(ctx, req)
	return conn, reply, err
}

func (c *Client) due(ctx context.Context, call *rpc.Call) time.Time {
	due, _, _ := dueOf(ctx, call, c.timeout, c.started)
	return due
}

// failedAt converts a transport error into the error that the caller gets. It marks the call as
// reached if it may have been executed. nil stays nil.
func failedAt(ctx context.Context, call *rpc.Call, err error) error {
	if err == nil {
		return nil
	}
	if !mesh.IsUnsent(err) {
		call.Internal.MarkReached()
	}
	switch {
	case ctx.Err() != nil:
		return endOf(ctx, call)
	case isLate(err):
		return rpc.Errorf(rpc.DeadlineExceeded, "no answer to %s within the deadline", call.Spec.Name())
	}
	return rpc.Errorf(rpc.Unavailable, "%v", err)
}

// endOf returns the error of a call whose context has ended.
func endOf(ctx context.Context, call *rpc.Call) *rpc.Error {
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return rpc.Errorf(rpc.DeadlineExceeded, "no answer to %s within the deadline", call.Spec.Name())
	}
	return rpc.Errorf(rpc.Canceled, "the call of %s was canceled", call.Spec.Name())
}

// isLate reports whether err means that the call's own deadline has passed. It compares and does
// not unwrap, because a timeout of a dial is not the call's deadline.
func isLate(err error) bool {
	var ce *mesh.CallError
	return err == context.DeadlineExceeded || errors.As(err, &ce) && ce.Err == context.DeadlineExceeded
}

// errorOf returns the error that a reply carries.
func errorOf(reply *mesh.Reply) *rpc.Error {
	e := &rpc.Error{Code: rpc.Code(reply.Code), Message: string(reply.Meta.Message)}
	if len(reply.Body) > 0 {
		e.Detail = append([]byte(nil), reply.Body...)
	}
	e.RetryAfter = dispatch.RetryAfterOf(reply.Meta.Pushback)
	return e
}

// forwarded makes the node carry the call.
func (c *Client) forwarded(ctx context.Context, call *rpc.Call) error {
	body, err := call.Spec.Internal.Request.Encode(nil, call.Req, c.bodies.guard())
	if err != nil {
		return err
	}
	ctx, cancel := context.WithDeadline(ctx, c.due(ctx, call))
	defer cancel()
	served, _ := rpc.InfoFrom(ctx)
	priority := priorityOf(call, served)
	reply, err := Forward.Call(ctx, c, forwardRequest(call, body, priority), rpc.AtPriority(priority))
	if err != nil {
		if !rpc.NotExecuted(err) {
			call.Internal.MarkReached()
		}
		return asOf(call, err)
	}
	if len(reply.Answers) != 1 {
		return rpc.Errorf(rpc.Internal, "%d answers to a call that went to one node", len(reply.Answers))
	}
	a := &reply.Answers[0]
	if a.Node != "" {
		dispatch.SetPeer(call, a.Node)
	}
	if !a.NotExecuted {
		call.Internal.MarkReached()
	}
	if err := a.Err(); err != nil {
		return err
	}
	if call.OneWay {
		return nil
	}
	if call.Reply, err = call.Spec.Internal.Reply.Decode(a.Body); err != nil {
		return rpc.Errorf(rpc.Internal, "reply of %s: %v", call.Spec.Name(), err)
	}
	return nil
}

// asOf turns an error of Forward into one of the call that it carried.
func asOf(call *rpc.Call, err error) error {
	e := rpc.AsError(err)
	e.Message = strings.ReplaceAll(e.Message, Forward.Name(), call.Spec.Name())
	return e
}

// Targets implements rpc.Caller. It asks the node.
func (c *Client) Targets(ctx context.Context, dest rpc.Dest) ([]string, error) {
	switch dest.Kind {
	case rpc.ToAll:
		return c.liveMembers(ctx)
	case rpc.ToOwners:
		reply, err := Owner.Call(ctx, c, &OwnerRequest{Keys: []string{dest.Key}, N: dest.N, Service: dest.Service})
		if errors.Is(err, rpc.NotFound) { // nobody serves the service now
			return nil, rpc.Errorf(rpc.Unavailable, "%s", rpc.AsError(err).Message)
		}
		if err != nil {
			return nil, err
		}
		if len(reply.Owners) != 1 || len(reply.Owners[0].Owners) == 0 {
			return nil, rpc.Errorf(rpc.Unavailable, "the node knows no owner of the key")
		}
		return reply.Owners[0].Owners, nil
	}
	return nil, rpc.Errorf(rpc.InvalidArgument, "rpc.%s is not a destination of many", dest.Kind)
}

func (c *Client) liveMembers(ctx context.Context) ([]string, error) {
	reply, err := Members.Call(ctx, c, &MembersRequest{})
	if err != nil {
		return nil, err
	}
	var names []string
	for _, m := range reply.Members {
		if m.State == "alive" || m.State == "suspect" {
			names = append(names, m.Name)
		}
	}
	return names, nil
}
