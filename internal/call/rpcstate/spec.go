package rpcstate

import (
	"cmp"
	"time"

	"github.com/meshnode/meshnode/internal/codec/pack"
)

// Descriptor describes how a method is routed, scheduled and encoded. It is immutable once the
// method is declared.
type Descriptor struct {
	Service   string // ServiceOf the method's name
	ServiceID uint64
	Stream    bool
	Inline    bool // handlers never block; see rpc.Inline
	Unlimited bool // exempt from admission control; see rpc.Unlimited
	// Durable means that the method is declared for a durable entity, so its first call needs an id.
	Durable bool
	// EntityMethod means that it is declared for an entity, and not as a query.
	EntityMethod bool
	// CachedRead means that a durable entity may serve the method from memory; see entity.CachedRead.
	CachedRead bool
	// Participants is set by entity.Participants.
	Participants []Participant

	Policy   Policy // zero fields are not set
	Priority uint8  // an rpc.Priority
	Role     uint8  // the lowest rpc.Role that may call the method; never zero

	// Attempts and Backoff are set by rpc.MessageRetries.
	Attempts int
	Backoff  time.Duration

	Request, Reply Codec
}

// Participant declares that a field of a method's request holds one or more keys of a kind.
type Participant struct {
	Field string `json:"field"`
	Kind  string `json:"kind"`
	// Optional lets the field be absent, null or the empty string. It then names no participant.
	Optional bool `json:"optional,omitempty"`
}

// Policy converts to and from rpc.CallPolicy, which documents the fields.
type Policy struct {
	Timeout             time.Duration
	Retries             int
	Backoff, MaxBackoff time.Duration
	Hedge               time.Duration
	Spill               float64
}

// Or returns p with its zero fields replaced by those of other.
func (p Policy) Or(other Policy) Policy {
	return Policy{
		Timeout: cmp.Or(p.Timeout, other.Timeout), Retries: cmp.Or(p.Retries, other.Retries),
		Backoff: cmp.Or(p.Backoff, other.Backoff), MaxBackoff: cmp.Or(p.MaxBackoff, other.MaxBackoff),
		Hedge: cmp.Or(p.Hedge, other.Hedge), Spill: cmp.Or(p.Spill, other.Spill),
	}
}

// Codec encodes and decodes pointers to a method's request or reply type.
type Codec struct {
	// Append appends the encoding of v to dst. Errors are *rpc.Error.
	Append func(dst []byte, v any, b pack.Bounds) ([]byte, error)
	// Annotate adds the method's name to an error of Append, and adjusts it for the caller.
	Annotate func(error) error
	// Decode returns a pointer to a new value, which is zero if b is empty. It is safe for untrusted input.
	Decode func(b []byte) (any, error)
	// Custom reports whether encoding or decoding may run application code, such as a marshaller.
	Custom func() bool
	// Schema returns the JSON Schema of the type. It is nil if Raw is set.
	Schema func() (map[string]any, error)
	// Raw is set if the type is []byte, which is sent unchanged instead of as msgpack.
	Raw bool
}

// Encode appends the encoding of v to dst, limited to Bounds(limit). Errors are *rpc.Error:
// ResourceExhausted if v is too large. If v cannot be encoded, the code is InvalidArgument for a
// request and Internal for a reply, and the message names the field.
func (c *Codec) Encode(dst []byte, v any, limit int) ([]byte, error) {
	out, err := c.Append(dst, v, Bounds(limit))
	if err != nil {
		return dst, c.Annotate(err)
	}
	return out, nil
}

// EncodeSorted is Encode with map entries sorted by key.
func (c *Codec) EncodeSorted(dst []byte, v any, limit int) ([]byte, error) {
	bounds := Bounds(limit)
	bounds.Sorted = true
	out, err := c.Append(dst, v, bounds)
	if err != nil {
		return dst, c.Annotate(err)
	}
	return out, nil
}

// Bounds limits an encoding to limit bytes, or to MaxBody if limit is larger or not positive.
func Bounds(limit int) pack.Bounds {
	if limit <= 0 || limit > MaxBody {
		limit = MaxBody
	}
	return pack.Bounds{Size: limit}
}

// Protocol limits. A node's configured limits may be lower. The comments of package rpc quote these
// values.
const (
	// MaxBody is the maximum length of a request or reply in bytes.
	MaxBody = 1 << 30
	// MaxDepth is the maximum nesting depth of arrays and maps in a request or reply.
	MaxDepth = 64
	// MaxMetadataBytes is the maximum total length of a call's metadata keys and values. It leaves
	// space for the rest of the frame header.
	MaxMetadataBytes = 52 << 10
	// MaxMessage is the maximum length of a message's request in bytes. Queues also count the
	// rest of the call, such as its metadata, against their limit.
	MaxMessage = 16 << 20
)

// BadName is the format of the error for an invalid method name.
const BadName = "bad method name %q: want 1 to 128 printable ASCII characters without spaces"
