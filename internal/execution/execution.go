// Package execution has what is known about the execution of a call, apart from its reply: how its
// effects are kept, which processes it may take with it, and whether the program's code returned.
// Package rpc and the packages that carry its calls share it. Programs need none of it.
package execution

import (
	"context"
	"fmt"
)

// Effect says how a handler keeps its effects: Plain, Guarded or Transactional. After an error,
// Undone may be added. Components that repeat calls, such as an outbox, learn from it what a failed
// attempt has left behind.
type Effect uint8

// The effects. Their numbers are part of the protocol (docs/protocol.md).
const (
	// Plain: the handler keeps its effects itself, and nothing is known about them. A call that it
	// answered with an error may have taken effect. If the call is made again, it takes effect
	// again.
	Plain Effect = 0
	// Guarded: the handler keeps its effects itself, and its replies are remembered. A call that it
	// answered with an error may have taken effect.
	Guarded Effect = 1
	// Transactional: the handler's effects are stored exactly once, together with its reply.
	Transactional Effect = 2
	// Undone is added to one of the others when the call has failed and left no effects.
	Undone Effect = 4
)

// Undone reports whether the call has left no effects. It is false for values that this version
// does not know.
func (e Effect) Undone() bool { return e >= Undone && e.Kind() <= Transactional }

// Kind returns the effect without Undone.
func (e Effect) Kind() Effect { return e &^ Undone }

// String returns the effect in words.
func (e Effect) String() string {
	var text string
	switch e.Kind() {
	case Plain:
		text = "plain"
	case Guarded:
		text = "guarded"
	case Transactional:
		text = "transactional"
	default:
		return fmt.Sprintf("Effect(%d)", uint8(e))
	}
	if e.Undone() {
		text += ", undone"
	}
	return text
}

// Internal is a parameter that only packages of this module can name. So only they can implement an
// interface whose method takes one.
type Internal struct{}

// CrashWatch is told which processes a call may take with it. Its methods are called from any
// goroutine.
type CrashWatch interface {
	// Running says that this very process begins to run code of the program's for the call: client
	// interceptors, or what serves the call if the node does that itself. It returns what is called
	// when that has ended, perhaps after the call has. The run of a handler that is not Plain is
	// left out where no other such code runs: whoever keeps what it does knows of it.
	Running() (ended func())
	// Lost says that a process of a peer ended its connection while it had the call. It need not
	// have gone down. boot tells it from others of that name.
	Lost(peer string, boot uint64)
}

// InfoKey is the key by which a handler's context returns a pointer to its info.
type InfoKey struct{}

// CallKey is the key by which a handler's context returns the context of the call itself, behind
// those that interceptors have made of it.
type CallKey struct{}

// DurableKey names the metadata that make a call a durable one. Only members may send them.
const DurableKey = "mesh-durable"

// ServerContext is the context of a handler. It adds Info, which is an rpc.Info, to its parent. It
// is a type of its own, not context.WithValue, for two reasons. Packages that serve calls can
// allocate it together with the parent, and it keeps the parent's AfterFunc.
type ServerContext[I any] struct {
	context.Context
	Info I
	Runs Runs
}

// Value implements context.Context.
func (c *ServerContext[I]) Value(key any) any {
	switch key {
	case InfoKey{}:
		return &c.Info
	case RunsKey{}:
		return &c.Runs
	case CallKey{}:
		return c.Context
	}
	return c.Context.Value(key)
}

// AfterFunc lets package context cancel derived contexts without a goroutine for each. Package
// context looks for this method.
func (c *ServerContext[I]) AfterFunc(f func()) (stop func() bool) {
	return context.AfterFunc(c.Context, f)
}
