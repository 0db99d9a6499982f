package rpc

import (
	"time"

	"github.com/meshnode/meshnode/internal/call/rpcstate"
	"github.com/meshnode/meshnode/internal/codec/pack"
	"github.com/meshnode/meshnode/transport/wire"
)

// Spec describes a method without its Go types. It is immutable once the method is declared.
type Spec struct {
	specState

	name       string
	service    string
	serviceID  uint64
	idempotent bool
	stream     bool
	inline     bool
	unlimited  bool
	priority   Priority
	role       Role
	policy     CallPolicy

	concurrency     int
	messageAttempts int
	messageBackoff  time.Duration

	request Codec
	reply   Codec
}

// Name returns the method's name, such as "greeter.Hello".
func (s *Spec) Name() string { return s.name }

// Service returns the name of the method's service, such as "greeter". Each service has its own
// ownership table.
func (s *Spec) Service() string { return s.service }

// ServiceID returns the hash by which members announce the service.
//
// Unstable: it serves package node.
func (s *Spec) ServiceID() uint64 { return s.serviceID }

// IsStream reports whether the method was declared with [NewStream].
func (s *Spec) IsStream() bool { return s.stream }

// Idempotent reports whether it is safe to execute a call twice.
func (s *Spec) Idempotent() bool { return s.idempotent }

// Inline reports whether the method has the option [Inline].
func (s *Spec) Inline() bool { return s.inline }

// Unlimited reports whether the method has the option [Unlimited].
func (s *Spec) Unlimited() bool { return s.unlimited }

// Concurrency returns the argument of the option [Concurrency], or zero.
func (s *Spec) Concurrency() int { return s.concurrency }

// Priority returns the priority that [MethodPriority] has set, or zero.
func (s *Spec) Priority() Priority { return s.priority }

// Role returns the lowest role that may call the method: RoleCall, unless [Requires] sets another.
func (s *Spec) Role() Role { return s.role }

// Policy returns what [MethodPolicy] and [MethodTimeout] have set. Its zero fields inherit the
// node's values.
func (s *Spec) Policy() CallPolicy { return s.policy }

// MessageRetries returns the arguments of the option [MessageRetries]. Zero means the default.
func (s *Spec) MessageRetries() (attempts int, backoff time.Duration) {
	return s.messageAttempts, s.messageBackoff
}

// Request returns the codec of the method's requests, or of the messages from a stream's caller.
//
// Unstable: it serves implementations of Caller and Registrar.
func (s *Spec) Request() *Codec { return &s.request }

// RequestFrom is Request for a body that may have been converted from JSON.
//
// Unstable: it serves implementations of Registrar.
func (s *Spec) RequestFrom(isJSON bool) *Codec {
	if isJSON && !rpcstate.OfSpec(s).TakesEncoded {
		return s.request.with(pack.FromJSON)
	}
	return &s.request
}

// Reply returns the codec of the method's replies, or of the messages from a stream's handler.
//
// Unstable: it serves implementations of Caller and Registrar.
func (s *Spec) Reply() *Codec { return &s.reply }

// Codec encodes and decodes pointers to one Go type. It is safe for concurrent use.
//
// Unstable: it serves implementations of Caller and Registrar, and any minor version may change it.
type Codec struct {
	format
	annotate   func(error) error // adds the method's name to an error of append; may be nil
	raw        bool
	rules      pack.Rules
	nilPointer any // to the type
}

// format is the encoding of one Go type.
type format interface {
	append(dst []byte, v any, b pack.Bounds) ([]byte, error)
	decode(b []byte, rules pack.Rules) (any, error)
	custom() bool
	schema() (map[string]any, error)
}

// NewCodec returns the MessagePack codec of T, for values that are neither requests nor replies. A []byte is
// encoded too, instead of being sent unchanged. It panics if T cannot be encoded; owner and role describe T in the
// panic's text.
//
// Unstable: it serves package entity.
func NewCodec[T any](owner, role string) *Codec {
	return newCodec(typeOf[T](), owner, role)
}

func newCodec(t goType, owner, role string) *Codec {
	mustBeEncodable(t, owner, role)
	return &Codec{format: &typedFormat{goType: t}, nilPointer: t.nilPointer}
}

// Encode appends the encoding of v to dst. limit is its maximum length in bytes; 0 means 1 GiB.
// Errors are *Error: ResourceExhausted if v is too large. If v cannot be encoded, the code is
// Internal for a reply and otherwise InvalidArgument, and the message names the field.
func (c *Codec) Encode(dst []byte, v any, limit int) ([]byte, error) {
	return c.encode(dst, v, boundsOf(limit))
}

// EncodeSorted is Encode with map entries sorted by key, so that equal values have equal encodings.
func (c *Codec) EncodeSorted(dst []byte, v any, limit int) ([]byte, error) {
	bounds := boundsOf(limit)
	bounds.Sorted = true
	return c.encode(dst, v, bounds)
}

func (c *Codec) encode(dst []byte, v any, bounds pack.Bounds) ([]byte, error) {
	out, err := c.append(dst, v, bounds)
	if err == nil {
		return out, nil
	}
	if c.annotate != nil {
		err = c.annotate(err)
	}
	return dst, err
}

// Decode returns a pointer to a new value, which is zero if b is empty. It is safe for untrusted
// input.
func (c *Codec) Decode(b []byte) (any, error) { return c.decode(b, c.rules) }

// Strict returns a codec that rejects unknown fields, as with the option Strict.
func (c *Codec) Strict() *Codec { return c.with(pack.Strict) }

func (c *Codec) with(rules pack.Rules) *Codec {
	changed := *c
	changed.rules |= rules
	return &changed
}

// orZero returns pointer, or if that is nil, a pointer to a new value of the codec's type.
func (c *Codec) orZero(pointer any) any {
	if pointer == nil || pointer == c.nilPointer {
		return pack.OrZero(c.nilPointer)
	}
	return pointer
}

// Raw reports whether the type is a request or reply of []byte, which is sent unchanged.
func (c *Codec) Raw() bool { return c.raw }

// Custom reports whether encoding or decoding may run application code, such as a marshaller.
func (c *Codec) Custom() bool { return c.custom() }

// Schema returns the JSON Schema of the type, or nil if the codec is Raw.
func (c *Codec) Schema() (map[string]any, error) { return c.schema() }

// boundsOf limits an encoding to limit bytes, or to wire.MaxBody if limit is larger or not positive.
func boundsOf(limit int) pack.Bounds {
	if limit <= 0 || limit > wire.MaxBody {
		limit = wire.MaxBody
	}
	return pack.Bounds{Size: limit}
}
