package mprpc

import (
	"cmp"

	"github.com/meshnode/meshnode/rpc"
)

// begin waits while too many response bytes are queued, and then counts r as in flight. refused is
// the response to send if a limit is reached. err means that the
// reader must stop.
func (c *conn) begin(r *request) (refused *rpc.Error, err error) {
	c.place.Touch()
	c.mu.Lock()
	defer c.mu.Unlock()
	for c.err == nil && c.drainErr == nil && c.out.bytes() > pauseAt {
		c.changed.Wait()
	}
	limits := &c.g.cfg.Limits
	switch {
	case c.err != nil || c.drainErr != nil:
		return nil, cmp.Or(c.err, c.drainErr)
	case c.calls >= limits.MaxCalls:
		return rpc.Errorf(rpc.ResourceExhausted, "this connection has reached its limit of %d in-flight calls", c.calls), nil
	case c.g.inFlight.Add(1) > int64(limits.MaxAllCalls):
		c.g.inFlight.Add(-1)
		return rpc.Errorf(rpc.ResourceExhausted, "too many calls of MessagePack-RPC clients are in flight"), nil
	case !c.holdLocked(r.size):
		c.g.inFlight.Add(-1)
		return rpc.Errorf(rpc.ResourceExhausted, "too many bytes are buffered for MessagePack-RPC clients; retry later"), nil
	}
	c.calls++
	c.used.Store(true)
	return nil, nil
}

// end releases the resources that begin reserved for a request.
func (c *conn) end(r *request) {
	c.place.Touch()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.calls--
	c.used.Store(c.calls > 0)
	c.releaseLocked(r.size)
	c.g.inFlight.Add(-1)
	c.changed.Broadcast()
}

func (c *conn) hold(bytes int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.holdLocked(bytes)
}

// holdLocked reserves bytes of Limits.MaxHeld, or releases them if the number is negative. It
// returns false if that would exceed MaxHeld, or a quarter of it for this client.
func (c *conn) holdLocked(bytes int) bool {
	limit := c.g.cfg.Limits.MaxHeld
	if bytes > 0 && (c.held+bytes > limit/4 || c.g.held.Load()+int64(bytes) > int64(limit)) {
		return false
	}
	c.forceLocked(bytes)
	return true
}

// forceLocked reserves bytes even over the limit, for small responses that must be sent.
func (c *conn) forceLocked(bytes int) {
	c.held += bytes
	c.g.held.Add(int64(bytes))
}

func (c *conn) releaseLocked(bytes int) { c.forceLocked(-bytes) }
