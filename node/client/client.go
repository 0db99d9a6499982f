package client

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/plumbing"
	"github.com/meshnode/meshnode/node/internal/caller"
	"github.com/meshnode/meshnode/node/internal/routing"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/codec/wire"
	"github.com/meshnode/meshnode/internal/forward"
	"github.com/meshnode/meshnode/internal/metrics"
	"github.com/meshnode/meshnode/node/internal/rpcwire"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport"
	"github.com/meshnode/meshnode/transport/mesh"
)

// checkOwn is checkMetadata for a client, which may call only for itself.
func checkOwn(call *rpc.Call) error {
	if call.For != nil {
		return rpc.Errorf(rpc.PermissionDenied, "%s: a client calls for itself; rpc.OnBehalf is for members", call.Spec.Name())
	}
	return rpcwire.CheckMetadata(call)
}

// Config says how a Client connects. The zero value works.
type Config struct {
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
	router  *routing.Router
	caller  *caller.Caller // makes the calls that go straight to their node
	codec   *rpcwire.Codec
	network transport.Network
	metrics *metrics.Registry

	ctx    context.Context // canceled by Close
	cancel context.CancelFunc
	tasks  sync.WaitGroup

	peer     atomic.Pointer[mesh.Peer]
	timeout  time.Duration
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
func Dial(ctx context.Context, addr string, cfg Config) (*Client, error) {
	if cfg.Network == nil {
		cfg.Network = transport.System()
	}
	if cfg.Timeout <= 0 {
		cfg.Timeout = caller.DefaultTimeout
	}
	c := &Client{homeOnly: cfg.HomeOnly, timeout: cfg.Timeout, network: cfg.Network, moving: make(chan struct{}, 1)}
	c.watching, c.watchRefused = context.WithCancelCause(context.Background())
	c.homes.given = addr
	if err := c.homes.resolve(ctx, cfg.Network); err != nil {
		return nil, err
	}
	if err := c.init(cfg); err != nil {
		return nil, err
	}
	c.peer.Store(c.router.Endpoint.Peer("", c.homes.addrs[0]))
	if _, err := c.settle(ctx, false); err != nil {
		c.Close()
		return nil, fmt.Errorf("cannot reach a node at %s: %w", addr, rpcwire.Cause(err))
	}
	return c, nil
}

// Done returns a channel that is closed when Close is called.
func (c *Client) Done() <-chan struct{} { return c.ctx.Done() }

// Internal is for other packages of this module, such as prom. It is not part of the API.
func (c *Client) Internal() *plumbing.Node {
	return &plumbing.Node{Routing: c.router, Metrics: c.metrics}
}

// Close closes all connections.
func (c *Client) Close() {
	c.closing.Lock()
	c.cancel()
	c.closing.Unlock()
	c.caller.Close()
	c.router.Endpoint.Close()
	c.tasks.Wait()
	c.router.Wait()
}

// Invoke implements rpc.Caller.
func (c *Client) Invoke(ctx context.Context, call *rpc.Call) error {
	return c.caller.Invoke(ctx, call)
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
	if call.Reached() && call.Peer == "" && call.Spec != forward.Method.Spec() { // Forward itself says nothing of its call
		e = rpcwire.MarkOutcomeUnknown(call.Spec, e)
	}
	return e.MarkNotExecuted(!call.Reached())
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
		if call.Spec.ServiceID() != routing.MeshService() { // a program that only looks needs no other home
			c.learns()
		}
		return c.direct(ctx, call)
	case rpc.ToKey, rpc.ToPeer:
		if call.OneWay && !c.homeOnly {
			// A call that the home forwards could be overtaken by the next, direct one.
			_ = c.awaitMembers(ctx, min(time.Until(c.due(ctx, call))/2, c.timeout))
		}
		if c.routesItself() {
			beyond, err := c.caller.Direct(ctx, call)
			if !beyond {
				return err
			}
			c.indirect.Store(int64(c.router.Now() + onlyHome))
		}
		return c.forwarded(ctx, call)
	}
	return rpc.Errorf(rpc.InvalidArgument, "a call to rpc.%s has many destinations; use Gather", call.Dest.Kind)
}

// direct calls the node that the client is connected to.
func (c *Client) direct(ctx context.Context, call *rpc.Call) error {
	body, err := call.Spec.EncodeRequest(nil, call.Req, c.codec.EncodeLimit())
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
	if rpcwire.IsTooLarge(err) {
		limit := conn.MaxBody()
		if call.OneWay {
			limit = min(limit, mesh.MaxOneWay)
		}
		return rpcwire.RequestTooLong(call.Spec, len(body), limit, conn.Peer().Name)
	}
	if err != nil || call.OneWay {
		return failedAt(ctx, call, err)
	}
	defer reply.Release()
	call.AnsweredBy(conn.Peer().Name)
	if !reply.Meta.Refused {
		call.MarkReached()
	}
	if reply.Code != mesh.CodeOK {
		return rpcwire.ErrorOf(reply)
	}
	if call.Reply, err = c.codec.DecodeReply(call, reply); err != nil {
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
		req.Body, _, req.Meta.Encoding = c.codec.Compress(nil, req.Body, call.Spec.Compression())
	}
	if call.OneWay {
		return conn, nil, conn.Notify(req)
	}
	reply, err := conn.Call(ctx, req)
	return conn, reply, err
}

func (c *Client) due(ctx context.Context, call *rpc.Call) time.Time {
	due, _, _ := rpcwire.DeadlineOf(ctx, call, c.timeout, c.router.Started)
	return due
}

// failedAt converts a transport error into the error that the caller gets. It marks the call as
// reached if it may have been executed. nil stays nil.
func failedAt(ctx context.Context, call *rpc.Call, err error) error {
	if err == nil {
		return nil
	}
	if !mesh.IsUnsent(err) {
		call.MarkReached()
	}
	switch {
	case ctx.Err() != nil:
		return endOf(ctx, call)
	case rpcwire.IsDeadline(err):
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

// Everything that travels beside a body is written and read here: the metadata of calls, of their
// answers, and of refusals, which come from a node instead of a handler.

// ownMeta is what a client says of a call or a stream to the node that it is connected to.
func ownMeta(ctx context.Context, call *rpc.Call) wire.Meta {
	served, _ := rpc.InfoFrom(ctx)
	return wire.Meta{
		Partition: wire.NoPartition, Priority: uint8(rpcwire.PriorityOf(call, served)), User: rpcwire.PairsOf(rpcwire.WithChain(ctx, call, served)),
	}
}
