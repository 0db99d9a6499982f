package rpc

import (
	"context"
	"strings"
	"time"
	"unsafe"

	"github.com/meshnode/meshnode/internal/execution"
)

// Invoker makes a call. It is the next client interceptor or the call itself.
type Invoker func(ctx context.Context, call *Call) error

// ClientInterceptor is called for each call that this node makes, before the call is routed. It may
// change the metadata, the context and the result. It may also return without calling next.
// Success without a reply stands for the zero reply. Success without a stream is Internal.
type ClientInterceptor func(ctx context.Context, call *Call, next Invoker) error

// ServerHandler serves a call. It is the next server interceptor or the handler.
type ServerHandler func(ctx context.Context, req any) (reply any, err error)

// ServerInterceptor is called for each call that this node serves, including the node's own. It
// runs after the node has decided that it is responsible for the call. info is the same as
// InfoFrom(ctx).
//
// Pass next a context that is derived from ctx. next may run again once it has returned, but not
// twice at once. If the interceptor returns while next still runs on another goroutine, the node
// cancels the handler's context and answers once the handler has returned; a stream ends at once.
// The node cannot recover a panic on such a goroutine.
type ServerInterceptor func(ctx context.Context, info *Info, req any, next ServerHandler) (reply any, err error)

// Info is what a handler can know about the call that it serves.
type Info struct {
	Method string
	// Caller is the origin of the call, even if other nodes have carried it. Use it to decide about
	// permissions. If a handler makes a call, the caller is the handler's node.
	Caller Identity
	// Peer is the name of the node that sent the call to this one: the caller itself, or the member
	// that carried the call for it. That may be this node, if a client has asked it to route the
	// call. It is empty if a client has sent the call straight here. Peer does not tell members
	// from clients; Caller does.
	Peer     string
	Metadata Metadata // read only; nil when none was sent
	Keyed    bool     // the call was sent to the owner of a key
	// Partition is the partition of the key, if Keyed.
	Partition uint32
	key       string // see Key
	// Attempt is how many earlier attempts may have been executed. It is 0 for the first attempt. A
	// handler's own calls are not retried while it serves a later attempt. Otherwise retries would
	// multiply along a chain of calls.
	Attempt  int
	Priority Priority
	// Failover means that this node serves the call although it does not own the key. Both this
	// node and the caller found that the owners before it are gone.
	Failover bool
	// Spilled means that this node serves the call although it does not own the key. The owner has
	// more than its share of calls, and the method allows others to help.
	Spilled bool
	// Waited is how long the call waited on this node until its partition was served here.
	Waited time.Duration

	undone      bool // see SetUndone
	refused     bool // see SetRefused
	keyBorrowed bool // key points to memory that is reused after the call
	ender       Ender
}

// CancelCall ends the context of the call that ctx belongs to, as its caller could. It does nothing
// outside of handlers. It is for packages that serve calls with state that has to move.
func CancelCall(ctx context.Context) {
	if call, ok := ctx.Value(execution.CallKey{}).(interface{ End(why error) }); ok {
		call.End(context.Canceled)
	}
}

// Ender is told that a call has ended. See Info.OnEnd. Only packages of this module can implement
// it, because CallEnded runs where a panic would end the process.
type Ender interface{ CallEnded(execution.Internal) }

// OnEnd has a node tell e when the reply is encoded, or the call has failed, however its handler
// ended. Until then, what the reply points to must not change. It is for packages that serve calls,
// and must be called before Serve returns. A later call replaces e.
func (i *Info) OnEnd(e Ender) { i.ender = e }

// Ends reports whether OnEnd was called, and End was not.
func (i *Info) Ends() bool { return i.ender != nil }

// End tells what OnEnd was called with that the call has ended. Packages that carry calls call it
// once.
func (i *Info) End() {
	if e := i.ender; e != nil {
		i.ender = nil
		e.CallEnded(execution.Internal{})
	}
}

// Key returns the key that the call was sent with. It is empty unless Keyed. It is exactly the key
// that Partition was computed from, whichever node sent the call. Key may copy the key on each use,
// so keep the result if you need it often.
func (i *Info) Key() string {
	if i.keyBorrowed {
		return strings.Clone(i.key)
	}
	return i.key
}

// BorrowedKey is Key without the copy. The result is valid until the handler returns.
func (i *Info) BorrowedKey() string { return i.key }

// SetKey sets the result of Key. It is for packages that serve calls, and for tests.
func (i *Info) SetKey(key string) { i.key, i.keyBorrowed = key, false }

// BorrowKey is SetKey for a key in memory that is reused after the call. The memory must not change
// before the handler has returned. BorrowKey costs no allocation unless Key is called.
func (i *Info) BorrowKey(key []byte) {
	i.key, i.keyBorrowed = unsafe.String(unsafe.SliceData(key), len(key)), true
}

// SetUndone sets whether the call leaves no effects if its handler returns an error. It is for
// packages that store the effects of handlers. They must call it before Serve returns.
func (i *Info) SetUndone(yes bool) { i.undone = yes }

// Failed returns the effect that is reported to the caller of h after the call has failed. It is
// for packages that serve calls.
func (i *Info) Failed(h *Handler) execution.Effect {
	if i.undone {
		return h.Effect | execution.Undone
	}
	return h.Effect
}

// SetRefused says that the handler has done nothing, because the key is no longer this node's, or
// not yet. The handler must then return an error. The call does not count as executed: if it has a
// key, it is sent again to whoever owns that by then, whatever its method, until its deadline.
// Streams ignore SetRefused.
func (i *Info) SetRefused() { i.refused = true }

// Refused reports whether SetRefused was called. It is for packages that serve calls.
func (i *Info) Refused() bool { return i.refused }

// WithInfo returns a context that carries a copy of info, and a pointer to that copy. Tests use it
// to call a handler without a node.
func WithInfo(ctx context.Context, info Info) (context.Context, *Info) {
	c := &execution.ServerContext[Info]{Context: ctx, Info: info}
	return c, &c.Info
}

// InfoFrom returns the Info of the call that ctx belongs to. It returns false outside of handlers.
func InfoFrom(ctx context.Context) (*Info, bool) {
	info, ok := ctx.Value(execution.InfoKey{}).(*Info)
	return info, ok
}
