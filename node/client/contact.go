package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/meshnode/meshnode/internal/base/backoff"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/control/lookup"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/node/internal/deadline"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/mux"
)

// parseAddress accepts more than a node's seeds, such as 0.0.0.0 for this host.
func parseAddress(addr string) (member.Seed, error) {
	if seed, err := member.ParseSeed(addr); err == nil {
		return seed, nil
	}
	host, portText, err := net.SplitHostPort(addr)
	if err != nil {
		return member.Seed{}, fmt.Errorf("address %q: want host:port, such as 127.0.0.1:7101", addr)
	}
	port, err := strconv.ParseUint(portText, 10, 16)
	if err != nil || port == 0 {
		return member.Seed{}, fmt.Errorf("address %q: port %q; want a number from 1 to 65535", addr, portText)
	}
	return member.Seed{Host: host, Port: uint16(port)}, nil
}

// candidates holds the addresses to try as the contact node, in addition to the known members.
//
// Invariant: failed lists each address that has failed since the last successful connection once,
// most recent last. Searches that time out therefore still try every address eventually.
type candidates struct {
	seeds  []member.Seed // of the addr argument of Dial
	names  *lookup.Resolver
	addrs  []string // latest resolution of seeds, as "ip:port"
	failed []string
}

// parseTarget returns the seeds in the addr argument of Dial. It fails if there is none.
func parseTarget(target string) (seeds []member.Seed, err error) {
	for one := range strings.SplitSeq(target, ",") {
		var seed member.Seed
		if seed, err = parseAddress(strings.TrimPrefix(strings.TrimSpace(one), "dns+")); err == nil {
			seeds = append(seeds, seed)
		}
	}
	if len(seeds) == 0 {
		return nil, err
	}
	return seeds, nil
}

func addrsOf(answers []lookup.Answer) (addrs []string) {
	for _, answer := range answers {
		for _, addr := range answer.Addrs {
			addrs = append(addrs, addr.String())
		}
	}
	return addrs
}

// resolve resolves the seeds again. If that yields no address in time, it keeps the previous ones.
func (h *candidates) resolve(ctx context.Context) {
	if addrs := addrsOf(h.names.Refresh(ctx, h.seeds)); len(addrs) > 0 {
		h.addrs = addrs
	}
}

// awaitUntried waits for the names that have never answered, until there is an address that has not failed. It fails if there is none.
func (h *candidates) awaitUntried(ctx context.Context) error {
	hasUntried := func(answers []lookup.Answer) bool {
		return slices.ContainsFunc(addrsOf(answers), func(addr string) bool { return !slices.Contains(h.failed, addr) })
	}
	answers := h.names.Await(ctx, func(answers []lookup.Answer) bool { return hasUntried(answers) || !lookup.IsPending(answers) })
	if !hasUntried(answers) {
		last := answers[len(answers)-1]
		return fmt.Errorf("address %q: %w", last.Seed, cmp.Or(ctx.Err(), last.Err, errNoContact))
	}
	h.addrs = addrsOf(answers)
	return nil
}

var errNoContact = errors.New("no node answers there")

// connectFirst finds the first contact node. Before it gives up, it waits for the names that are slow to resolve.
func (c *core) connectFirst(ctx context.Context) error {
	h := &c.candidates
	c.contact.Store(c.router.Endpoint.Peer("", h.addrs[0]))
	for {
		wasPending := h.isPending(ctx)
		_, err := c.connectContact(ctx, false)
		if err == nil || !wasPending || ctx.Err() != nil || h.awaitUntried(ctx) != nil {
			return err
		}
	}
}

func (h *candidates) isPending(ctx context.Context) bool {
	return lookup.IsPending(h.names.Await(ctx, func([]lookup.Answer) bool { return true }))
}

// untried returns the distinct addresses that have not failed, in this order: the contact node, the
// resolved target, the members. It drops failed addresses that are no longer among these.
func (h *candidates) untried(contact string, members []member.Info) (list []string) {
	all := append([]string{contact}, h.addrs...)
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

// connectContact returns a connection to the contact node. If that node is unreachable, or leaving
// is true, it switches to one of the addresses passed to Dial, or to a member.
func (c *core) connectContact(ctx context.Context, leaving bool) (conn *mux.Conn, err error) {
	select {
	case c.connecting <- struct{}{}:
		defer func() { <-c.connecting }()
	case <-ctx.Done():
		return nil, &mux.CallError{Unsent: true, Err: ctx.Err()}
	}
	h := &c.candidates
	contact := c.contact.Load()
	members := c.router.View().Members.Members
	if leaving {
		err = errContactLeaving
	} else if conn = contact.Current(); conn != nil {
		return conn, nil
	}
	untried := h.untried(contact.Addr(), members)
	earlier := slices.Clone(h.failed)
	try := func(addrs []string) bool {
		for _, addr := range addrs {
			if leaving && addr == contact.Addr() || err != nil && ctx.Err() != nil {
				continue
			}
			found, failed := c.switchContact(ctx, addr, len(h.addrs)+len(members) > 1)
			if failed == nil {
				conn = found
				err = nil
				h.failed = nil
				return true
			}
			err = cmp.Or(err, failed)
			h.failed = append(slices.DeleteFunc(h.failed, func(a string) bool { return a == addr }), addr)
		}
		return false
	}
	if !try(untried) {
		half, stop := deadline.Shorten(ctx, 2) // slow DNS must leave time to retry known addresses
		defer stop()
		h.resolve(half)
		try(append(h.untried(contact.Addr(), members), earlier...))
	}
	return conn, err
}

const (
	// retireTimeout limits how long calls to the previous contact node may take to drain.
	retireTimeout = 10 * time.Second
	// The backoff between attempts to watch the members.
	minWatchRetry = 50 * time.Millisecond
	maxWatchRetry = 5 * time.Second
)

// contactTimeout limits each dial and each wait for DNS during the search for a contact node.
const contactTimeout = 2 * time.Second

// errContactLeaving means that the contact node is leaving and no other node is reachable.
var errContactLeaving = &mux.CallError{Unsent: true, Err: errors.New("the contact node is leaving")}

// switchContact connects to addr and makes it the contact node. others says that there are more
// candidates, in which case the dial is limited to contactTimeout.
func (c *core) switchContact(ctx context.Context, addr string, others bool) (*mux.Conn, error) {
	if others {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, contactTimeout)
		defer cancel()
	}
	contact := c.contact.Load()
	if addr == contact.Addr() {
		return contact.Conn(ctx)
	}
	next := c.router.Endpoint.Peer("", addr)
	conn, err := next.Conn(ctx)
	if err != nil {
		next.Close()
		return nil, err
	}
	c.contact.Store(next)
	c.background(func() { // let in-flight calls drain
		ctx, cancel := context.WithTimeout(c.ctx, retireTimeout)
		defer cancel()
		contact.Retire(ctx)
	})
	return conn, nil
}

// background runs f in a goroutine that Close waits for. It does nothing after Close.
func (c *core) background(f func()) {
	c.closeMu.Lock()
	defer c.closeMu.Unlock()
	if c.ctx.Err() == nil {
		c.tasks.Go(f)
	}
}

func (c *core) startWatch() {
	c.watchOnce.Do(func() { c.background(c.watchLoop) })
}

// canRouteDirectly reports whether calls may skip the contact node. They may not with ContactOnly,
// before the members are known, or during forwardPeriod. It also starts the membership watch.
func (c *core) canRouteDirectly() bool {
	c.startWatch()
	until := c.forwardUntil.Load()
	return !c.contactOnly && c.router.View().Ready && (until == 0 || int64(c.router.Now()) >= until)
}

// awaitMembers waits until the client knows the members. It fails if the timeout elapses, ctx is
// done, the watch is refused or the client is closed.
func (c *core) awaitMembers(ctx context.Context, timeout time.Duration) error {
	if c.startWatch(); c.router.View().Ready {
		return nil
	}
	bounded, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	defer context.AfterFunc(c.watchCtx, cancel)()
	defer context.AfterFunc(c.ctx, cancel)()
	return c.router.WaitView(bounded, func(v *routing.View) bool { return v.Ready })
}

// watchLoop keeps the member list up to date until the client is closed or the watch is refused.
func (c *core) watchLoop() {
	ctx := c.ctx
	for wait := minWatchRetry; ctx.Err() == nil; wait = backoff.Next(wait, minWatchRetry, maxWatchRetry) {
		before := c.router.View()
		err := c.watch(ctx)
		if err == nil && ctx.Err() == nil {
			if _, err = c.connectContact(ctx, true); err == nil {
				continue
			}
		}
		if c.router.View() != before {
			wait = minWatchRetry
		}
		switch rpc.CodeOf(err) {
		case rpc.Unimplemented, rpc.PermissionDenied, rpc.Unauthenticated:
			if !c.router.View().Ready { // a watch that once succeeded may succeed again
				c.watchRefused(err)
				return // the contact node forwards all calls from now on
			}
		}
		pause.Sleep(ctx, wait)
	}
}

// connect returns a connection to the contact node, dialing if none is open.
func (c *core) connect(ctx context.Context, deadline time.Time) (*mux.Conn, error) {
	if conn := c.contact.Load().Current(); conn != nil {
		return conn, nil
	}
	bounded, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	return c.connectContact(bounded, false)
}

// shouldResend reports whether the request was not sent and conn is no longer the contact node's
// connection, so that a new connection may succeed. This happens, for example, when a node retires
// a connection that is idle or whose client certificate has expired.
func (c *core) shouldResend(ctx context.Context, conn *mux.Conn, err error) bool {
	return conn != nil && mux.IsUnsent(err) && ctx.Err() == nil && c.contact.Load().Current() != conn
}
