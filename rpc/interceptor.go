package rpc

import (
	"context"
	"time"

	"github.com/meshnode/meshnode/internal/call/rpcstate"
)

// Invoker makes a call. It is the next client interceptor or the call itself.
type Invoker func(ctx context.Context, call *Call) error

// ClientInterceptor wraps each outbound call, before it is routed. It may change the metadata, the
// context and the result, or return without calling next. If it returns nil without a reply, the
// caller gets the zero reply; without a stream, the caller gets Internal.
type ClientInterceptor func(ctx context.Context, call *Call, next Invoker) error

// ServerHandler serves a call. It is the next server interceptor or the handler.
type ServerHandler func(ctx context.Context, req any) (reply any, err error)

// ServerInterceptor wraps each call that this node serves, including local calls. It runs after the
// node's ownership check. info is the same as InfoFrom(ctx).
//
// Pass next a context derived from ctx. next may be called repeatedly, but not concurrently. If the
// interceptor returns while next is still running on another goroutine, the node cancels the
// handler's context and answers once the handler has returned; a stream is closed immediately. The
// node cannot recover a panic on such a goroutine.
type ServerInterceptor func(ctx context.Context, info *Info, req any, next ServerHandler) (reply any, err error)

// Info describes an inbound call to its handler.
type Info struct {
	Method string
	// Caller is the original caller, even if other nodes forwarded the call. Use it for
	// authorization. For a call made by a handler, it is the handler's node.
	Caller Identity
	// Peer is the name of the node that sent the call to this one: the caller, or the member that
	// forwarded it. That is this node if a client asked it to route the call. It is empty if a
	// client sent the call directly. Use Caller, not Peer, to tell members from clients.
	Peer     string
	Metadata map[string]string // read only; nil when none was sent
	Priority Priority
	// Failover means that this node serves the call as a fallback owner, because both it and the
	// caller found the preceding owners unreachable.
	Failover bool
	// Spilled means that this node serves the call as a fallback owner, because the owner is
	// overloaded. See CallPolicy.Spill.
	Spilled bool
	Keyed   bool // the call was sent to the owner of a key
	// Partition is the partition of the key, if Keyed.
	Partition uint32
	// Epoch is the ownership epoch of the key, if Keyed. It changes when another node may have served the key. Store it
	// with what you cache by key, and reload when a call brings another value. Compare it only for equality.
	//
	// It is not a lock: the change takes up to a second once the two nodes reach each other. A fallback owner gets a new
	// epoch with each call. A stream has the epoch of its start.
	Epoch string
	// Attempt is the number of earlier attempts that may have been executed. If it is not 0, the
	// handler's own calls are retried only if unsent, so that retries do not multiply.
	Attempt int
	// Waited is how long the call waited on this node for its partition to open.
	Waited time.Duration

	infoState
}

// Key returns the key that the call was sent with, from which Partition was computed. It is empty
// unless the call is Keyed or went to Owners.
func (i *Info) Key() string { return rpcstate.OfInfo(i).Key() }

// SetRefused declares that the handler did nothing because this node does not currently own the
// key. The handler must then return an error. The call counts as not executed: a keyed call is
// retried at the key's current owner until its deadline, even if the method is not idempotent.
// Streams ignore SetRefused.
func (i *Info) SetRefused() { rpcstate.OfInfo(i).SetRefused() }

// WithInfo returns a context that carries a copy of info, and a pointer to that copy. Tests use it
// to call a handler without a node. key is the result of [Info.Key].
func WithInfo(ctx context.Context, info Info, key string) (context.Context, *Info) {
	c := &rpcstate.ServerContext[Info]{Context: ctx, Info: info}
	rpcstate.OfInfo(&c.Info).SetKey(key)
	return c, &c.Info
}

// InfoFrom returns the Info of the call that ctx belongs to. It returns false outside of handlers.
func InfoFrom(ctx context.Context) (*Info, bool) {
	info, ok := ctx.Value(rpcstate.InfoKey{}).(*Info)
	return info, ok
}
