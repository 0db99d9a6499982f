package rpc

import (
	"context"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/call/callid"
	"github.com/meshnode/meshnode/internal/call/panics"
	"github.com/meshnode/meshnode/internal/call/rpcstate"
)

// These aliases make the embedded fields unexported. See package rpcstate.
type (
	specState  = rpcstate.SpecHolder
	callState  = rpcstate.CallHolder
	errorState = rpcstate.ErrorHolder
	infoState  = rpcstate.InfoHolder
)

// Caller sends calls. *node.Node implements it.
type Caller interface {
	// Invoke makes the call and sets call.Reply and call.Peer. Errors are *Error or wrap one.
	Invoke(ctx context.Context, call *Call) error
	// Targets resolves a ToAll or ToOwners destination to node names.
	Targets(ctx context.Context, dest Dest) ([]string, error)
}

// Registrar registers handlers. *node.Node implements it.
type Registrar interface {
	// Register adds a handler. It returns an error if the method already has one.
	Register(h *Handler) error
}

// Handler serves one method.
type Handler struct {
	Spec *Spec
	// Serve receives a pointer to the method's Req and returns a pointer to its Reply. For a Stream
	// it receives a RawStream and returns nil.
	Serve func(ctx context.Context, req any) (reply any, err error)
	// Mailbox means that Serve queues calls by key. The node then delivers each sender's one-way
	// calls to a key in order. It is reserved for package entity; leave it false.
	Mailbox bool
	// StoreClock is not nil if Serve deduplicates calls by their id. It returns the time on which
	// ids expire. It is reserved for package entity; leave it nil.
	StoreClock func() time.Time
}

// Call is an outbound call, as seen by client interceptors. Do not retain it after the call
// returns, because it is pooled.
type Call struct {
	Spec     *Spec
	Dest     Dest
	Metadata Metadata // may be nil; interceptors add to it with SetMetadata
	Timeout  time.Duration
	OneWay   bool
	// OwnerOnly disables failover and spilling: only the key's primary owner may serve the call.
	OwnerOnly bool
	// Priority overrides the method's priority if HasPriority is set.
	Priority    Priority
	HasPriority bool
	// For is the identity on whose behalf the call is made; nil means this node. Do not modify it.
	// See OnBehalf.
	For *Identity

	Req   any     // *Req of the method
	Reply any     // *Reply of the method, once the call has succeeded
	Into  *[]byte // buffer for a reply of type []byte; may be nil

	// Peer is the name of the node that answered, with a reply or an error. It is empty if none
	// did. See Answered for the answers that do not count.
	Peer string
	// Stream is the stream opened by Open, and nil for unary calls. An interceptor may wrap it to
	// observe the messages.
	Stream RawStream

	// Attempts, if not nil, observes each attempt. Client interceptors may set it, as package
	// telemetry does.
	Attempts AttemptObserver

	callState
}

// calls pools the Calls of Method.Call.
var calls = sync.Pool{New: func() any { return new(Call) }}

// DestKind says how the target nodes of a call are selected.
type DestKind uint8

// The kinds of destinations.
const (
	ToAny    DestKind = iota // any node
	ToKey                    // the owner of a key
	ToPeer                   // one node by name
	ToAll                    // all nodes
	ToOwners                 // the first N owners of a key
)

// String returns the name of the option that sets this kind of destination.
func (k DestKind) String() string {
	return [...]string{"Any", "Key", "Peer", "All", "Owners"}[k]
}

// Dest is the destination of a call.
type Dest struct {
	Kind   DestKind
	Key    string // ToKey, ToOwners
	Peer   string // ToPeer
	N      int    // ToOwners
	Policy Policy // ToAny, and ToKey: Bounded or empty
	// Service selects the partition table for ToOwners. Empty means the cluster-wide table.
	Service string
}

func (d *Dest) many() bool { return d.Kind == ToAll || d.Kind == ToOwners }

// Metadata holds key-value pairs that are sent with a call. Keys and values may contain any bytes.
// The limits are 128 pairs and 52 KiB in total.
type Metadata map[string]string

type optionKind uint8

const (
	optDest optionKind = iota
	optMetadata
	optTimeout
	optAnswered
	optInto
	optPolicy
	optOwnerOnly
	optPriority
	optID
	optOnBehalf
	optAfter
)

// CallOption configures one call. It is a plain value, so options do not allocate.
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
func Key(key string) CallOption { return CallOption{dest: Dest{Kind: ToKey, Key: key}} }

// Peer sends the call to the node with that name.
func Peer(name string) CallOption { return CallOption{dest: Dest{Kind: ToPeer, Peer: name}} }

// Any sends the call to any node that serves the method. The policy picks the node.
func Any(policy Policy) CallOption { return CallOption{dest: Dest{Kind: ToAny, Policy: policy}} }

// All sends the call to every member, whether or not it serves the method. Use it with Gather.
func All() CallOption { return CallOption{dest: Dest{Kind: ToAll}} }

// Owners sends the call to the key's owner and its first n-1 fallback owners. Use it with Gather.
func Owners(key string, n int) CallOption {
	return CallOption{dest: Dest{Kind: ToOwners, Key: key, N: n}}
}

// WithMetadata adds a key and its value to the call's metadata.
func WithMetadata(key, value string) CallOption {
	return CallOption{kind: optMetadata, key: key, val: value}
}

// Timeout limits the call to d, which must be positive. The context's deadline applies as well.
func Timeout(d time.Duration) CallOption { return CallOption{kind: optTimeout, timeout: d} }

// Answered stores the name of the node that answered in *by, whether with a reply or an error. A
// redirect does not set *by, nor does a reply that the calling node cannot decode. Gather ignores
// it.
func Answered(by *string) CallOption { return CallOption{kind: optAnswered, peer: by} }

// IdempotencyKey sets an idempotency key of 1 to 128 bytes.
//
// With Call and Send, a durable entity applies only the first call with the key, and answers later
// ones with the same result for as long as it retains it. Other methods reject the call with
// FailedPrecondition. With Enqueue, the key is the id of the durable call, and enqueuing it again
// does not add a second call.
func IdempotencyKey(id string) CallOption { return CallOption{kind: optID, val: id} }

// Into provides the buffer for the reply of a method whose Reply is []byte, which saves an
// allocation. The call overwrites *memory, grows it if necessary, and returns memory as the reply.
// Do not access the buffer during the call or share it between concurrent calls. Its content is
// undefined after a failure.
func Into(memory *[]byte) CallOption { return CallOption{kind: optInto, into: memory} }

func (c *Call) apply(opts []CallOption) error {
	var policy Policy // applied last, so that the order of the options does not matter
	for i := range opts {
		o := &opts[i]
		switch o.kind {
		case optDest:
			c.Dest = o.dest
		case optMetadata:
			c.SetMetadata(o.key, o.val)
		case optTimeout:
			if o.timeout <= 0 {
				return reject(InvalidArgument, "%s: a timeout of %v; want a positive one", c.Spec.name, o.timeout)
			}
			c.Timeout = o.timeout
		case optAnswered:
			rpcstate.OfCall(c).PeerOut = o.peer
		case optInto:
			c.Into = o.into
		case optPolicy:
			policy = o.dest.Policy
		case optOwnerOnly:
			c.OwnerOnly = true
		case optID:
			if o.val == "" || len(o.val) > callid.MaxLength {
				return reject(InvalidArgument, "%s: an id of %d bytes; want 1 to %d", c.Spec.name, len(o.val), callid.MaxLength)
			}
			rpcstate.OfCall(c).ID = callid.Key(o.val)
		case optOnBehalf:
			c.For = o.caller
		case optPriority:
			c.Priority, c.HasPriority = Priority(o.n), true
		}
	}
	if policy != "" {
		c.Dest.Policy = policy
	}
	return nil
}

// SetMetadata sets a key of the call's metadata to value.
func (c *Call) SetMetadata(key, value string) {
	if c.Metadata == nil {
		c.Metadata = make(Metadata)
	}
	c.Metadata[key] = value
}

// Reached reports whether any attempt of the call, or of a copy made by an interceptor, may have
// been executed. A client interceptor can check it to decide whether calling next again is safe.
func (c *Call) Reached() bool { return rpcstate.OfCall(c).Reached() }

func (c *Call) release() {
	state := rpcstate.OfCall(c).Recycled()
	*c = Call{}
	*rpcstate.OfCall(c) = state
	calls.Put(c)
}

// scatter starts scatterBurst calls at once. Each further call waits for an earlier one to
// complete, but at most scatterWait, so that unresponsive peers cannot block the rest.
const (
	scatterBurst = 64
	scatterWait  = 2 * time.Millisecond
)

// scatter sends a copy of call to each peer through c, and waits for all. It calls done with the
// peer's index and the copy, once per peer and concurrently, even if c panics or calls
// runtime.Goexit.
func scatter(ctx context.Context, c Caller, call *Call, peers []string, done func(i int, one *Call, err error)) {
	var wg sync.WaitGroup
	slots := make(chan struct{}, len(peers))
	for i, peer := range peers {
		if i >= scatterBurst {
			select {
			case <-slots:
			case <-time.After(scatterWait):
			}
		}
		wg.Go(func() {
			defer func() { slots <- struct{}{} }()
			one := Call{
				Spec: call.Spec, Req: call.Req, Timeout: call.Timeout,
				Dest:     Dest{Kind: ToPeer, Peer: peer},
				Priority: call.Priority, HasPriority: call.HasPriority, For: call.For,
			}
			rpcstate.OfCall(&one).ID = rpcstate.OfCall(call).ID
			for k, v := range call.Metadata {
				one.SetMetadata(k, v)
			}
			panics.GuardTo(func() (any, error) { return nil, c.Invoke(ctx, &one) },
				func(err error) error { return convert(err) },
				func(_ any, err error) { done(i, &one, err) })
		})
	}
	wg.Wait()
}
