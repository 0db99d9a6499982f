package membership

import (
	"bufio"
	"bytes"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/meshnode/meshnode/internal/mesh"
	"github.com/vmihailenco/msgpack/v5"
)

// maxStreams is how many gossip streams opened by others may be open at once. Beyond it, one of
// those that have been silent the longest is closed.
const maxStreams = 512

// connSet holds the open streams, so that Stop can close them.
type connSet struct {
	onEvict func(error) // called for each stream that was closed to make room

	mu     sync.Mutex
	closed bool
	conns  map[*stream]struct{}
}

// add tracks conn and returns it wrapped. stranger is nil for a stream that this node dialled.
// After close, add closes conn and returns an error.
func (s *connSet) add(conn net.Conn, stranger *mesh.Stranger) (net.Conn, error) {
	st := &stream{Conn: conn, set: s, stranger: stranger}
	s.mu.Lock()
	closed := s.closed
	if !closed {
		if s.conns == nil {
			s.conns = make(map[*stream]struct{})
		}
		s.conns[st] = struct{}{}
	}
	s.mu.Unlock()
	if closed {
		_ = st.Close()
		return nil, ErrNotRunning
	}
	return st, nil
}

func (s *connSet) remove(st *stream) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.conns, st)
}

// close closes all streams, and makes add close new ones.
func (s *connSet) close() {
	s.mu.Lock()
	s.closed = true
	open := make([]*stream, 0, len(s.conns))
	for st := range s.conns {
		open = append(open, st)
	}
	s.mu.Unlock()
	for _, st := range open {
		_ = st.Close()
	}
}

// stream is a connection of a connSet.
type stream struct {
	net.Conn
	set      *connSet
	stranger *mesh.Stranger // nil if this node dialled it
}

// Read implements net.Conn.
func (st *stream) Read(b []byte) (int, error) {
	n, err := st.Conn.Read(b)
	if n > 0 && st.stranger != nil {
		st.stranger.Touch()
	}
	return n, err
}

// Write closes the stream when it fails. If memberlist cannot write the label to a dialled stream,
// it drops the stream without closing it.
func (st *stream) Write(b []byte) (int, error) {
	n, err := st.Conn.Write(b)
	if err != nil {
		_ = st.Close()
	}
	return n, err
}

// Close implements net.Conn.
func (st *stream) Close() error {
	st.set.remove(st)
	if st.stranger != nil {
		if err := st.stranger.Leave(); err != nil {
			st.set.onEvict(err)
		}
	}
	return st.Conn.Close()
}

// maxSniffed is how many bytes of a stream are kept. A ping is shorter.
const maxSniffed = 1 << 10

// sniffedStream is a stream whose first bytes this node keeps. Where packets do not get through,
// members ping by streams. A stream does not come from the port that its sender listens on, but the
// ping in it contains that address. For a node that is looking for its cluster, this may be the
// only way to learn one.
type sniffedStream struct {
	net.Conn
	onClose func(first []byte)
	once    sync.Once

	mu    sync.Mutex
	first []byte // at most maxSniffed bytes
}

// Read implements net.Conn.
func (s *sniffedStream) Read(b []byte) (int, error) {
	n, err := s.Conn.Read(b)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.first = append(s.first, b[:min(n, maxSniffed-len(s.first))]...)
	return n, err
}

// Close implements net.Conn.
func (s *sniffedStream) Close() error {
	err := s.Conn.Close()
	s.mu.Lock()
	first := slices.Clip(s.first)
	s.mu.Unlock()
	s.once.Do(func() { s.onClose(first) })
	return err
}

// sniff wraps an inbound stream, so that its sender's address is recorded if the stream carries a
// ping. Only a node that never had other members needs that. For others it returns conn.
func (c *Cluster) sniff(conn net.Conn) net.Conn {
	if c.roster.hadOthers(c.cfg.Name) {
		return conn
	}
	return &sniffedStream{Conn: conn, onClose: func(first []byte) {
		if from, ok := pingSource(first, c.cfg.Cluster, c.cfg.GossipKey); ok && from != c.cfg.Advertise && !c.hasLeft() {
			c.candidates.report(candidate{addr: from}, time.Now())
		}
	}}
}

// pingSource returns the address that the sender of a stream gives for itself, if the stream starts
// with a ping of this cluster's gossip.
func pingSource(first []byte, cluster string, key []byte) (from netip.AddrPort, ok bool) {
	message, label, err := memberlist.RemoveLabelHeaderFromPacket(first)
	if err != nil || label != cluster || len(message) == 0 || (message[0] == encryptMessage) != (key != nil) {
		return from, false
	}
	if key != nil {
		if message, err = unseal(key, cluster, bytes.NewReader(message[1:])); err != nil {
			return from, false
		}
	}
	if message[0] != pingMessage {
		return from, false
	}
	in := bufio.NewReader(bytes.NewReader(message[1:]))
	r := stateReader{in: in, dec: msgpack.NewDecoder(in)}
	var ip []byte
	var port int64
	r.mapping(func(key string) bool {
		switch key {
		case "SourceAddr":
			ip = r.bytes()
		case "SourcePort":
			port = r.integer(1<<16 - 1)
		default:
			return false
		}
		return true
	})
	addr, _ := netip.AddrFromSlice(ip)
	from = netip.AddrPortFrom(addr.Unmap(), uint16(port))
	return from, r.err == nil && validAdvertise(from)
}
