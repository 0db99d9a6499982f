package swim

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"time"

	"github.com/vmihailenco/msgpack/v5"
	"github.com/vmihailenco/msgpack/v5/msgpcode"

	"github.com/meshnode/meshnode/membership/member"
)

// Limits on the contents of a push/pull.
const (
	maxPushPullSize = 20 << 20 // bytes
	maxStates       = 1 << 17
	maxStateField   = 1024 // bytes of a name, an address or metadata
	maxStateKeys    = 16   // entries of one map
)

// readState reads the member state of the process at the other end of conn. It sends a push/pull
// with no members, which changes nothing there. It blocks until the reply arrives or ctx is done.
func (c codec) readState(ctx context.Context, conn net.Conn) (nodes []Node, err error) {
	stop := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })
	defer func() {
		if stop(); err != nil && ctx.Err() != nil {
			err = ctx.Err()
		}
	}()
	if _, err := conn.Write(c.stream(emptyPushPull())); err != nil {
		return nil, err
	}
	kind, body, err := c.readMessage(io.LimitReader(conn, maxPushPullSize))
	switch {
	case err != nil:
		return nil, err
	case kind == pushPullMessage:
		return decodeStates(body)
	case kind == errorMessage:
		return nil, fmt.Errorf("%w: the peer rejected the request; see its log", errBadState)
	}
	return nil, fmt.Errorf("%w: message type %d", errBadState, kind)
}

func emptyPushPull() []byte {
	body, _ := msgpack.Marshal(struct {
		Nodes, UserStateLen int
		Join                bool
	}{})
	return append([]byte{pushPullMessage}, body...)
}

// RemoteState returns the members that the process at addr knows, including the dead. The peer
// learns nothing about this node.
func (l *List) RemoteState(ctx context.Context, addr netip.AddrPort) ([]Node, error) {
	if l.stopped() {
		return nil, ErrStopped
	}
	ctx, cancel := context.WithTimeout(ctx, l.cfg.Timing.StreamTimeout)
	defer cancel()
	conn, err := l.transport.dial(ctx, addr.String())
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	return l.codec.readState(ctx, conn)
}

// LocalState returns the members that the local memberlist knows, including the dead. memberlist
// has no API for suspicions and incarnations but sends them to every peer, so LocalState runs a
// push/pull over an in-memory pipe.
func (l *List) LocalState(ctx context.Context) ([]Node, error) {
	if l.stopped() {
		return nil, ErrStopped
	}
	ctx, cancel := context.WithTimeout(ctx, l.cfg.Timing.StreamTimeout)
	defer cancel()
	near, far := net.Pipe()
	defer near.Close()
	l.transport.accept(far)
	return l.codec.readState(ctx, near)
}

// decodeStates reads the header and the states of a push/pull message, after its type byte. Its
// allocations are proportional to the bytes received. The error is errBadState.
func decodeStates(in *bufio.Reader) ([]Node, error) {
	r := stateReader{dec: msgpack.NewDecoder(in)}
	var n int64
	r.mapping(func(key string) bool {
		if key != "Nodes" {
			return false
		}
		n = r.integer(maxStates)
		return true
	})
	var states []Node
	for i := int64(0); i < n && r.err == nil; i++ {
		states = append(states, r.state())
	}
	if r.err != nil {
		return nil, r.err
	}
	return states, nil
}

// stateReader reads msgpack as memberlist writes it, where strings and bytes have the same type. It
// keeps the first error.
type stateReader struct {
	dec *msgpack.Decoder
	err error
}

func (r *stateReader) fail(problem string) {
	if r.err == nil {
		r.err = fmt.Errorf("%w: %s", errBadState, problem)
	}
}

func (r *stateReader) state() Node {
	var s Node
	var ip []byte
	var port int64
	r.mapping(func(key string) bool {
		switch key {
		case "Name":
			s.Name = string(r.bytes())
		case "Addr":
			ip = r.bytes()
		case "Port":
			port = r.integer(1<<16 - 1)
		case "Meta":
			s.Meta = r.bytes()
		case "Incarnation":
			s.Incarnation = uint32(r.integer(1<<32 - 1))
		case "State":
			s.Health = member.Health(r.integer(int64(member.HealthLeft)))
		default:
			return false
		}
		return true
	})
	s.Addr = addrPort(ip, uint16(port))
	return s
}

// mapping reads a map. It calls field for each key, which reads the value or returns false to skip
// it.
func (r *stateReader) mapping(field func(key string) bool) {
	if r.err != nil {
		return
	}
	code, err := r.dec.PeekCode()
	if err != nil || msgpcode.IsExt(code) {
		r.fail("want a map")
		return
	}
	n, err := r.dec.DecodeMapLen()
	if err != nil || n < 0 || n > maxStateKeys {
		r.fail("want a small map")
		return
	}
	for ; n > 0 && r.err == nil; n-- {
		key := string(r.bytes())
		if r.err == nil && !field(key) {
			r.skip()
		}
	}
}

// skip skips a scalar value. It rejects nested values: memberlist sends none here, and deep nesting
// could exhaust the decoder's stack.
func (r *stateReader) skip() {
	c, err := r.dec.PeekCode()
	switch {
	case err != nil:
		r.fail("truncated")
	case msgpcode.IsString(c) || msgpcode.IsBin(c):
		r.bytes()
	case c == msgpcode.Nil || c == msgpcode.True || c == msgpcode.False ||
		msgpcode.IsFixedNum(c) || (c >= msgpcode.Float && c <= msgpcode.Int64):
		if r.dec.Skip() != nil {
			r.fail("truncated")
		}
	default:
		r.fail("nested value of an unknown key")
	}
}

func (r *stateReader) bytes() []byte {
	if r.err != nil {
		return nil
	}
	n, err := r.dec.DecodeBytesLen()
	if err != nil || n > maxStateField {
		r.fail("text or bytes truncated or too long")
		return nil
	}
	if n <= 0 {
		return nil
	}
	b := make([]byte, n)
	if r.dec.ReadFull(b) != nil {
		r.fail("text or bytes truncated")
	}
	return b
}

// integer reads a number from 0 to limit.
func (r *stateReader) integer(limit int64) int64 {
	if r.err != nil {
		return 0
	}
	v, err := r.dec.DecodeInt64()
	if err != nil || v < 0 || v > limit {
		r.fail("number truncated or out of range")
		return 0
	}
	return v
}
