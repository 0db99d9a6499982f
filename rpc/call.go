package rpc

import (
	"context"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/call/callid"
	"github.com/meshnode/meshnode/internal/call/rpcstate"
)

// These aliases make the embedded fields unexported. See package rpcstate.
type (
	specState    = rpcstate.SpecHolder
	callState    = rpcstate.CallHolder
	errorState   = rpcstate.ErrorHolder
	infoState    = rpcstate.InfoHolder
	handlerState = rpcstate.HandlerHolder
)

// Caller sends calls. Nodes and clients implement it.
type Caller interface {
	// Invoke makes the call and sets call.Reply and call.Peer. For a Stream it sets call.Stream, once
	// the serving node has accepted it. Errors are *Error or wrap one.
	Invoke(ctx context.Context, call *Call) error
	// Targets resolves the destination of a Gather to node names.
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

	handlerState
}

// Call is an outbound call, as seen by client interceptors. Do not retain it after the call
// returns, because it is pooled.
type Call struct {
	Spec     *Spec
	Dest     Dest
	Metadata map[string]string // may be nil; interceptors add to it with SetMetadata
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

	Req   any     // *Req of the method; see also BatchMethod
	Reply any     // *Reply of the method, once the call has succeeded
	Into  *[]byte // buffer for a reply of type []byte; may be nil

	// Peer is the name of the node that answered, with a reply or an error. It is empty if none
	// did. See AnsweredBy for the answers that do not count.
	Peer string
	// Stream is the stream opened by Open, and nil for unary calls. An interceptor may wrap it to
	// observe the messages.
	Stream RawStream

	callState
}

// calls pools the Calls of Method.Call.
var calls = sync.Pool{New: func() any { return new(Call) }}

// DestKind says how the target nodes of a call are selected.
type DestKind uint8

// The kinds of destinations. A Call has one of the first three. Gather passes the others to
// Caller.Targets, and then makes one Call to each peer.
const (
	ToAny    DestKind = iota // any node
	ToKey                    // the owner of a key
	ToPeer                   // one node by name
	ToAll                    // all members that serve the service
	ToOwners                 // the first N owners of a key
)

// Dest is the destination of a call.
type Dest struct {
	Kind     DestKind
	Key      string   // ToKey, ToOwners, and each call to one of those owners
	Peer     string   // ToPeer
	N        int      // Owners
	Balancer Balancer // ToAny
	// Service selects the members for ToAll, and the table for ToOwners. Empty means all members.
	Service string
	// ExceptSelf leaves the calling node out of ToAll and ToOwners.
	ExceptSelf bool
}

// SetMetadata sets a key of the call's metadata to value.
func (c *Call) SetMetadata(key, value string) {
	if c.Metadata == nil {
		c.Metadata = make(map[string]string)
	}
	c.Metadata[key] = value
}

// errNoCaller returns the error for a nil Caller, which suits only the calls to participants.
func (c *Call) errNoCaller(ctx context.Context) error {
	if rpcstate.OfSpec(c.Spec).Mailbox && rpcstate.OfCall(c).FromHandler(ctx) {
		return reject(FailedPrecondition, callid.OnlyQueries, c.Spec.name)
	}
	return reject(FailedPrecondition, "%s: the caller is nil; pass a node or a client, or in an entity's handler, declare the key %.128q as a participant", c.Spec.name, c.Dest.Key)
}

func (c *Call) release() {
	state := rpcstate.OfCall(c).Recycled()
	*c = Call{}
	*rpcstate.OfCall(c) = state
	calls.Put(c)
}
