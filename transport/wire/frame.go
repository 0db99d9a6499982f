package wire

import (
	"encoding/binary"
	"math"
	"time"
)

// Kind is the first number of a header. MessagePack-RPC also uses 0, 1 and 2.
type Kind uint8

const (
	KindCall Kind = iota
	KindReply
	KindNotify
	KindOpen
	KindData
	KindHalfClose
	KindCancel
	KindWindow
	KindPing
	KindPong
	KindGoAway
	KindHello
	KindRenew
	KindGrant
	kindCount
)

var kindNames = [kindCount]string{
	"call", "reply", "notify", "open", "data", "half-close",
	"cancel", "window", "ping", "pong", "goaway", "hello", "renew", "grant",
}

// String returns the name of the kind in the specification.
func (k Kind) String() string {
	if k < kindCount {
		return kindNames[k]
	}
	return "unknown"
}

const (
	// Prefix is the length, in bytes, of the length field at the start of each frame.
	Prefix = 4
	// MaxHeader is the largest size of a header, in bytes.
	MaxHeader = 64 << 10
	// Chunk is the largest part of a body in one data frame, in bytes.
	Chunk = 64 << 10
	// MaxInline is the longest body in the frame of its header: a chunk, plus the overhead of an
	// encoding. A longer body is sent in data frames.
	MaxInline = Chunk + 1<<10
	// MaxFrame is the largest size of a frame, in bytes, without its length field.
	MaxFrame = MaxHeader + MaxInline
	// Version is the protocol version in a hello.
	Version = 1
	// Preface begins a connection, before the first frame. Its first byte distinguishes mesh
	// connections from others on the same port.
	Preface = "mesh"
)

// Header is a parsed frame header. The kind determines which fields are set. Method and the byte
// slices in Meta alias the frame.
type Header struct {
	Kind   Kind
	ID     uint64 // call, reply, open, data, half-close, cancel, window; goaway: last accepted ID
	Code   uint64 // reply and cancel: status; goaway: reason; window: credit; ping and pong: number; hello: version; renew and grant: microseconds
	More   bool   // data: the next data frame of the stream continues the message
	Method []byte // call, notify, open
	Meta   Meta   // call, reply, notify, open
}

// Begin reserves the length of a new frame in dst. at is the index at which the frame begins.
func Begin(dst []byte) (buf []byte, at int) {
	return append(dst, 0, 0, 0, 0), len(dst)
}

// End fills in the length of the frame that begins at at and ends at the end of buf.
func End(buf []byte, at int) []byte { return EndSplit(buf, at, 0) }

// EndSplit is End for a frame whose last extra bytes are not in buf. The caller must write them
// directly after buf.
func EndSplit(buf []byte, at, extra int) []byte {
	binary.BigEndian.PutUint32(buf[at:], uint32(len(buf)-at-Prefix+extra))
	return buf
}

// Length reads a frame's length from the first Prefix bytes of b. It is never negative: lengths of
// 2 GiB and more are returned as 2 GiB - 1, which exceeds every limit.
func Length(b []byte) int { return int(min(binary.BigEndian.Uint32(b), math.MaxInt32)) }

// AppendRequest appends the header of a call, open or notify frame; a notify ignores id. timeout
// and length override those of m, so that callers can share one m without copying it.
func AppendRequest(dst []byte, k Kind, id uint64, method string, m *Meta, timeout time.Duration, length uint64) []byte {
	if k == KindNotify {
		dst = append(dst, 0x93, byte(k))
	} else {
		dst = AppendUint(append(dst, 0x94, byte(k)), id)
	}
	return appendMetaWith(AppendStr(dst, method), m, timeout, length)
}

// AppendReply appends the header of a reply. Code 0 means success.
func AppendReply(dst []byte, id, code uint64, m *Meta) []byte {
	dst = AppendUint(append(dst, 0x94, byte(KindReply)), id)
	return appendMeta(AppendUint(dst, code), m)
}

// AppendData appends the header of a data frame. The frame contains a message of a stream, a part
// of one, or a part of a body. more means that the next data frame of the same ID continues it.
func AppendData(dst []byte, id uint64, more bool) []byte {
	if more {
		return append(AppendUint(append(dst, 0x93, byte(KindData)), id), 1)
	}
	return AppendUint(append(dst, 0x92, byte(KindData)), id)
}

// AppendHalfClose appends the header of a half-close frame: the caller sends no more messages on
// the stream.
func AppendHalfClose(dst []byte, id uint64) []byte { return appendNumbers(dst, KindHalfClose, id) }

// AppendWindow appends a flow-control window update that allows credit more bytes in data frames.
// It applies to the stream with that ID or, if id is 0, to the connection.
func AppendWindow(dst []byte, id, credit uint64) []byte {
	return appendNumbers(dst, KindWindow, id, credit)
}

// AppendCancel appends the header of a cancel frame: the caller no longer waits for the call with
// that ID. code is the reason.
func AppendCancel(dst []byte, id, code uint64) []byte {
	return appendNumbers(dst, KindCancel, id, code)
}

// AppendPing appends a ping. The answer is a pong with the same number.
func AppendPing(dst []byte, n uint64) []byte { return appendNumbers(dst, KindPing, n) }

func AppendPong(dst []byte, n uint64) []byte { return appendNumbers(dst, KindPong, n) }

// AppendRenew appends the request to extend the connection's lease by some microseconds. The answer is a grant.
func AppendRenew(dst []byte, micros uint64) []byte { return appendNumbers(dst, KindRenew, micros) }

// AppendGrant appends the answer to a renew, with the sender's time as Meta.StartBy counts it.
func AppendGrant(dst []byte, clock uint64) []byte { return appendNumbers(dst, KindGrant, clock) }

// AppendGoAway appends the header of a goaway: calls with an ID above lastID have not been executed
// and will not be. The body is a human-readable reason.
func AppendGoAway(dst []byte, lastID, code uint64) []byte {
	return appendNumbers(dst, KindGoAway, lastID, code)
}

func appendNumbers(dst []byte, k Kind, numbers ...uint64) []byte {
	dst = append(AppendArrayHeader(dst, 1+len(numbers)), byte(k))
	for _, n := range numbers {
		dst = AppendUint(dst, n)
	}
	return dst
}

// Parse reads the header of one frame, without its length field, into h. It returns the body, which
// aliases frame. For a hello the body begins with its map; see ParseHello. Kinds without metadata
// leave h.Meta unchanged.
//
// Parse ignores extra header elements, which a later minor version may add. Errors: ErrTruncated,
// ErrMalformed, ErrUnknownKind, ErrLength, ErrTooDeep, ErrHeaderTooLarge.
func Parse(frame []byte, h *Header) (body []byte, err error) {
	c := cursor{buf: frame[:min(len(frame), MaxHeader)]}
	n := c.array()
	kind := c.uint()
	if c.err == nil && kind >= uint64(kindCount) {
		return nil, ErrUnknownKind
	}
	h.Kind = Kind(kind)
	h.ID = 0
	h.Code = 0
	h.Method = nil
	h.More = false
	used := 1
	switch h.Kind {
	case KindCall, KindOpen:
		h.ID, h.Method = c.uint(), c.str()
		c.meta(&h.Meta)
		used = 4
	case KindReply:
		h.ID, h.Code = c.uint(), c.uint()
		c.meta(&h.Meta)
		used = 4
	case KindNotify:
		h.Method = c.str()
		c.meta(&h.Meta)
		used = 3
	case KindCancel, KindWindow, KindGoAway:
		h.ID, h.Code = c.uint(), c.uint()
		used = 3
	case KindData:
		h.ID = c.uint()
		if used = 2; n > 2 {
			h.More = c.uint() != 0
			used = 3
		}
	case KindHalfClose:
		h.ID = c.uint()
		used = 2
	case KindPing, KindPong, KindRenew, KindGrant:
		h.Code = c.uint()
		used = 2
	case KindHello: // ParseHello reads its map and any further elements
		h.Code = c.uint()
		n, used = min(n, 3), 3
	}
	return c.finish(frame, n-used)
}

// finish skips extra header elements and returns the rest of the frame.
func (c *cursor) finish(frame []byte, extra int) ([]byte, error) {
	if extra < 0 {
		c.fail(ErrMalformed)
	}
	for ; extra > 0 && c.err == nil; extra-- {
		c.skip()
	}
	if c.err == nil {
		return frame[c.pos:], nil
	}
	if c.err == ErrTruncated && len(frame) > MaxHeader {
		return nil, ErrHeaderTooLarge
	}
	return nil, c.err
}

func PeekKind(frame []byte) (Kind, error) {
	if len(frame) >= 2 && frame[0]&0xf0 == 0x90 && frame[1] < byte(kindCount) {
		return Kind(frame[1]), nil
	}
	c := cursor{buf: frame}
	c.array()
	kind := c.uint()
	if c.err == nil && kind >= uint64(kindCount) {
		return 0, ErrUnknownKind
	}
	return Kind(kind), c.err
}

// PeekID reads only the ID of a frame whose second element is an ID.
func PeekID(frame []byte) (uint64, error) {
	c := cursor{buf: frame}
	c.array()
	c.uint()
	id := c.uint()
	return id, c.err
}
