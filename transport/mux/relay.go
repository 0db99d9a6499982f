package mux

import (
	"bytes"
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/transport/internal/connerr"
	"github.com/meshnode/meshnode/transport/mtls"
	"github.com/meshnode/meshnode/transport/portmux"
	"github.com/meshnode/meshnode/transport/wire"
)

// If two processes cannot connect to each other, a third one relays their connection:
//
//	dialer ══ tunnel ══► relay ══ tunnel ══► target
//
// A tunnel is a stream whose messages are the bytes of a connection, including its TLS. So both ends verify each other,
// and calls, streams and leases work as they do without a relay. The connection that has the stream is its carrier.
// The last carrier may be one that the target has dialed, which reaches a target that accepts no connections.

// Relays tells an endpoint about the members of its cluster. Its methods must not block.
type Relays interface {
	// Candidates returns up to limit members that may reach the target. Later calls should return others.
	Candidates(target string, limit int) []*Peer
	// Member returns the live member with that name, or nil.
	Member(name string) *Peer
	// Vouches reports whether a peer is a verified member.
	Vouches(Identity) bool
}

const (
	// tunnelMethod opens a tunnel. Its initial data is the target's name.
	tunnelMethod = "mesh.Tunnel"
	// hopTimeouts is how many liveness timeouts each hop of a tunnel may take to open, including a dial.
	hopTimeouts = 4
	// maxClientTunnels limits what a relay carries for non-members, because they share its connection to the target.
	// One of their connections gets one part in clientShare.
	maxClientTunnels = 1024
	clientShare      = 8
	// relayDrainTimeout is how long a relayed connection may finish its calls after its relay has begun to stop.
	relayDrainTimeout = 5 * time.Second
	// tunnelLinger is how long the last bytes of a closed connection have to get through its tunnel.
	tunnelLinger = time.Second
	// tunnelBufferBytes is the maximum size of one message in a tunnel.
	tunnelBufferBytes = 32 << 10
)

var (
	errNoRelay      = errors.New("transport: no relay reaches the peer")
	errRelayStopped = errors.New("transport: the relay has stopped")
)

// Relay returns the name of the member that carries a relayed connection, and "" for a direct one. That is the peer
// itself if the carrier is one of its own connections.
func (c *Conn) Relay() string {
	if c.carrier == nil {
		return ""
	}
	return c.carrier.peer.Name
}

// A search asks fewRelays members. After its first failure it asks manyRelays, because only one may reach the target. It
// repeats that only at every wideSearchEvery failures, because the target is then probably dead.
const (
	fewRelays       = 4
	manyRelays      = 64
	wideSearchEvery = 8
)

// connectThroughRelay returns a tunnel for a handshake. p is a relayed handle.
func (p *Peer) connectThroughRelay(ctx context.Context) (net.Conn, error) {
	limit := fewRelays
	p.mu.Lock()
	if p.failures%wideSearchEvery == 1 {
		limit = manyRelays
	}
	p.mu.Unlock()
	s, err := p.direct.openTunnel(ctx, p.withLastRelay(p.ep.cfg.Relays.Candidates(p.name, limit)), 2)
	if err != nil {
		return nil, err
	}
	near, far := net.Pipe()
	p.ep.active.Go(func() {
		var linger *time.Timer
		bridge(s, far, nil, func() {
			_ = s.CloseSend()
			linger = time.AfterFunc(tunnelLinger, s.Close)
		})
		linger.Stop()
		s.Close()
	})
	return tunnelConn{near, s.conn}, nil
}

// withLastRelay adds the relay of p's previous connection, which may have been closed only for being idle.
func (p *Peer) withLastRelay(candidates []*Peer) []*Peer {
	last := p.conn.Load()
	if last == nil || last.Relay() == p.name {
		return candidates
	}
	if relay := p.ep.cfg.Relays.Member(last.Relay()); relay != nil && !slices.Contains(candidates, relay) {
		return append(candidates, relay)
	}
	return candidates
}

// openTunnel returns the first tunnel that p accepts. It tries all at once: the connection to each member in via, and
// each connection that p has dialed.
func (p *Peer) openTunnel(ctx context.Context, via []*Peer, hops int) (*Stream, error) {
	timeout := time.Duration(hops*hopTimeouts) * max(p.ep.cfg.Liveness.After, p.LikelyLatency().Reply)
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	results := make(chan *Stream) // nil for a failure
	try := func(carrier *Conn) {
		var s *Stream
		if carrier != nil {
			req := Request{Method: tunnelMethod, Meta: wire.Meta{Partition: wire.NoPartition}, Body: []byte(p.name), AcceptTimeout: timeout, Failover: ProbeOnly}
			s, _, _ = carrier.Open(context.Background(), &req)
		}
		select {
		case results <- s:
		case <-ctx.Done():
			if s != nil {
				s.Close()
			}
		}
	}
	inbound := p.ep.remotes.inbound(p.remote)
	for _, carrier := range inbound {
		p.ep.active.Go(func() { try(carrier) })
	}
	for _, member := range via {
		p.ep.active.Go(func() {
			carrier, _ := member.Conn(ctx)
			try(carrier)
		})
	}
	for range len(inbound) + len(via) {
		select {
		case s := <-results:
			if s != nil {
				return s, nil
			}
		case <-ctx.Done():
			return nil, errNoRelay
		}
	}
	return nil, errNoRelay
}

// serveTunnel serves a tunnel, as its target or as its relay.
func (ep *Endpoint) serveTunnel(in *Incoming) {
	c := in.conn
	if !ep.acquire() {
		_ = in.Reply(codeUnavailable, refusalMeta(connerr.ErrShutdown.Error()), nil)
		return
	}
	defer ep.active.Done()
	isOverQuota := false
	if !ep.cfg.Relays.Vouches(c.peer) {
		defer ep.clientTunnels.Add(-1)
		defer c.tunnels.Add(-1)
		all := ep.clientTunnels.Add(1)
		own := c.tunnels.Add(1)
		quota := int64(min(maxClientTunnels, ep.cfg.MaxCalls/2))
		isOverQuota = all > quota || own > max(quota/clientShare, 1)
	}
	var err error
	switch target := string(in.Body); {
	case isOverQuota:
		err = errors.New("too many relayed connections")
	case c.carrier != nil:
		err = errors.New("a connection crosses at most one relay")
	case target == ep.cfg.Name:
		ep.acceptTunnel(in)
	default:
		err = ep.relayTunnel(in, ep.cfg.Relays.Member(target))
	}
	if err != nil {
		ep.stats.add(relaysRefused, 1)
		_ = in.Reply(codeUnavailable, refusalMeta(err.Error()), nil)
	}
}

func (ep *Endpoint) acceptTunnel(in *Incoming) {
	finish := func() { _ = in.Reply(CodeOK, nil, nil) }
	stream := in.stream
	unused := time.AfterFunc(ep.cfg.HandshakeTimeout, func() { stream.fail(connerr.ErrHandshakeTimeout) })
	first, err := stream.recv(tunnelBufferBytes)
	if !unused.Stop() || err != nil { // The dialer has chosen another tunnel.
		finish()
		return
	}
	near, far := net.Pipe()
	ep.active.Go(func() {
		defer near.Close()
		nc := tunnelConn{near, in.conn}
		if ep.cfg.TLS == nil {
			ep.ServeConn(nc)
		} else if secured, err := mtls.Server(ep.cfg.TLS, nc, ep.cfg.HandshakeTimeout); err == nil {
			ep.ServeConn(secured)
		} else {
			ep.refused(portmux.Refusal{Remote: nc.RemoteAddr(), Protocol: "TLS", Err: err})
		}
	})
	bridge(stream, far, first, finish)
}

// relayTunnel returns an error unless it has replied. target may be nil.
func (ep *Endpoint) relayTunnel(in *Incoming, target *Peer) error {
	if target == nil {
		return errors.New("the target is not a live member")
	}
	out, err := target.openTunnel(in.Context(), []*Peer{target}, 1)
	if err != nil {
		return err
	}
	ep.stats.add(relays, 1)
	in.stream.Accept()
	context.AfterFunc(in.Context(), out.Close) // at the latest after the reply
	var upstream sync.WaitGroup
	defer upstream.Wait()
	upstream.Go(func() {
		copyMessages(out.Send, in.stream)
		_ = out.CloseSend()
	})
	copyMessages(in.stream.Send, out)
	_ = in.Reply(CodeOK, nil, nil)
	return nil
}

// copyMessages returns when either side has ended or failed.
func copyMessages(send func([]byte) error, from *Stream) {
	for {
		msg, err := from.recv(tunnelBufferBytes)
		if err != nil || send(msg) != nil {
			return
		}
	}
}

// bridge copies between a tunnel and a pipe until both directions have ended. first is what was received already. finish
// runs after the last send, and must make the tunnel end.
func bridge(s *Stream, pipe net.Conn, first []byte, finish func()) {
	write := func(b []byte) error {
		_, err := bytes.NewReader(b).WriteTo(pipe) // skips an empty write, which would block
		return err
	}
	var receiving sync.WaitGroup
	defer receiving.Wait()
	receiving.Go(func() {
		defer pipe.Close()
		if write(first) == nil {
			copyMessages(write, s)
		}
	})
	defer finish()
	buf := make([]byte, min(tunnelBufferBytes, s.MaxMessage()))
	for {
		n, err := pipe.Read(buf)
		if err != nil || s.Send(buf[:n]) != nil {
			return
		}
	}
}

// tunnelConn is one end of a relayed connection. Limits per host count it for its carrier's host.
type tunnelConn struct {
	net.Conn
	carrier *Conn
}

func (t tunnelConn) RemoteAddr() net.Addr { return t.carrier.RemoteAddr() }

// carrierOf returns nil unless nc is relayed.
func carrierOf(nc net.Conn) *Conn {
	if secured, ok := nc.(*mtls.Conn); ok {
		nc = secured.NetConn()
	}
	t, _ := nc.(tunnelConn)
	return t.carrier
}

// retireWithCarrier closes a relayed connection gracefully once its relay sends a goaway, so that the relay can stop.
// A relay that has only changed its secret keeps carrying the in-flight calls, however long they take.
func (c *Conn) retireWithCarrier() {
	select {
	case <-c.closed:
		return
	case <-c.carrier.gotGoAway:
	}
	if c.carrier.peerGoAway.Load().Err == connerr.ErrSecretChanged {
		c.requestReplacement()
	}
	select {
	case <-c.closed:
		return
	case <-c.carrier.peerLeaving:
	}
	c.sendGoAway(connerr.ErrIdle)
	select {
	case <-c.closed:
	case <-time.After(relayDrainTimeout):
		c.fail(errRelayStopped)
	}
}
