package swim

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/membership/internal/endpoint"
	"github.com/meshnode/meshnode/membership/internal/throttle"
	"github.com/meshnode/meshnode/transport"
	"github.com/meshnode/meshnode/transport/connlimit"
)

const (
	maxPacket     = 64 << 10 // largest datagram, in bytes
	packetBacklog = 256      // packets read that memberlist has not received yet
	readRetry     = 20 * time.Millisecond
)

// netTransport is memberlist's transport on the shared port. Packets use the UDP socket. Inbound
// streams come from the owner of the port, and outbound streams are dialled with Config.Network.
type netTransport struct {
	network   transport.Network
	packets   net.PacketConn
	advertise netip.AddrPort
	cluster   string
	log       *throttle.Logger

	onPacket func(from netip.AddrPort, packet []byte, now time.Time)
	dedup    *dedupFilter // nil if packets are encrypted
	packetCh chan *memberlist.Packet
	streamCh chan net.Conn
	conns    connSet
	inbound  *connlimit.Limiter // streams opened by others
	ctx      context.Context    // canceled by Shutdown
	cancel   context.CancelFunc
	reader   sync.WaitGroup

	sent, received, sentBytes, receivedBytes atomic.Uint64 // packets of this cluster
}

var _ memberlist.NodeAwareTransport = (*netTransport)(nil)

// newTransport returns a transport that reads no packets until List.Start runs readPackets.
func newTransport(ctx context.Context, cfg *Config) *netTransport {
	t := &netTransport{
		network: cfg.Network, packets: cfg.Packets, advertise: cfg.Advertise, cluster: cfg.Cluster,
		log:      throttle.NewLogger(cfg.Logger),
		onPacket: cfg.Delegate.OnPacket,
		packetCh: make(chan *memberlist.Packet, packetBacklog),
		streamCh: make(chan net.Conn),
		inbound:  connlimit.NewUnauthenticated(maxStreams, cfg.Delegate.IsMemberHost),
	}
	t.conns.onEvict = func(err error) {
		if t.log.Allow("crowd", time.Now()) {
			t.log.Warn().Err(err).Msg("too many inbound gossip streams; evicting idle ones")
		}
	}
	if cfg.Key == nil {
		t.dedup = newDedupFilter()
	}
	t.ctx, t.cancel = context.WithCancel(ctx)
	return t
}

func (t *netTransport) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	return t.advertise.Addr().AsSlice(), int(t.advertise.Port()), nil
}

func (t *netTransport) WriteTo(b []byte, addr string) (time.Time, error) {
	return t.WriteToAddress(b, memberlist.Address{Addr: addr})
}

// WriteToAddress sends a packet. Its errors are always a *net.OpError of a UDP write. For these,
// memberlist assumes that the peer may be at fault and goes on to suspect it. After any other error
// it would skip the probe, and a member that cannot be sent anything would stay alive for ever.
func (t *netTransport) WriteToAddress(b []byte, addr memberlist.Address) (time.Time, error) {
	to, err := netip.ParseAddrPort(addr.Addr)
	if err == nil {
		_, err = t.packets.WriteTo(b, net.UDPAddrFromAddrPort(to))
	}
	now := time.Now()
	if err == nil {
		t.sent.Add(1)
		t.sentBytes.Add(uint64(len(b)))
		return now, nil
	}
	if op, ok := err.(*net.OpError); ok && op.Op == "write" {
		return now, op
	}
	return now, &net.OpError{Op: "write", Net: "udp", Err: err}
}

func (t *netTransport) PacketCh() <-chan *memberlist.Packet { return t.packetCh }

func (t *netTransport) StreamCh() <-chan net.Conn { return t.streamCh }

func (t *netTransport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	return t.DialAddressTimeout(memberlist.Address{Addr: addr}, timeout)
}

// DialAddressTimeout opens a stream. Shutdown closes it at the latest.
func (t *netTransport) DialAddressTimeout(addr memberlist.Address, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(t.ctx, timeout)
	defer cancel()
	return t.dial(ctx, addr.Addr)
}

// dial opens a stream that has the deadline of ctx.
func (t *netTransport) dial(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := t.network.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	if deadline, ok := ctx.Deadline(); ok {
		_ = conn.SetDeadline(deadline)
	}
	return t.conns.add(conn, nil)
}

// accept passes a stream to memberlist, which closes it. It blocks only until memberlist receives
// it.
func (t *netTransport) accept(conn net.Conn) {
	tracked, err := t.conns.add(conn, t.inbound.Add(conn))
	if err != nil {
		return // conns is closed, and has closed it
	}
	select {
	case t.streamCh <- tracked:
	case <-t.ctx.Done():
		_ = tracked.Close()
	}
}

// Shutdown unblocks every operation that memberlist could be waiting for. The packet socket stays
// open, with no deadline.
func (t *netTransport) Shutdown() error {
	t.cancel()
	t.conns.close()
	// A deadline in the past interrupts the pending read.
	err := t.packets.SetReadDeadline(time.Unix(1, 0))
	if errors.Is(err, net.ErrClosed) {
		err = nil
	}
	t.reader.Wait()
	_ = t.packets.SetReadDeadline(time.Time{})
	return err
}

func (t *netTransport) readPackets() {
	buf := make([]byte, maxPacket)
	for t.ctx.Err() == nil {
		n, from, err := t.packets.ReadFrom(buf)
		now := time.Now()
		switch {
		case t.ctx.Err() != nil:
			return
		case errors.Is(err, net.ErrClosed):
			t.log.Error().Msg("gossip socket closed unexpectedly; this node will be declared dead")
			return
		case err != nil:
			if t.log.Allow("read", now) {
				t.log.Warn().Err(err).Msg("cannot read gossip packets")
			}
			pause.Sleep(t.ctx, readRetry)
		case t.sameCluster(buf[:n], from, now):
			t.received.Add(1)
			t.receivedBytes.Add(uint64(n))
			if udp, ok := from.(*net.UDPAddr); ok {
				t.onPacket(endpoint.Unmap(udp.AddrPort()), buf[:n], now)
			}
			t.forward(buf[:n], from, now)
		}
	}
}

// forward passes a copy of a packet to memberlist, without repeated alive messages if unencrypted.
func (t *netTransport) forward(b []byte, from net.Addr, now time.Time) {
	if t.dedup != nil {
		if b = t.dedup.strip(b, now); b == nil {
			return
		}
	}
	select {
	case t.packetCh <- &memberlist.Packet{Buf: append([]byte(nil), b...), From: from, Timestamp: now}:
	case <-t.ctx.Done():
	}
}

// resetDedup lets all messages pass again. See dedupFilter for when to call it.
func (t *netTransport) resetDedup() {
	if t.dedup != nil {
		t.dedup.reset()
	}
}

// sameCluster reports whether a packet carries this cluster's label.
func (t *netTransport) sameCluster(packet []byte, from net.Addr, now time.Time) bool {
	_, label, err := memberlist.RemoveLabelHeaderFromPacket(packet)
	if err == nil && label == t.cluster {
		return true
	}
	key := "packet"
	if label != "" {
		key = "cluster"
	}
	if t.log.Allow(key, now) {
		t.log.Warn().Stringer("peer", from).Str("their_cluster", label).
			Msg("dropped a packet that is not gossip of this cluster")
	}
	return false
}

// inject gives memberlist a packet as if it had arrived from this node itself. It drops the packet
// if packetCh is full.
func (t *netTransport) inject(packet []byte) {
	from := net.UDPAddrFromAddrPort(t.advertise)
	select {
	case t.packetCh <- &memberlist.Packet{Buf: packet, From: from, Timestamp: time.Now()}:
	default:
	}
}
