package rpc

import (
	"context"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/execution"
)

// Caller carries calls to their destination. *node.Node is one.
type Caller interface {
	// Invoke makes the call and sets call.Reply and call.Peer. Its errors are *Error or wrap one.
	Invoke(ctx context.Context, call *Call) error
	// Targets returns the names of the nodes behind a destination that stands for several.
	Targets(ctx context.Context, dest Dest) ([]string, error)
}

// Registrar takes handlers. *node.Node is one.
type Registrar interface {
	// Register serves a method. It returns an error if the name is taken.
	Register(h *Handler) error
}

// Handler serves one method.
type Handler struct {
	Spec *Spec
	// Serve receives a pointer to the method's Req and returns a pointer to its Reply. For a Stream
	// it receives a RawStream and returns nil.
	Serve func(ctx context.Context, req any) (reply any, err error)
	// Effect says how the handler keeps its effects, for callers that repeat calls. It is set by
	// packages that keep them; others leave it zero.
	Effect execution.Effect
	// Mailbox means that Serve queues calls by key. The node then delivers each sender's one-way
	// calls to a key in order. It is set by package entity; others leave it false.
	Mailbox bool
}

// Call is one call in progress, as client interceptors see it. It is reused once the call has
// returned, so nobody may keep it.
type Call struct {
	Spec     *Spec
	Dest     Dest
	Metadata Metadata // sent along; nil is empty. Interceptors may add to it with SetMetadata
	Timeout  time.Duration
	OneWay   bool
	// OwnerOnly restricts a call with a key to the key's first owner.
	OwnerOnly bool
	// Priority of the call, if Prioritised; else its method's counts.
	Priority    Priority
	Prioritised bool
	// For is the identity that the call is made for; nil means this node. It must not be changed.
	// See OnBehalf.
	For *Identity

	Req   any     // *Req of the method
	Reply any     // *Reply of the method, once the call has succeeded
	Into  *[]byte // memory for a reply of type []byte; may be nil

	// Peer is the name of the node that answered, with a reply or an error. It is empty if none
	// did.
	Peer string
	// Stream is the stream that Open has opened. It is nil for calls. An interceptor may replace it
	// by one that watches the messages.
	Stream RawStream

	// Effect and Crashes are for callers that repeat calls by themselves, such as queues of durable
	// calls.
	//
	// Effect is how the handler that answered keeps its effects. It includes Undone only if that
	// holds for every attempt that may have been executed.
	//
	// Crashes is told which processes may go down with the call, and makes it end when one was lost
	// under it, whatever its method says of repeating. If it is nil, the node's bound holds.
	Effect  execution.Effect
	Crashes execution.CrashWatch

	// Attempts is told of each attempt at the call. A client interceptor may set it, as that of
	// package telemetry does. Nil: nobody is.
	Attempts AttemptObserver

	id      string // see ID
	peerOut *string

	reach reach
}

// calls holds Calls for reuse by Method.Call.
var calls = sync.Pool{New: func() any { return new(Call) }}

// DestKind is the kind of a destination.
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
	// Service is the service of the method, with ToOwners. Empty stands for the mesh itself, which
	// all members serve.
	Service string
}

func (d *Dest) many() bool { return d.Kind == ToAll || d.Kind == ToOwners }

// Metadata is what users send along with a call. Keys and values may be any bytes, within
// MaxMetadata and MaxMetadataBytes.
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
	optNotBefore
)

// CallOption is a property of one call. It is a plain value, so options cost no allocation.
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

// Key sends the call to the node that owns the key. It may be any bytes, at most MaxKey of them.
func Key(key string) CallOption { return CallOption{dest: Dest{Kind: ToKey, Key: key}} }

// Peer sends the call to the node with that name.
func Peer(name string) CallOption { return CallOption{dest: Dest{Kind: ToPeer, Peer: name}} }

// Any sends the call to any node that serves the method. The policy picks the node.
func Any(policy Policy) CallOption { return CallOption{dest: Dest{Kind: ToAny, Policy: policy}} }

// All sends the call to every node. It is for Gather.
func All() CallOption { return CallOption{dest: Dest{Kind: ToAll}} }

// Owners sends the call to the first n owners of the key. It is for Gather.
func Owners(key string, n int) CallOption {
	return CallOption{dest: Dest{Kind: ToOwners, Key: key, N: n}}
}

// WithMetadata adds a key and its value to the call's metadata.
func WithMetadata(key, value string) CallOption {
	return CallOption{kind: optMetadata, key: key, val: value}
}

// Timeout limits the duration of the call. The deadline of its context applies as well.
func Timeout(d time.Duration) CallOption { return CallOption{kind: optTimeout, timeout: d} }

// Answered stores the name of the node that answered in *by, whether the answer was a reply or an
// error. If no node answered, *by stays unchanged.
func Answered(by *string) CallOption { return CallOption{kind: optAnswered, peer: by} }

// ID names a durable call. However often the same id is enqueued, it is the same call. An id has 1
// to MaxID bytes. Without this option the queue makes one.
func ID(id string) CallOption { return CallOption{kind: optID, val: id} }

// Into provides memory for the reply of a method whose Reply is []byte. The call overwrites
// *memory, grows it if necessary, and returns memory as the reply. This saves an allocation per
// call. Do not use it during the call, nor for two calls at once. After a failed call its content
// is undefined.
func Into(memory *[]byte) CallOption { return CallOption{kind: optInto, into: memory} }

// apply sets the options on the call.
func (c *Call) apply(opts []CallOption) error {
	var policy Policy // of the destination, whatever the order of the options
	for i := range opts {
		o := &opts[i]
		switch o.kind {
		case optDest:
			c.Dest = o.dest
		case optMetadata:
			c.SetMetadata(o.key, o.val)
		case optTimeout:
			if o.timeout <= 0 {
				return refuse(InvalidArgument, "%s: a timeout of %v; want a positive one", c.Spec.name, o.timeout)
			}
			c.Timeout = o.timeout
		case optAnswered:
			c.peerOut = o.peer
		case optInto:
			c.Into = o.into
		case optPolicy:
			policy = o.dest.Policy
		case optOwnerOnly:
			c.OwnerOnly = true
		case optID:
			if o.val == "" || len(o.val) > MaxID {
				return refuse(InvalidArgument, "%s: an id of %d bytes; want 1 to %d", c.Spec.name, len(o.val), MaxID)
			}
			c.id = o.val
		case optOnBehalf:
			c.For = o.caller
		case optNotBefore:
			return refuse(InvalidArgument, "%s: rpc.NotBefore is for durable calls (Enqueue)", c.Spec.name)
		case optPriority:
			c.Priority, c.Prioritised = Priority(o.n), true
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

// AnsweredBy records the name of the node that answered. Callers (packages that carry calls) call
// it.
func (c *Call) AnsweredBy(peer string) {
	c.Peer = peer
	if c.peerOut != nil {
		*c.peerOut = peer
	}
}

// scatter begins scatterBurst calls at once. Each further call waits until another has ended, but
// at most for scatterWait: peers that do not answer must not keep the others from being asked.
const (
	scatterBurst = 64
	scatterWait  = 2 * time.Millisecond
)

// scatter makes one call to each peer and waits for all of them. It calls done once for each peer,
// from several goroutines. That includes calls in which c panics or ends its goroutine.
func scatter(ctx context.Context, c Caller, call *Call, peers []string, done func(i int, one *Call, err error)) {
	var wg sync.WaitGroup
	ended := make(chan struct{}, len(peers))
	for i, peer := range peers {
		if i >= scatterBurst {
			select {
			case <-ended:
			case <-time.After(scatterWait):
			}
		}
		wg.Go(func() {
			defer func() { ended <- struct{}{} }()
			one := Call{
				Spec: call.Spec, Req: call.Req, Timeout: call.Timeout,
				Dest:     Dest{Kind: ToPeer, Peer: peer},
				Priority: call.Priority, Prioritised: call.Prioritised, For: call.For,
			}
			for k, v := range call.Metadata {
				one.SetMetadata(k, v)
			}
			execution.GuardTo(func() (any, error) { return nil, c.Invoke(ctx, &one) },
				func(err error) error { return convert(err) },
				func(_ any, err error) { done(i, &one, err) })
		})
	}
	wg.Wait()
}
