package node

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/internal/mesh"
	"github.com/meshnode/meshnode/internal/pause"
	"github.com/meshnode/meshnode/rpc"
)

// settle returns a connection to the home. If that cannot be reached, or leaves, another node
// becomes the home: one that Dial was told of, or a member.
func (c *Client) settle(ctx context.Context, leaves bool) (conn *mesh.Conn, err error) {
	select {
	case c.moving <- struct{}{}:
		defer func() { <-c.moving }()
	case <-ctx.Done():
		return nil, &mesh.CallError{Unsent: true, Err: ctx.Err()}
	}
	home := c.peer.Load()
	others := slices.Clone(c.addrs)
	for _, m := range c.n.Members().Members {
		others = append(others, m.Addr.String())
	}
	if err = errNoHome; !leaves {
		conn, err = c.reach(ctx, home, len(others) > 1)
	}
	for _, addr := range others {
		if err == nil || ctx.Err() != nil {
			break
		}
		if addr == home.Addr() {
			continue
		}
		next := c.n.endpoint.Peer("", addr)
		found, failed := c.reach(ctx, next, true)
		if failed != nil {
			next.Close()
			continue
		}
		c.peer.Store(next)
		c.background(func() { // what was begun there may finish
			ctx, cancel := context.WithTimeout(c.n.ctx, DefaultDrainTimeout)
			defer cancel()
			home.Retire(ctx)
		})
		return found, nil
	}
	return conn, err
}

// errNoHome means that the home leaves, and no other node can be reached.
var errNoHome = &mesh.CallError{Unsent: true, Err: errors.New("the node leaves")}

// reach connects to a node. If there are others, it does not wait for long.
func (c *Client) reach(ctx context.Context, p *mesh.Peer, others bool) (*mesh.Conn, error) {
	if others {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, 4*outsidePatience)
		defer cancel()
	}
	return p.Conn(ctx)
}

// background runs f until the client is closed, which waits for it.
func (c *Client) background(f func()) {
	c.closing.Lock()
	defer c.closing.Unlock()
	if c.n.ctx.Err() == nil {
		c.n.tasks.Go(f)
	}
}

// learns makes the client follow the members, once.
func (c *Client) learns() {
	c.following.Do(func() { c.background(c.follow) })
}

// mesh returns what makes calls that go straight to their node. It returns nil as long as the
// members are not known, or only the home can be reached.
func (c *Client) mesh() *Node {
	c.learns()
	if c.homeOnly || !c.n.routing.view.Load().ready || int64(c.n.since()) < c.indirect.Load() {
		return nil
	}
	return c.n
}

// follow keeps the members up to date until the client is closed.
func (c *Client) follow() {
	ctx := c.n.ctx
	for wait := minProofRetry; ctx.Err() == nil; wait = min(2*wait, maxProofRetry) {
		before := c.n.routing.view.Load()
		err := follow(ctx, dispatch.OwnCalls{Caller: c}, c.n)
		if err == nil && ctx.Err() == nil {
			if _, err = c.settle(ctx, true); err == nil {
				continue
			}
		}
		if c.n.routing.view.Load() != before {
			wait = minProofRetry
		}
		switch rpc.CodeOf(err) {
		case rpc.Unimplemented, rpc.PermissionDenied, rpc.Unauthenticated:
			return // the home carries all calls
		}
		pause.For(ctx, wait)
	}
}

// connect returns a connection to the node; only a missing one costs a context.
func (c *Client) connect(ctx context.Context, due time.Time) (*mesh.Conn, error) {
	if conn := c.peer.Load().Current(); conn != nil {
		return conn, nil
	}
	bounded, cancel := context.WithDeadline(ctx, due)
	defer cancel()
	return c.settle(bounded, false)
}

// retired reports whether the node has ended a connection before it took what was sent on it. It
// does so where the client's certificate has expired, or nobody has used the connection for long,
// and takes the same on a new one.
func (c *Client) retired(ctx context.Context, conn *mesh.Conn, err error) bool {
	return conn != nil && mesh.IsUnsent(err) && ctx.Err() == nil && c.peer.Load().Current() != conn
}
