package wire

import (
	"encoding/binary"
	"math"
)

// The kinds of MessagePack-RPC messages. They have the same numbers as KindCall, KindReply and
// KindNotify.
const (
	rpcRequest      = 0
	rpcResponse     = 1
	rpcNotification = 2
)

// RPCMessage is a message from a client of plain MessagePack-RPC: [0,id,method,params] or
// [2,method,params]. Method and Params alias the message. Each holds one encoded value of any type:
// a wrong type is answered with an error and does not violate the protocol.
type RPCMessage struct {
	Notify bool // the client expects no answer
	ID     uint64
	Method []byte
	Params []byte
}

// ParseRPC reads one message. msg must have passed a Scanner or Scan. ErrUnknownKind means that the
// first number is not one that a client may send, such as that of a response. Other errors mean
// that the array has the wrong length or the ID is not an unsigned integer.
func ParseRPC(msg []byte, m *RPCMessage) error {
	c := cursor{buf: msg}
	n := c.array()
	kind := c.uint()
	switch {
	case c.err != nil:
		return c.err
	case kind == rpcRequest && n == 4:
		m.Notify, m.ID = false, c.uint()
	case kind == rpcNotification && n == 3:
		m.Notify, m.ID = true, 0
	case kind == rpcRequest || kind == rpcNotification:
		return ErrMalformed
	default:
		return ErrUnknownKind
	}
	m.Method, m.Params = c.value(MaxDepth), c.value(MaxDepth)
	return c.err
}

// value returns the bytes of the next value, which may have any type and nest up to maxDepth.
func (c *cursor) value(maxDepth int) []byte {
	if c.err != nil {
		return nil
	}
	n, err := scanValue(c.buf[c.pos:], maxDepth)
	if err != nil {
		c.fail(err)
		return nil
	}
	return c.next(n)
}

// Elements stores the encoded elements of an array in out and returns their number. It drops the
// elements that do not fit into out, but counts them. ok is false if b is not an array. b must have
// passed Scan.
func Elements(b []byte, out [][]byte) (n int, ok bool) {
	c := cursor{buf: b}
	if n = c.array(); c.err != nil {
		return 0, false
	}
	for i := range min(n, len(out)) {
		out[i] = c.value(MaxDepth)
	}
	return n, c.err == nil
}

// Pairs calls each with the encoded key and value of every pair of a map. It stops at the first
// error and returns it. ok is false if b is not a map. b must have passed Scan.
func Pairs(b []byte, each func(key, value []byte) error) (ok bool, err error) {
	c := cursor{buf: b}
	n := c.mapping()
	if c.err != nil {
		return false, nil
	}
	for range n {
		key := c.value(MaxDepth)
		value := c.value(MaxDepth)
		if c.err != nil {
			return true, c.err
		}
		if err := each(key, value); err != nil {
			return true, err
		}
	}
	return true, nil
}

// Text returns the content of b if it is a string or binary value. The result aliases b.
func Text(b []byte) (text []byte, ok bool) {
	c := cursor{buf: b}
	text = c.str()
	return text, c.err == nil
}

// Uint returns the value of b if it is a non-negative integer, or a float that equals one. Some
// languages have only one type of number.
func Uint(b []byte) (u uint64, ok bool) {
	c := cursor{buf: b}
	var f float64
	switch c.byte() {
	case 0xca:
		f = float64(math.Float32frombits(uint32(c.be(4))))
	case 0xcb:
		f = math.Float64frombits(c.be(8))
	default:
		c.pos = 0
		u = c.uint()
		return u, c.err == nil
	}
	if c.err != nil || f != math.Trunc(f) || f < 0 || f >= 1<<64 { // NaN equals nothing
		return 0, false
	}
	return uint64(f), true
}

func IsNil(b []byte) bool { return len(b) == 1 && b[0] == nilByte }

func IsBin(b []byte) bool { return len(b) > 0 && b[0] >= 0xc4 && b[0] <= 0xc6 }

const nilByte = 0xc0

func AppendNil(dst []byte) []byte { return append(dst, nilByte) }

func AppendBool(dst []byte, b bool) []byte {
	if b {
		return append(dst, 0xc3)
	}
	return append(dst, 0xc2)
}

// AppendBin appends b as a binary value.
func AppendBin(dst, b []byte) []byte { return append(AppendBinHeader(dst, len(b)), b...) }

// AppendBinHeader appends what precedes n bytes of binary data.
func AppendBinHeader(dst []byte, n int) []byte {
	switch {
	case n < 1<<8:
		dst = append(dst, 0xc4, byte(n))
	case n < 1<<16:
		dst = append(dst, 0xc5, byte(n>>8), byte(n))
	default:
		dst = binary.BigEndian.AppendUint32(append(dst, 0xc6), uint32(n))
	}
	return dst
}

// AppendRPCResponse appends the start of a response, [1,id,error,result]. The caller must append
// the last two values.
func AppendRPCResponse(dst []byte, id uint64) []byte {
	return AppendUint(append(AppendArrayHeader(dst, 4), rpcResponse), id)
}

// AppendRPCError appends an error as Neovim and its clients show it, [kind,text]. The kind is 0 or
// 1.
func AppendRPCError(dst []byte, kind byte, text string) []byte {
	return AppendStr(append(AppendArrayHeader(dst, 2), kind), text)
}

func Bool(b []byte) (v, ok bool) {
	if len(b) != 1 {
		return false, false
	}
	return b[0] == 0xc3, b[0] == 0xc3 || b[0] == 0xc2
}
