package rpc

import (
	"strings"
	"time"

	"github.com/meshnode/meshnode/internal/call/callid"
	"github.com/meshnode/meshnode/internal/call/rpcstate"
)

type optionKind uint8

const (
	optAny optionKind = iota
	optKey
	optPeer
	optOwners
	optQuorum
	optExceptSelf
	optMetadata
	optTimeout
	optAnswered
	optInto
	optOwnerOnly
	optPriority
	optID
	optIndependent
	optOnBehalf
	optAfter
	optReplyTo
	optResumable // only Follow sets it
)

// operation is a set of the ways to make a call.
type operation uint8

const (
	opCall operation = 1 << iota
	opNotify
	opSend
	opGather
	opOpen
	opFollow
	opBatch
	opAll = 1<<iota - 1
)

func (op operation) String() string {
	var names []string
	for i, name := range [...]string{"Call", "Notify", "Send", "Gather", "Open", "Follow", "BatchMethod.Call"} {
		if op&(1<<i) != 0 {
			names = append(names, name)
		}
	}
	return strings.Join(names, ", ")
}

// options has the name of each call option, and the operations to which it applies.
var options = [...]struct {
	name    string
	applies operation
}{
	optAny:         {"Any", opCall | opNotify | opOpen},
	optKey:         {"Key", opCall | opNotify | opSend | opOpen},
	optPeer:        {"Peer", opCall | opNotify | opOpen},
	optOwners:      {"Owners", opGather},
	optQuorum:      {"Quorum", opGather},
	optExceptSelf:  {"ExceptSelf", opGather},
	optMetadata:    {"WithMetadata", opAll},
	optTimeout:     {"Timeout", opAll},
	optAnswered:    {"AnsweredBy", opCall | opOpen | opFollow},
	optInto:        {"Into", opCall},
	optOwnerOnly:   {"OwnerOnly", opCall | opNotify | opOpen | opFollow | opBatch},
	optPriority:    {"CallPriority", opAll &^ opSend},
	optID:          {"IdempotencyKey", opCall | opNotify | opSend | opGather},
	optIndependent: {"Independent", opAll},
	optOnBehalf:    {"OnBehalf", opAll},
	optAfter:       {"After", opSend},
	optReplyTo:     {"ReplyTo", opSend},
	optResumable:   {"Follow", opOpen},
}

// CallOption configures one call. An option that does not apply, or a second destination, fails the call
// with [InvalidArgument]. It is a plain value, so options do not allocate.
type CallOption struct {
	kind     optionKind
	dest     Dest
	key, val string
	timeout  time.Duration
	n        int
	peer     *string
	into     *[]byte
	caller   *Identity
}

// Key sends the call to the node that owns the key. A key is any string of at most 8 KiB.
func Key(key string) CallOption { return CallOption{kind: optKey, dest: Dest{Kind: ToKey, Key: key}} }

// Peer sends the call to the node with that name.
func Peer(name string) CallOption {
	return CallOption{kind: optPeer, dest: Dest{Kind: ToPeer, Peer: name}}
}

// Any sends the call to any node that serves the method. b picks the node.
func Any(b Balancer) CallOption {
	return CallOption{kind: optAny, dest: Dest{Kind: ToAny, Balancer: b}}
}

// Owners sends the call to the key's owner and its first n-1 fallback owners. Use it with Gather. They are in different
// zones where possible. There are fewer if fewer members serve the method, so set the minimum with [Quorum]. The handlers
// get the key as [Info.Key], but are not Keyed: none of them is the only owner. So a rule that is limited to some keys
// does not allow such a call.
func Owners(key string, n int) CallOption {
	return CallOption{kind: optOwners, dest: Dest{Kind: ToOwners, Key: key, N: n}}
}

// WithMetadata adds a key and its value to the call's metadata. Both may contain any bytes. The limits
// are 128 pairs and 52 KiB in total.
func WithMetadata(key, value string) CallOption {
	return CallOption{kind: optMetadata, key: key, val: value}
}

// Timeout limits the call to d, which must be positive. The context's deadline applies as well.
func Timeout(d time.Duration) CallOption { return CallOption{kind: optTimeout, timeout: d} }

// AnsweredBy stores the name of the node that answered in *by, whether with a reply or an error. A
// redirect does not set *by, nor does a reply that the calling node cannot decode.
func AnsweredBy(by *string) CallOption { return CallOption{kind: optAnswered, peer: by} }

// IdempotencyKey sets an idempotency key of 1 to 128 bytes.
//
// With [Call] and Notify, a durable entity applies only the first call with the key, and answers later
// ones with the same result for as long as it retains it. Other methods reject the call with
// FailedPrecondition. With Send, the key is the id of the message, and sending it again does
// not add a second one.
func IdempotencyKey(id string) CallOption { return CallOption{kind: optID, val: id} }

// Independent lets the handler of an entity call another entity's method, or send a message, outside its transaction.
// The call is not rolled back if the handler fails. It repeats if the handler runs again, unless it has an
// IdempotencyKey such as the handler's CallID. Entities that call each other wait until their deadline.
// Outside a handler, the option has no effect.
func Independent() CallOption { return CallOption{kind: optIndependent} }

// Into provides the buffer for the reply of a method whose Reply is []byte, which saves an
// allocation. The call overwrites *memory, grows it if necessary, and returns memory as the reply.
// Do not access the buffer during the call or share it between concurrent calls. Its content is
// undefined after a failure.
func Into(memory *[]byte) CallOption { return CallOption{kind: optInto, into: memory} }

func (c *Call) apply(op operation, opts []CallOption) error {
	var dest *CallOption
	for i := range opts {
		o := &opts[i]
		rule := &options[o.kind]
		if rule.applies&op == 0 {
			return reject(InvalidArgument, "%s: rpc.%s does not apply to %v, only to %v", c.Spec.name, rule.name, op, rule.applies)
		}
		switch o.kind {
		case optAny, optKey, optPeer, optOwners:
			if dest != nil {
				return reject(InvalidArgument, "%s: %v has two destinations, rpc.%s and rpc.%s", c.Spec.name, op, options[dest.kind].name, rule.name)
			}
			if o.kind == optOwners && o.dest.N < 1 {
				return reject(InvalidArgument, "%s: rpc.Owners needs a count of 1 or more, not %d", c.Spec.name, o.dest.N)
			}
			c.Dest, dest = o.dest, o
		case optMetadata:
			c.SetMetadata(o.key, o.val)
		case optTimeout:
			if o.timeout <= 0 {
				return reject(InvalidArgument, "%s: a timeout of %v; want a positive one", c.Spec.name, o.timeout)
			}
			c.Timeout = o.timeout
		case optResumable:
			rpcstate.OfCall(c).Resumable = true
		case optAnswered:
			rpcstate.OfCall(c).PeerOut = o.peer
		case optInto:
			if !c.Spec.reply.raw {
				return reject(InvalidArgument, "%s: rpc.Into does not apply to %v unless the reply is []byte", c.Spec.name, op)
			}
			c.Into = o.into
		case optOwnerOnly:
			c.OwnerOnly = true
		case optID:
			if o.val == "" || len(o.val) > callid.MaxLength {
				return reject(InvalidArgument, "%s: an id of %d bytes; want 1 to %d", c.Spec.name, len(o.val), callid.MaxLength)
			}
			rpcstate.OfCall(c).ID = callid.Key(o.val)
		case optIndependent:
			rpcstate.OfCall(c).Independent = true
		case optOnBehalf:
			c.For = o.caller
		case optPriority:
			c.Priority = Priority(o.n)
			c.HasPriority = true
		}
	}
	if c.OwnerOnly && c.Dest.Kind != ToKey {
		return reject(InvalidArgument, "%s: rpc.OwnerOnly does not apply to %v without rpc.Key", c.Spec.name, op)
	}
	return nil
}

// checkOptions describes a method option that does not apply to s, or returns "".
func (s *Spec) checkOptions() string {
	hedges := s.policy.Hedge != 0 && s.policy.Hedge != Off
	switch {
	case s.stream && s.inline:
		return "rpc.Inline does not apply to a stream"
	case s.stream && (s.messageAttempts != 0 || s.messageBackoff != 0):
		return "rpc.MessageRetries does not apply to a stream"
	case s.concurrency != 0 && (s.stream || s.inline || s.unlimited):
		return "rpc.Concurrency does not apply to a stream, or with rpc.Inline or rpc.Unlimited"
	case s.stream && hedges:
		return "CallPolicy.Hedge does not apply to a stream"
	case hedges && !s.idempotent:
		return "CallPolicy.Hedge does not apply without rpc.Idempotent"
	case s.policy.Spill > 0 && !s.idempotent:
		return "CallPolicy.Spill does not apply without rpc.Idempotent"
	}
	return ""
}
