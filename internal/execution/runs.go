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
	state atomic.Pointer[runState] // nil before the first run; else one of those below, or Close's
}

// runState is known by its address. Only the one with which Close waits has a channel.
type runState struct{ ended chan struct{} }

var running, returned, closed, abandoned = &runState{}, &runState{}, &runState{}, &runState{}

// Open makes a closed Runs ready for another call.
func (r *Runs) Open() { r.state.Store(nil) }

// Begin reports whether a run may begin. If so, End must follow.
func (r *Runs) Begin() bool {
	return r.state.CompareAndSwap(nil, running) || r.state.CompareAndSwap(returned, running)
}

// End ends the run.
func (r *Runs) End() {
	if !r.state.CompareAndSwap(running, returned) {
		close(r.state.Swap(abandoned).ended)
	}
}

// Close refuses further runs. If one is under way, Close calls cancel and waits for it. Call it
// once for each call.
func (r *Runs) Close(cancel func()) {
	for !r.state.CompareAndSwap(returned, closed) && !r.state.CompareAndSwap(nil, abandoned) {
		ended := make(chan struct{})
		if r.state.CompareAndSwap(running, &runState{ended}) {
			cancel()
			<-ended
			return
		}
	}
}

// Abandoned reports whether Close came before or during the run. A goroutine may then still try to
// begin one, so r must stay closed.
func (r *Runs) Abandoned() bool { return r.state.Load() == abandoned }
