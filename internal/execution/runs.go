package execution

import "sync/atomic"

// RunsKey is the key by which a handler's context returns the *Runs of its call.
type RunsKey struct{}

// Runs keeps the runs of a handler within their call. An interceptor may run the handler on another
// goroutine and return without it, as one that enforces a timeout does. But what the handler uses
// is lent for the call only: the bytes of its request, its key, the state of its partition.
//
// Invariant: at most one run is under way, and none once Close has returned. The zero value is
// open. It takes one word, because every call has one.
type Runs struct {
	state atomic.Pointer[runState] // nil, running, closed, or one with which Close waits
}

// runState is known by its address. Only the one that Close makes has a channel.
type runState struct{ ended chan struct{} }

var running, closed = &runState{}, &runState{}

// Open makes a closed Runs ready for another call.
func (r *Runs) Open() { r.state.Store(nil) }

// Begin reports whether a run may begin. If so, End must follow.
func (r *Runs) Begin() bool { return r.state.CompareAndSwap(nil, running) }

// End ends the run.
func (r *Runs) End() {
	if !r.state.CompareAndSwap(running, nil) {
		close(r.state.Swap(closed).ended)
	}
}

// Close refuses further runs. If one is under way, Close calls cancel and waits for it. Call it
// once for each call.
func (r *Runs) Close(cancel func()) {
	for !r.state.CompareAndSwap(nil, closed) {
		ended := make(chan struct{})
		if r.state.CompareAndSwap(running, &runState{ended}) {
			cancel()
			<-ended
			return
		}
	}
}
