package membership

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/meshnode/meshnode/internal/mesh"
	"github.com/meshnode/meshnode/internal/pause"
)

const (
	maxPacket     = 64 << 10 // largest datagram, in bytes
	packetBacklog = 256      // packets read that memberlist has not received yet
	readRetry     = 20 * time.Millisecond
	packetLogging = 10 * time.Second // between two log lines about one kind of bad packet
)

// gossip is memberlist's transport on the shared port. Packets use the UDP socket. Inbound streams
// come from the owner of the port, and outbound ones from Network.
type gossip struct {
	network   mesh.Network
	packets   net.PacketConn
	advertise netip.AddrPort
	cluster   string
	log       limitedLog

	onPacket func(from netip.AddrPort, packet []byte, now time.Time)
	dedup    *gossipDedup // nil if packets are encrypted
	packetCh chan *memberlist.Packet
	streamCh chan net.Conn
	conns    connSet
	inbound  *mesh.Strangers // streams opened by others
	stats    packetStats
	ctx      context.Context // canceled by Shutdown
	cancel   context.CancelFunc
	reader   sync.WaitGroup
}

var _ memberlist.NodeAwareTransport = (*gossip)(nil)

// newGossip returns a transport that reads no packets until startReading is called. member reports
// whether an address is a member's. onPacket is called with each packet of the cluster. The caller
// must call Shutdown.
func newGossip(ctx context.Context, cfg *Config, member func(netip.Addr) bool, onPacket func(netip.AddrPort, []byte, time.Time)) *gossip {
	g := &gossip{
		network: cfg.Network, packets: cfg.Packets, advertise: cfg.Advertise, cluster: cfg.Cluster,
		log:      limitedLog{Logger: cfg.Logger, throttle: throttle{period: packetLogging}},
		onPacket: onPacket,
		packetCh: make(chan *memberlist.Packet, packetBacklog),
		streamCh: make(chan net.Conn),
		inbound:  mesh.NewStrangers(maxStreams, member),
	}
	g.conns.onEvict = func(err error) {
		if g.log.allow("crowd", time.Now()) {
			g.log.Warn().Err(err).Msg("strangers crowd the port with gossip: those silent for longest make room")
		}
	}
	if cfg.GossipKey == nil {
		g.dedup = newGossipDedup()
	}
	g.ctx, g.cancel = context.WithCancel(ctx)
	return g
}

// startReading starts to read packets. It must wait until memberlist has its own state. Otherwise
// memberlist would adopt what others still say about a former process of this name.
func (g *gossip) startReading() { g.reader.Go(g.readPackets) }

// FinalAdvertiseAddr implements memberlist.Transport.
func (g *gossip) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	return g.advertise.Addr().AsSlice(), int(g.advertise.Port()), nil
}

// WriteTo implements memberlist.Transport.
func (g *gossip) WriteTo(b []byte, addr string) (time.Time, error) {
	return g.WriteToAddress(b, memberlist.Address{Addr: addr})
}

// WriteToAddress sends a packet. Its errors are always a *net.OpError of a UDP write. For these,
// memberlist assumes that the peer may be at fault and goes on to suspect it. After any other error
// it would skip the probe, and a member that cannot be sent anything would stay alive for ever.
func (g *gossip) WriteToAddress(b []byte, addr memberlist.Address) (time.Time, error) {
	to, err := netip.ParseAddrPort(addr.Addr)
	if err == nil {
		_, err = g.packets.WriteTo(b, net.UDPAddrFromAddrPort(to))
	}
	now := time.Now()
	if err == nil {
		g.stats.sent.Add(1)
		g.stats.sentBytes.Add(uint64(len(b)))
		return now, nil
	}
	if op, ok := err.(*net.OpError); ok && op.Op == "write" {
		return now, op
	}
	return now, &net.OpError{Op: "write", Net: "udp", Err: err}
}

// PacketCh implements memberlist.Transport.
func (g *gossip) PacketCh() <-chan *memberlist.Packet { return g.packetCh }

// StreamCh implements memberlist.Transport.
func (g *gossip) StreamCh() <-chan net.Conn { return g.streamCh }

// DialTimeout implements memberlist.Transport.
func (g *gossip) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	return g.DialAddressTimeout(memberlist.Address{Addr: addr}, timeout)
}

// DialAddressTimeout opens a stream. Shutdown closes it at the latest.
func (g *gossip) DialAddressTimeout(addr memberlist.Address, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(g.ctx, timeout)
	defer cancel()
	return g.dial(ctx, addr.Addr)
}

// dial opens a stream that has the deadline of ctx.
func (g *gossip) dial(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := g.network.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	if deadline, ok := ctx.Deadline(); ok {
		_ = conn.SetDeadline(deadline)
	}
	return g.conns.add(conn, nil)
}

// accept passes a stream to memberlist, which closes it. It blocks only until memberlist receives
// it.
func (g *gossip) accept(conn net.Conn) {
	tracked, err := g.conns.add(conn, g.inbound.Admit(conn))
	if err != nil {
		return // conns is closed, and has closed it
	}
	select {
	case g.streamCh <- tracked:
	case <-g.ctx.Done():
		_ = tracked.Close()
	}
}

// Shutdown ends everything that memberlist could wait for. The packet socket stays open, without a
// deadline.
func (g *gossip) Shutdown() error {
	g.cancel()
	g.conns.close()
	// A deadline in the past ends the read in progress.
	err := g.packets.SetReadDeadline(time.Unix(1, 0))
	if errors.Is(err, net.ErrClosed) {
		err = nil
	}
	g.reader.Wait()
	_ = g.packets.SetReadDeadline(time.Time{})
	return err
}

func (g *gossip) readPackets() {
	buf := make([]byte, maxPacket)
	for g.ctx.Err() == nil {
		n, from, err := g.packets.ReadFrom(buf)
		now := time.Now()
		switch {
		case g.ctx.Err() != nil:
			return
		case errors.Is(err, net.ErrClosed):
			g.log.Error().Msg("the packet socket was closed under gossip: this node will be taken for dead")
			return
		case err != nil:
			if g.log.allow("read", now) {
				g.log.Warn().Err(err).Msg("cannot read gossip packets")
			}
			pause.For(g.ctx, readRetry)
		case g.sameCluster(buf[:n], from, now):
			g.stats.received.Add(1)
			g.stats.receivedBytes.Add(uint64(n))
			if udp, ok := from.(*net.UDPAddr); ok {
				addr := udp.AddrPort()
				g.onPacket(netip.AddrPortFrom(addr.Addr().Unmap(), addr.Port()), buf[:n], now)
			}
			g.forward(buf[:n], from, now)
		}
	}
}

// forward passes a packet to memberlist, without the parts that it already knows. The caller may
// reuse b afterwards.
func (g *gossip) forward(b []byte, from net.Addr, now time.Time) {
	if g.dedup != nil {
		if b = g.dedup.strip(b, now); b == nil {
			return
		}
	}
	select {
	case g.packetCh <- &memberlist.Packet{Buf: append([]byte(nil), b...), From: from, Timestamp: now}:
	case <-g.ctx.Done():
	}
}

// resetDedup forgets which messages were seen before. Call it when a member died, left or contested
// a name, as old messages may matter again then.
func (g *gossip) resetDedup() {
	if g.dedup != nil {
		g.dedup.reset()
	}
}

// sameCluster reports whether a packet carries this cluster's label.
func (g *gossip) sameCluster(packet []byte, from net.Addr, now time.Time) bool {
	_, label, err := memberlist.RemoveLabelHeaderFromPacket(packet)
	if err == nil && label == g.cluster {
		return true
	}
	key := "packet"
	if label != "" {
		key = "cluster"
	}
	if g.log.allow(key, now) {
		g.log.Warn().Stringer("peer", from).Str("their_cluster", label).
			Msg("dropped a packet that is not gossip of this cluster")
	}
	return false
}

// inject gives memberlist a packet as if it had arrived from this node itself. It drops the packet
// if packetCh is full.
func (g *gossip) inject(packet []byte) {
	from := net.UDPAddrFromAddrPort(g.advertise)
	select {
	case g.packetCh <- &memberlist.Packet{Buf: packet, From: from, Timestamp: time.Now()}:
	default:
	}
}
