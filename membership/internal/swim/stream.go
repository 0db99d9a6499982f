package swim

import (
	"bytes"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/meshnode/meshnode/membership/internal/endpoint"
	"github.com/meshnode/meshnode/transport/connlimit"
)

// maxStreams limits the concurrent inbound gossip streams. At the limit, the longest-idle stream of
// the host with the most streams is evicted.
const maxStreams = 512

// connSet tracks the open streams, so that Shutdown can close them.
type connSet struct {
	onEvict func(error) // called for each inbound stream that was evicted

	mu     sync.Mutex
	closed bool
	conns  map[*stream]struct{}
}

// add tracks conn and returns it wrapped. inbound is nil for a stream that this node dialled. After
// close, add closes conn and returns ErrStopped.
func (s *connSet) add(conn net.Conn, inbound *connlimit.Entry) (net.Conn, error) {
	st := &stream{Conn: conn, set: s, inbound: inbound}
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
		return nil, ErrStopped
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
	open := slices.Collect(maps.Keys(s.conns))
	s.mu.Unlock()
	for _, st := range open {
		_ = st.Close()
	}
}

type stream struct {
	net.Conn
	set     *connSet
	inbound *connlimit.Entry // nil if this node dialled it
}

func (st *stream) Read(b []byte) (int, error) {
	n, err := st.Conn.Read(b)
	if n > 0 && st.inbound != nil {
		st.inbound.Touch()
	}
	return n, err
}

// Write closes the stream on error, because memberlist leaks a dialled stream if writing the label
// fails.
func (st *stream) Write(b []byte) (int, error) {
	n, err := st.Conn.Write(b)
	if err != nil {
		_ = st.Close()
	}
	return n, err
}

func (st *stream) Close() error {
	st.set.remove(st)
	if st.inbound != nil {
		if err := st.inbound.Leave(); err != nil {
			st.set.onEvict(err)
		}
	}
	return st.Conn.Close()
}

// maxSniffed is how many bytes of a stream are kept. A ping is shorter.
const maxSniffed = 1 << 10

// sniffedStream records the first bytes of a stream. Where UDP is blocked, members ping by TCP. The
// source port of the stream is ephemeral, but the ping contains the sender's advertised address.
type sniffedStream struct {
	net.Conn
	onClose func(first []byte)
	once    sync.Once

	mu    sync.Mutex
	first []byte // at most maxSniffed bytes
}

func (s *sniffedStream) Read(b []byte) (int, error) {
	n, err := s.Conn.Read(b)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.first = append(s.first, b[:min(n, maxSniffed-len(s.first))]...)
	return n, err
}

func (s *sniffedStream) Close() error {
	err := s.Conn.Close()
	s.mu.Lock()
	first := slices.Clip(s.first)
	s.mu.Unlock()
	s.once.Do(func() { s.onClose(first) })
	return err
}

// SniffPing wraps an inbound stream. If the stream carried a ping of this cluster, closing it calls
// onPing with the address that the sender advertises.
func (l *List) SniffPing(conn net.Conn, onPing func(from netip.AddrPort)) net.Conn {
	return &sniffedStream{Conn: conn, onClose: func(first []byte) {
		if from, ok := l.codec.pingSource(first); ok {
			onPing(from)
		}
	}}
}

// pingSource returns the sender's advertised address if first, the start of a stream, is a ping of
// this cluster.
func (c codec) pingSource(first []byte) (from netip.AddrPort, ok bool) {
	message, ok := bytes.CutPrefix(first, c.header())
	if !ok {
		return from, false
	}
	kind, in, err := c.readMessage(bytes.NewReader(message))
	if err != nil || kind != pingMessage {
		return from, false
	}
	r := stateReader{dec: msgpack.NewDecoder(in)}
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
	from = addrPort(ip, uint16(port))
	return from, r.err == nil && endpoint.ValidAddr(from)
}
