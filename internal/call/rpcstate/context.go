package rpcstate

import (
	"context"
	"sync/atomic"
)

// InfoKey is the context key of a handler's *rpc.Info.
type InfoKey struct{}

// CallKey is the context key of the call's root context, beneath any that interceptors derived.
type CallKey struct{}

// ServerContext is the context of a handler; I is rpc.Info. Unlike context.WithValue, it can be
// allocated together with its parent, and it exposes the parent's AfterFunc.
type ServerContext[I any] struct {
	context.Context
	Info I
	Runs Runs
}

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

// RunsKey is the context key of a call's *Runs.
type RunsKey struct{}

// Runs prevents a handler from outliving its call. An interceptor may run the handler on another
// goroutine and return early, for example to enforce a timeout. But the partition's
// state is valid only during the call.
//
// Invariant: at most one run is in progress, and none after Close has returned. The zero value is
// open. It is one word in size, because every call has one.
type Runs struct {
	state atomic.Pointer[runState] // nil before the first run
}

// runState values are compared by address. Only the one that Close installs to wait has a channel.
type runState struct{ done chan struct{} }

var running, returned, closed, abandoned = &runState{}, &runState{}, &runState{}, &runState{}

// Begin starts a run, or returns false if r is closed or already running. End must follow a
// successful Begin.
func (r *Runs) Begin() bool {
	return r.state.CompareAndSwap(nil, running) || r.state.CompareAndSwap(returned, running)
}

// End completes the run and unblocks Close.
func (r *Runs) End() {
	if !r.state.CompareAndSwap(running, returned) {
		close(r.state.Swap(abandoned).done)
	}
}

// Close prevents further runs. If one is in progress, Close calls cancel and waits for it. Call it
// once per call.
func (r *Runs) Close(cancel func()) {
	for !r.state.CompareAndSwap(returned, closed) && !r.state.CompareAndSwap(nil, abandoned) {
		done := make(chan struct{})
		if r.state.CompareAndSwap(running, &runState{done}) {
			cancel()
			<-done
			return
		}
	}
}

// Abandoned reports whether Close was called before a run had completed. A goroutine may then still
// call Begin.
func (r *Runs) Abandoned() bool { return r.state.Load() == abandoned }
