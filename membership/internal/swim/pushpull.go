package membership

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"time"

	"github.com/vmihailenco/msgpack/v5"
	"github.com/vmihailenco/msgpack/v5/msgpcode"
)

// Limits on what a push/pull may contain.
const (
	maxPushPullSize = 20 << 20 // bytes
	maxStates       = 1 << 17
	maxStateField   = 1024 // bytes of a name, an address or metadata
	maxStateKeys    = 16   // entries of one map
)

// pushPull reads the member states of the process at the other end of conn, which may be this
// process itself. It makes a push/pull without states of its own, which changes nothing there. ctx
// must have a deadline or end.
func pushPull(ctx context.Context, conn net.Conn, cluster string, key []byte) ([]nodeState, error) {
	stop := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })
	defer stop()
	states, err := pushPullNow(conn, cluster, key)
	if err != nil && ctx.Err() != nil {
		return nil, ctx.Err()
	}
	return states, err
}

func pushPullNow(conn net.Conn, cluster string, key []byte) ([]nodeState, error) {
	request := append([]byte{labelByte, byte(len(cluster))}, cluster...)
	message := emptyPushPull()
	if key != nil {
		sealed, err := seal(key, cluster, message)
		if err != nil {
			return nil, err
		}
		message = sealed
	}
	if _, err := conn.Write(append(request, message...)); err != nil {
		return nil, err
	}
	in := bufio.NewReader(io.LimitReader(conn, maxPushPullSize))
	kind, err := in.ReadByte()
	if err != nil {
		return nil, err
	}
	if (kind == encryptMessage) != (key != nil) {
		return nil, fmt.Errorf("%w: only one side encrypts", ErrGossipKeyMismatch)
	}
	if kind == encryptMessage {
		plain, err := unseal(key, cluster, in)
		if err != nil {
			return nil, err
		}
		kind = plain[0]
		in.Reset(bytes.NewReader(plain[1:]))
	}
	switch kind {
	case pushPullMessage:
		return decodeStates(in)
	case errorMessage:
		return nil, fmt.Errorf("%w: the peer cannot read ours; its log says why", ErrBadState)
	}
	return nil, fmt.Errorf("%w: message type %d", ErrBadState, kind)
}

// emptyPushPull returns a push/pull message without states.
func emptyPushPull() []byte {
	var buf bytes.Buffer // never fails a write
	buf.WriteByte(pushPullMessage)
	enc := msgpack.NewEncoder(&buf)
	_ = enc.EncodeMapLen(3)
	_ = enc.EncodeString("Nodes")
	_ = enc.EncodeInt(0)
	_ = enc.EncodeString("UserStateLen")
	_ = enc.EncodeInt(0)
	_ = enc.EncodeString("Join")
	_ = enc.EncodeBool(false)
	return buf.Bytes()
}

// remoteStates asks the process at addr for its member states.
func (c *Cluster) remoteStates(ctx context.Context, addr netip.AddrPort) ([]nodeState, error) {
	g, _, err := c.running()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, c.tune.streamTimeout)
	defer cancel()
	conn, err := g.dial(ctx, addr.String())
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	return pushPull(ctx, conn, c.cfg.Cluster, c.cfg.GossipKey)
}

// localStates asks this process's own memberlist for its member states. memberlist has no API for
// suspicions and incarnations but sends them to every peer, so this asks like a peer, through a
// pipe.
func (c *Cluster) localStates(ctx context.Context) ([]nodeState, error) {
	g, _, err := c.running()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, c.tune.streamTimeout)
	defer cancel()
	near, far := net.Pipe()
	defer near.Close()
	g.accept(far)
	return pushPull(ctx, near, c.cfg.Cluster, c.cfg.GossipKey)
}

// nodeState is what memberlist knows about one member and sends to its peers.
type nodeState struct {
	Name        string
	Addr        netip.AddrPort
	Meta        []byte
	Incarnation uint32
	Health      Health
}

// live reports whether the member is believed to be running.
func (s *nodeState) live() bool { return s.Health == HealthAlive || s.Health == HealthSuspect }

// decodeStates reads the header and the states of a push/pull message, after its type byte. It
// allocates no more than what arrives justifies. The error is ErrBadState.
func decodeStates(in *bufio.Reader) ([]nodeState, error) {
	r := stateReader{in: in, dec: msgpack.NewDecoder(in)}
	var n int64
	r.mapping(func(key string) bool {
		if key != "Nodes" {
			return false
		}
		n = r.integer(maxStates)
		return true
	})
	var states []nodeState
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
	in  *bufio.Reader
	dec *msgpack.Decoder
	err error
}

func (r *stateReader) fail(what string) {
	if r.err == nil {
		r.err = fmt.Errorf("%w: %s", ErrBadState, what)
	}
}

func (r *stateReader) state() nodeState {
	var s nodeState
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
			s.Health = Health(r.integer(int64(len(healthNames)) - 1))
		default:
			return false
		}
		return true
	})
	addr, _ := netip.AddrFromSlice(ip)
	s.Addr = netip.AddrPortFrom(addr.Unmap(), uint16(port))
	return s
}

// mapping reads a map. field reads the value of a key, or returns false to skip it.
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
		r.fail("cut off")
	case msgpcode.IsString(c) || msgpcode.IsBin(c):
		r.bytes()
	case c == msgpcode.Nil || c == msgpcode.True || c == msgpcode.False ||
		msgpcode.IsFixedNum(c) || (c >= msgpcode.Float && c <= msgpcode.Int64):
		if r.dec.Skip() != nil {
			r.fail("cut off")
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
		r.fail("text or bytes cut off or too long")
		return nil
	}
	if n <= 0 {
		return nil
	}
	b := make([]byte, n)
	if r.dec.ReadFull(b) != nil {
		r.fail("text or bytes cut off")
	}
	return b
}

// integer reads a number from 0 to most.
func (r *stateReader) integer(most int64) int64 {
	if r.err != nil {
		return 0
	}
	v, err := r.dec.DecodeInt64()
	if err != nil || v < 0 || v > most {
		r.fail("number cut off or out of range")
		return 0
	}
	return v
}
