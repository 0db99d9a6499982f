package mprpc

import (
	"context"

	"github.com/meshnode/meshnode/internal/codec/wire"
	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/rpc"
)

// Built-in methods. A client calls serveMethod to register its services. If it opts in, the gateway
// sends it a cancelMethod notification when a call to it is cancelled.
const (
	serveMethod  = "mesh.Serve"
	cancelMethod = "mesh.Cancel"
)

// app is the state of a client that serves methods.
//
// Invariant: waiting holds the calls that were sent to the client and have no response yet, by ID.
// Each channel has a buffer of one. Once closed is set, no call is added.
type app struct {
	withdraw []func() // one for each offer
	offered  bool     // an offer was accepted
	cancels  bool     // the client wants cancelMethod notifications
	lastID   uint64   // ID of the latest call
	waiting  map[uint64]chan<- reply
	closed   bool
}

func (p *app) serving() bool { return p != nil && p.offered }
func (p *app) busy() bool    { return p != nil && len(p.waiting) > 0 }

func (c *conn) serves() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.app.serving()
}

// offer handles mesh.Serve: if the client is authorized, it registers the services in params.
func (c *conn) offer(params []byte) reply {
	offer, err := parseServeRequest(params)
	if err != nil {
		return reply{err: rpc.AsError(err)}
	}
	if c.g.cfg.Offer == nil || !c.who.MayServe {
		return reply{err: rpc.Errorf(rpc.PermissionDenied,
			"only apps on the host of node %s may serve methods here; connect by its own address, 127.0.0.1 or its socket", c.g.cfg.Self)}
	}
	if may := c.g.cfg.MayOffer; may != nil {
		if err := may(c.ctx, rpc.Info{Method: serveMethod, Caller: c.who.Identity}, offer.services); err != nil {
			return reply{err: rpc.AsError(err)}
		}
	}
	c.mu.Lock()
	if c.app == nil {
		c.app = &app{waiting: make(map[uint64]chan<- reply)}
	}
	c.app.cancels = c.app.cancels || offer.cancels
	c.mu.Unlock()
	withdraw, err := c.g.cfg.Offer(offer.services, c.callApp)
	if err != nil {
		return reply{err: rpc.AsError(err)}
	}
	c.mu.Lock()
	gone := c.app.closed || c.drainErr != nil
	c.app.offered = true
	if !gone {
		c.app.withdraw = append(c.app.withdraw, withdraw)
	}
	c.mu.Unlock()
	if gone {
		withdraw()
	}
	return replyOf(wire.AppendStr(wire.AppendStr(wire.AppendMapHeader(nil, 1), "node"), c.g.cfg.Self), false)
}

// callApp sends one call to the client's app and waits for the response. If the connection closes
// first, it is unknown whether the call was executed.
func (c *conn) callApp(ctx context.Context, method string, req []byte) ([]byte, error) {
	outcome := make(chan reply, 1)
	id, err := c.sendRequest(ctx, method, req, outcome)
	if err != nil {
		return nil, err
	}
	select {
	case r := <-outcome:
		if r.err != nil {
			return nil, r.err
		}
		return r.body, nil
	case <-ctx.Done():
		c.cancelCall(id)
		return nil, ctx.Err()
	}
}

// sendRequest queues a request for the app, whose response goes to outcome. An error means unsent.
func (c *conn) sendRequest(ctx context.Context, method string, req []byte, outcome chan<- reply) (id uint64, err error) {
	arg := replyOf(req, false)
	about := appendCallInfo(nil, ctx)
	size := arg.size() + len(method) + len(about)
	c.mu.Lock()
	defer c.mu.Unlock()
	p := c.app
	switch {
	case p.closed || c.err != nil || c.drainErr != nil:
		return 0, dispatch.MarkNotExecuted(rpc.Errorf(rpc.Unavailable, "the app that serves %s is leaving", method), true)
	case !c.holdLocked(size):
		return 0, dispatch.MarkNotExecuted(rpc.Errorf(rpc.ResourceExhausted, "the app that serves %s has too much to read", method), true)
	}
	p.lastID++
	p.waiting[p.lastID] = outcome
	c.out.queue = append(arg.appendValue(wire.AppendRPCRequest(c.out.queue, p.lastID, method)), about...)
	c.out.queuedHeld += size
	c.changed.Broadcast()
	return p.lastID, nil
}

// handleResponse delivers msg to the call that waits for it. It returns false if msg is not a
// response. A response with an unknown ID is dropped, because its call may have been cancelled.
func (c *conn) handleResponse(msg []byte) bool {
	id, failure, result, ok := wire.ParseRPCResponse(msg)
	if !ok {
		return false
	}
	r := reply{body: append([]byte(nil), result...)} // a copy, because the reader reuses its buffer
	if !wire.IsNil(failure) {
		r = reply{err: parseAppError(failure)}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if outcome := c.app.waiting[id]; outcome != nil {
		outcome <- r
		delete(c.app.waiting, id)
	}
	return true
}

// cancelCall drops a pending call whose context is done, and notifies the app if it opted in.
func (c *conn) cancelCall(id uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.app.waiting[id] == nil {
		return
	}
	delete(c.app.waiting, id)
	if c.drainErr != nil {
		c.wakeLocked()
	}
	const size = 64
	if c.app.cancels && c.err == nil && c.holdLocked(size) {
		c.out.queue = wire.AppendUint(wire.AppendRPCNotification(c.out.queue, cancelMethod), id)
		c.out.queuedHeld += size
		c.changed.Broadcast()
	}
}

// withdraw unregisters the services of the client's app.
func (c *conn) withdraw() {
	c.mu.Lock()
	var all []func()
	if c.app != nil {
		all, c.app.withdraw = c.app.withdraw, nil
	}
	c.mu.Unlock()
	for _, one := range all {
		one()
	}
}

// closeApp fails the app's pending calls and unregisters its services. It runs after the reader has
// stopped.
func (c *conn) closeApp() {
	c.mu.Lock()
	if c.app != nil {
		c.app.closed = true
		for id, outcome := range c.app.waiting {
			outcome <- reply{err: rpc.Errorf(rpc.Unavailable, "the app that served the call has disconnected")}
			delete(c.app.waiting, id)
		}
	}
	c.mu.Unlock()
	c.withdraw()
}
