package membership

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"time"
)

// ReachRequest is what a process sends to a member before it makes a push/pull with it. It contains
// the identity of the process and its address, for the member to test.
type ReachRequest struct {
	Name string
	Boot uint64
	Addr netip.AddrPort // the address that the process advertises
	// Yours is the address that the member advertises, if the process could not reach the member
	// there. Otherwise it is not valid.
	Yours netip.AddrPort
	// Wait is how long the member should own nothing because it flaps. It is 0 or more.
	Wait time.Duration
	// Probe, if set, limits the test to one TCP connection. It names the process to connect to:
	// the requester itself (Name, at Addr), or a live member.
	Probe string
	// To, if set, is the name that the receiver must have. It is not sent.
	To string
}

// Reachability is the outcome of an attempt to reach a process at the address that it advertises.
type Reachability uint8

// The outcomes. Readers must expect numbers that are not listed here and treat them as a refusal.
const (
	ReachedFully    Reachability = iota // by TCP and UDP
	ReachedByTCP                        // by TCP; no answer by UDP
	ReachedNobody                       // no process of this cluster answers there
	ReachedAnother                      // another process answers there
	ReachedLoopback                     // not tried: a loopback address, unlike the member's own
	ReachedBusy                         // not tried: too many attempts in progress, or failed recently
)

// String returns a fixed text that says what was tried and what the outcome was.
func (r Reachability) String() string {
	switch r {
	case ReachedFully:
		return "reached by TCP and UDP"
	case ReachedByTCP:
		return "reached by TCP, but nothing came back by UDP"
	case ReachedNobody:
		return "tried TCP: nobody of this cluster answers there"
	case ReachedAnother:
		return "tried TCP: another process answers there"
	case ReachedLoopback:
		return "not tried: it is a loopback address, and this member's is none"
	case ReachedBusy:
		return "not tried: too many attempts to reach others are under way"
	}
	return fmt.Sprintf("reached(%d)", uint8(r))
}

// ReachReply is the answer to a ReachRequest. It deliberately reveals nothing but the outcome and
// Wait.
type ReachReply struct {
	Reached Reachability
	// Wait is how long the process should own nothing because it flaps. It is 0 or more.
	Wait time.Duration
}

const (
	maxReachAttempts = 64 // attempts at once to reach other processes on request
	reachPings       = 3  // more than one, as packets may get lost
	// A host at which attempts fail is tried at most reachFailures times in a row, and then once
	// per reachRefill. So nobody can use this node to probe other hosts.
	reachFailures = 4
	reachRefill   = time.Second
	reachHosts    = 1024 // hosts whose failures are remembered
)

// reachLimiter limits the attempts to reach other processes on request.
//
// Invariant: a name is in busy exactly while an attempt for it is in progress, and there are at
// most maxReachAttempts.
type reachLimiter struct {
	mu     sync.Mutex
	busy   map[string]bool
	failed map[netip.Addr]failures
}

// failures is a leaky bucket. It is full at reachFailures and drains with time.
type failures struct {
	level float64
	at    time.Time
}

func newReachLimiter() *reachLimiter {
	return &reachLimiter{busy: map[string]bool{}, failed: map[netip.Addr]failures{}}
}

// begin reports whether an attempt to reach a process at this host may begin now. If so, the caller
// must call end.
func (l *reachLimiter) begin(name string, host netip.Addr, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.busy[name] || len(l.busy) >= maxReachAttempts || l.levelLocked(host, now) > reachFailures-1 {
		return false
	}
	l.busy[name] = true
	return true
}

// end records the end of an attempt and whether it failed.
func (l *reachLimiter) end(name string, host netip.Addr, failed bool, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.busy, name)
	if !failed {
		return
	}
	level := l.levelLocked(host, now) + 1
	if _, known := l.failed[host]; !known && len(l.failed) >= reachHosts {
		clear(l.failed)
	}
	l.failed[host] = failures{level: level, at: now}
}

func (l *reachLimiter) levelLocked(host netip.Addr, now time.Time) float64 {
	f := l.failed[host]
	return max(0, f.level-float64(now.Sub(f.at))/float64(reachRefill))
}

// AnswerReach tests whether the requesting process can be reached at the address in the request.
// The process must answer there over the mesh protocol with its name and boot id, and by UDP. The
// caller must make sure that the request came from a process of that name. AnswerReach takes at
// most the profile's time limit for one contact. Errors: ErrNotRunning, and ErrBadMeta for a name
// or an address that no member can have.
//
// The Wait in a request counts only if this node knows the process as a member.
func (c *Cluster) AnswerReach(ctx context.Context, req ReachRequest) (ReachReply, error) {
	if _, _, err := c.running(); err != nil {
		return ReachReply{}, err
	}
	req.Addr = netip.AddrPortFrom(req.Addr.Addr().Unmap(), req.Addr.Port())
	if !validNodeName(req.Name) || req.Addr.IsValid() && !validAdvertise(req.Addr) {
		return ReachReply{}, fmt.Errorf("%w: name %q or address %v", ErrBadMeta, req.Name, req.Addr)
	}
	if req.Probe != "" && req.Probe != req.Name {
		return ReachReply{Reached: c.probeMember(ctx, req.Probe)}, nil
	}
	now := time.Now()
	if req.Yours.IsValid() && c.log.allow("yours "+req.Name, now) {
		c.log.Error().Str("peer", req.Name).Stringer("addr", c.cfg.Advertise).
			Msg("a process that could join by this node cannot reach the address that this node advertises; set --advertise to one that others reach")
	}
	if !req.Addr.IsValid() {
		return ReachReply{Reached: ReachedNobody}, nil
	}
	reached, tried := c.tryReach(ctx, req)
	reply := ReachReply{Reached: reached}
	switch {
	case reached == ReachedBusy || reached == ReachedByTCP && req.Probe != "":
		return reply, nil
	case reached == ReachedFully || reached == ReachedByTCP:
		reply.Wait = c.damping.returned(req.Name, req.Boot, c.roster, time.Now())
		if c.roster.knowsName(req.Name) {
			c.damp(req.Wait)
		}
	}
	if reached != ReachedFully && ctx.Err() != context.Canceled && c.log.allow("reach "+req.Name+reached.String(), time.Now()) {
		if reached == ReachedByTCP {
			c.log.Warn().Err(tried).Str("peer", req.Name).Stringer("addr", req.Addr).Stringer("outcome", reached).
				Msg("a process does not answer by UDP where it says, and is let in: crashes will be noticed later")
		} else {
			c.log.Error().Err(tried).Str("peer", req.Name).Stringer("addr", req.Addr).Stringer("outcome", reached).
				Msg("kept out a process that cannot be reached at its advertised address: it must advertise another, or open its port")
		}
	}
	return reply, nil
}

// tryReach makes the attempt for AnswerReach. The error has details for the log only.
func (c *Cluster) tryReach(ctx context.Context, req ReachRequest) (Reachability, error) {
	if req.Addr.Addr().IsLoopback() && !c.cfg.Advertise.Addr().IsLoopback() {
		return ReachedLoopback, nil
	}
	if !c.reachLimit.begin(req.Name, req.Addr.Addr(), time.Now()) {
		return ReachedBusy, nil
	}
	reached, err := ReachedNobody, error(nil)
	defer func() { c.reachLimit.end(req.Name, req.Addr.Addr(), reached > ReachedByTCP, time.Now()) }()
	ctx, cancel := context.WithTimeout(ctx, c.tune.contact)
	defer cancel()
	dialling, enough := context.WithTimeout(ctx, c.tune.contact*2/3)
	defer enough()
	id, err := c.cfg.Identify(dialling, req.Addr)
	switch {
	case err != nil:
		return reached, err
	case id != Identity{Name: req.Name, Boot: req.Boot}:
		reached = ReachedAnother
		return reached, fmt.Errorf("%q with boot id %016x answers there", id.Name, id.Boot)
	}
	reached = ReachedByTCP
	if req.Probe == "" && c.answersPing(ctx, req.Name, req.Addr) {
		reached = ReachedFully
	}
	return reached, nil
}

// answersPing reports whether the process of that name answers gossip's pings.
func (c *Cluster) answersPing(ctx context.Context, name string, addr netip.AddrPort) bool {
	_, list, err := c.running()
	for i := 0; err == nil && i < reachPings && ctx.Err() == nil; i++ {
		if _, err := list.Ping(name, net.UDPAddrFromAddrPort(addr)); err == nil {
			return true
		}
	}
	return false
}

// checkReach checks that this node and a peer can reach each other at the addresses that they
// advertise. It runs before the first push/pull between the two. It also learns from the peer how
// long this node should own nothing.
//
// A node that others can reach does not join a member on a loopback address, as others would look
// for that member on their own machines. Errors: ErrUnreachable, ErrLoopback, ErrReachBusy, or that
// of the request.
func (c *Cluster) checkReach(ctx context.Context, p peer) error {
	if c.cfg.Reach == nil || c.cfg.Planted.LetInUnreachable {
		return nil
	}
	if p.advertised.Addr().IsLoopback() && !c.cfg.Advertise.Addr().IsLoopback() {
		return fmt.Errorf("%w: that of member %q, %v, and this node's, %v, is none; start the member with --bind or --advertise at an address that others reach, "+
			"or, if all nodes are on this machine, this node with --bind 127.0.0.1:%d", ErrLoopback, p.id.Name, p.advertised, c.cfg.Advertise, c.cfg.Advertise.Port())
	}
	req := ReachRequest{Name: c.cfg.Name, Boot: c.cfg.Meta.Boot, Addr: c.cfg.Advertise}
	if there := c.checkPeerAddr(ctx, p); there != nil {
		req.Yours, req.Addr = p.advertised, netip.AddrPort{}
		_ = c.askReach(ctx, p, req) // so that the peer logs it
		return there
	}
	// This comes before the peer's UDP ping, whose piggybacked gossip makes this node a member.
	if err := c.checkLinks(ctx, p); err != nil {
		return err
	}
	req.Wait = c.damping.returned(p.id.Name, p.id.Boot, c.roster, time.Now())
	return c.askReach(ctx, p, req)
}

// askReach sends a request about this node to a peer, and turns the reply into an error.
func (c *Cluster) askReach(ctx context.Context, p peer, req ReachRequest) error {
	ctx, cancel := context.WithTimeout(ctx, 2*c.tune.contact)
	defer cancel()
	reply, err := c.cfg.Reach(ctx, p.addr, req)
	switch {
	case err != nil:
		return fmt.Errorf("asking %q to reach this node at %v: %w", p.id.Name, c.cfg.Advertise, err)
	case reply.Reached == ReachedFully:
	case reply.Reached == ReachedByTCP:
		if req.Probe == "" && c.log.allow("udp "+p.id.Name, time.Now()) {
			c.log.Warn().Str("peer", p.id.Name).Stringer("addr", c.cfg.Advertise).
				Msg("UDP between this node and a member does not get through: the dead are noticed later, and news travels slowly; open UDP on the port")
		}
	case reply.Reached == ReachedBusy:
		return fmt.Errorf("%w: %q", ErrReachBusy, p.id.Name)
	case reply.Reached == ReachedLoopback:
		return fmt.Errorf("%w: this node advertises %v, member %q %v; set --bind or --advertise to an address that others reach",
			ErrLoopback, c.cfg.Advertise, p.id.Name, p.advertised)
	default:
		return fmt.Errorf("%w: %q was asked to reach this node at %v, and %v; set --advertise to an address that others reach, with its port open for TCP and UDP",
			ErrUnreachable, p.id.Name, c.cfg.Advertise, reply.Reached)
	}
	c.damp(reply.Wait)
	return nil
}

// checkPeerAddr returns nil if the peer itself answers at the address that it advertises.
func (c *Cluster) checkPeerAddr(ctx context.Context, p peer) error {
	if !p.advertised.IsValid() || p.advertised == p.addr {
		return nil
	}
	id, err := c.identify(ctx, p.advertised)
	if err == nil && id != p.id {
		err = fmt.Errorf("%q with boot id %016x answers there", id.Name, id.Boot)
	}
	if err != nil {
		return fmt.Errorf("%w: member %q, found at %v, advertises %v, where this node does not reach it (%w)",
			ErrUnreachable, p.id.Name, p.addr, p.advertised, err)
	}
	return nil
}

// checkOwnAddr returns an ErrUnreachable if another process answers at the address that this node
// advertises. A seed at that address is then not this node. If nobody answers, that proves nothing,
// because address translation may not lead a node back to itself.
func (c *Cluster) checkOwnAddr(ctx context.Context) error {
	id, err := c.identify(ctx, c.cfg.Advertise)
	if err != nil || id.Boot == c.cfg.Meta.Boot {
		return nil
	}
	return fmt.Errorf("%w: this node advertises %v, where %q with boot id %016x answers; set --advertise to an address that leads to this node",
		ErrUnreachable, c.cfg.Advertise, id.Name, id.Boot)
}
