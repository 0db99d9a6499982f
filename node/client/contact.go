package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/meshnode/meshnode/internal/pause"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node/internal/deadline"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport"
	"github.com/meshnode/meshnode/transport/mesh"
)

// resolve turns "host:port" into "ip:port", once for each address of the host.
func resolve(ctx context.Context, network transport.Network, addr string) ([]string, error) {
	host, portText, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, fmt.Errorf("address %q: want host:port, such as 127.0.0.1:7101", addr)
	}
	port, err := strconv.ParseUint(portText, 10, 16)
	if err != nil || port == 0 {
		return nil, fmt.Errorf("address %q: port %q; want a number from 1 to 65535", addr, portText)
	}
	ips, err := network.Resolve(ctx, host)
	if err != nil {
		return nil, fmt.Errorf("address %q: %w", addr, err)
	}
	if len(ips) == 0 {
		return nil, fmt.Errorf("address %q: the name has no address", addr)
	}
	all := make([]string, len(ips))
	for i, ip := range ips {
		all[i] = netip.AddrPortFrom(ip, uint16(port)).String()
	}
	return all, nil
}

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
func (h *homes) resolve(ctx context.Context, network transport.Network) (err error) {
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
	h, home, members := &c.homes, c.peer.Load(), c.router.View().Members.Members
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
		half, stop := deadline.Shorten(ctx, 2) // names that take long must leave time for known addresses
		defer stop()
		bounded, cancel := context.WithTimeout(half, homePatience)
		defer cancel()
		_ = h.resolve(bounded, c.network)
		try(append(h.untried(home.Addr(), members), earlier...))
	}
	return conn, err
}

const (
	// retireTimeout is how long in-flight calls to the previous home may still take.
	retireTimeout = 10 * time.Second
	// The backoff between attempts to watch the members.
	minWatchRetry, maxWatchRetry = 50 * time.Millisecond, 5 * time.Second
)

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
	next := c.router.Endpoint.Peer("", addr)
	conn, err := next.Conn(ctx)
	if err != nil {
		next.Close()
		return nil, err
	}
	c.peer.Store(next)
	c.background(func() { // what was begun there may finish
		ctx, cancel := context.WithTimeout(c.ctx, retireTimeout)
		defer cancel()
		home.Retire(ctx)
	})
	return conn, nil
}

// background runs f until the client is closed, which waits for it.
func (c *Client) background(f func()) {
	c.closing.Lock()
	defer c.closing.Unlock()
	if c.ctx.Err() == nil {
		c.tasks.Go(f)
	}
}

// learns makes the client follow the members, once.
func (c *Client) learns() {
	c.following.Do(func() { c.background(c.follow) })
}

// routesItself reports whether calls go straight to their node. They do not while the members are
// unknown, or only the home is reachable.
func (c *Client) routesItself() bool {
	c.learns()
	until := c.indirect.Load()
	return !c.homeOnly && c.router.View().Ready && (until == 0 || int64(c.router.Now()) >= until)
}

// awaitMembers waits until the client knows the members, or cannot learn them. It returns an error
// if they are still unknown.
func (c *Client) awaitMembers(ctx context.Context, timeout time.Duration) error {
	if c.learns(); c.router.View().Ready {
		return nil
	}
	bounded, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	defer context.AfterFunc(c.watching, cancel)()
	return c.router.WaitView(bounded, func(v *routing.View) bool { return v.Ready })
}

// follow keeps the members up to date until the client is closed.
func (c *Client) follow() {
	ctx := c.ctx
	for wait := minWatchRetry; ctx.Err() == nil; wait = min(2*wait, maxWatchRetry) {
		before := c.router.View()
		err := c.watch(ctx)
		if err == nil && ctx.Err() == nil {
			if _, err = c.settle(ctx, true); err == nil {
				continue
			}
		}
		if c.router.View() != before {
			wait = minWatchRetry
		}
		switch rpc.CodeOf(err) {
		case rpc.Unimplemented, rpc.PermissionDenied, rpc.Unauthenticated:
			if !c.router.View().Ready { // else it was allowed before, and may be again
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
