package node

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/internal/mesh"
	"github.com/meshnode/meshnode/internal/pause"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/rpc"
)

// homes is where a client looks for a home, besides the members that it knows.
//
// Invariant: failed has the addresses that did not answer since a home was last found, once each,
// the latest last. So searches that run out of time still get to every address in turn.
type homes struct {
	given  string   // to Dial
	addrs  []string // what that stood for last, as "ip:port"
	failed []string
}

// resolve looks up the given addresses. If none is found, those from before stay.
func (h *homes) resolve(ctx context.Context, network mesh.Network) (err error) {
	var all, some []string
	for one := range strings.SplitSeq(h.given, ",") {
		some, err = resolve(ctx, network, strings.TrimPrefix(strings.TrimSpace(one), "dns+"))
		all = append(all, some...)
	}
	if len(all) == 0 {
		return err
	}
	h.addrs = all
	return nil
}

// untried returns the addresses that have not failed, once each: the home, the given ones, and
// those of members. It forgets the failures of all others.
func (h *homes) untried(home string, members []membership.Member) (list []string) {
	all := append([]string{home}, h.addrs...)
	for _, m := range members {
		all = append(all, m.Addr.String())
	}
	h.failed = slices.DeleteFunc(h.failed, func(addr string) bool { return !slices.Contains(all, addr) })
	for _, addr := range all {
		if !slices.Contains(h.failed, addr) && !slices.Contains(list, addr) {
			list = append(list, addr)
		}
	}
	return list
}

// settle returns a connection to the home. If that cannot be reached, or leaves, another node
// becomes the home: one that Dial was told of, or a member.
func (c *Client) settle(ctx context.Context, leaves bool) (conn *mesh.Conn, err error) {
	select {
	case c.moving <- struct{}{}:
		defer func() { <-c.moving }()
	case <-ctx.Done():
		return nil, &mesh.CallError{Unsent: true, Err: ctx.Err()}
	}
	h, home, members := &c.homes, c.peer.Load(), c.n.Members().Members
	if leaves {
		err = errNoHome
	} else if conn = home.Current(); conn != nil {
		return conn, nil
	}
	untried := h.untried(home.Addr(), members)
	earlier := slices.Clone(h.failed)
	try := func(addrs []string) bool {
		for _, addr := range addrs {
			if leaves && addr == home.Addr() || err != nil && ctx.Err() != nil {
				continue
			}
			found, failed := c.moveTo(ctx, addr, len(h.addrs)+len(members) > 1)
			if failed == nil {
				conn, err, h.failed = found, nil, nil
				return true
			}
			err = cmp.Or(err, failed)
			h.failed = append(slices.DeleteFunc(h.failed, func(a string) bool { return a == addr }), addr)
		}
		return false
	}
	if !try(untried) {
		half, stop := sooner(ctx, 2) // names that take long must leave time for known addresses
		defer stop()
		bounded, cancel := context.WithTimeout(half, homePatience)
		defer cancel()
		_ = h.resolve(bounded, c.n.cfg.Network)
		try(append(h.untried(home.Addr(), members), earlier...))
	}
	return conn, err
}

// homePatience is how long a search for a home waits for one address or for names.
const homePatience = 4 * outsidePatience

// errNoHome means that the home leaves, and no other node can be reached.
var errNoHome = &mesh.CallError{Unsent: true, Err: errors.New("the node leaves")}

// moveTo connects to a node and makes it the home. If there are others, it does not wait for long.
func (c *Client) moveTo(ctx context.Context, addr string, others bool) (*mesh.Conn, error) {
	if others {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, homePatience)
		defer cancel()
	}
	home := c.peer.Load()
	if addr == home.Addr() {
		return home.Conn(ctx)
	}
	next := c.n.endpoint.Peer("", addr)
	conn, err := next.Conn(ctx)
	if err != nil {
		next.Close()
		return nil, err
	}
	c.peer.Store(next)
	c.background(func() { // what was begun there may finish
		ctx, cancel := context.WithTimeout(c.n.ctx, DefaultDrainTimeout)
		defer cancel()
		home.Retire(ctx)
	})
	return conn, nil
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
	if c.homeOnly || !c.n.routing.view.Load().ready {
		return nil
	}
	if until := c.indirect.Load(); until != 0 && int64(c.n.since()) < until {
		return nil
	}
	return c.n
}

// awaitMembers waits until the client knows the members, or cannot learn them. It returns an error
// if they are still unknown.
func (c *Client) awaitMembers(ctx context.Context, timeout time.Duration) error {
	if c.learns(); c.n.routing.view.Load().ready {
		return nil
	}
	bounded, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	defer context.AfterFunc(c.watching, cancel)()
	return c.n.routing.waitView(bounded, func(v *view) bool { return v.ready })
}

// follow keeps the members up to date until the client is closed.
func (c *Client) follow() {
	ctx := c.n.ctx
	for wait := minProofRetry; ctx.Err() == nil; wait = min(2*wait, maxProofRetry) {
		before := c.n.routing.view.Load()
		err := follow(ctx, dispatch.IsolatedCaller{Caller: c}, c.n)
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
			if !c.n.routing.view.Load().ready { // else it was allowed before, and may be again
				c.watchRefused(err)
				return // the home carries all calls
			}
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
