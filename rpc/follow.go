package rpc

import (
	"cmp"
	"context"
	"io"
	"iter"
	"time"

	"github.com/meshnode/meshnode/internal/base/backoff"
	"github.com/meshnode/meshnode/internal/call/rpcstate"
)

// Bounds of Follow's backoff.
const (
	minFollowWait = 10 * time.Millisecond
	maxFollowWait = time.Second
)

// Follow opens the stream at the owner of a key and returns an iterator over its messages. It
// reopens the stream whenever the key moves or the stream breaks: when a node joins, leaves or crashes,
// or a link is cut. It also does so after a fallback owner has served the key. The previous handler's context is canceled.
//
// resume returns the single request to send on each stream. It receives the last message, or nil at
// first, so that it can ask to continue from there:
//
//	for msg, err := range watch.Follow(ctx, n, "lobby", func(last *Message) *Since {
//		if last == nil {
//			return &Since{}
//		}
//		return &Since{ID: last.ID}
//	}) { ... }
//
// The iteration stops when the handler returns nil. Follow reopens the stream after Unavailable, after the stream's own
// timeout, and after a refusal with ResourceExhausted and a RetryAfter, as for too many open streams.
// It first waits at least the error's RetryAfter. It yields a nil
// message and the error, and stops, after any other error, if the handler set NeverRetry, if ctx is
// done, or if c has stopped. A node's Stop does not wait for it.
//
// A request may crash the process that serves it. So Follow also stops, with Unavailable and NeverRetry, once three
// different members have crashed in a row, each within a second of getting the request.
//
//go:noinline
func (m Stream[In, Out]) Follow(ctx context.Context, c Caller, key string, resume func(last *Out) *In, opts ...CallOption) iter.Seq2[*Out, error] {
	return func(yield func(*Out, error) bool) {
		var last *Out
		err := m.spec.follow(ctx, c, key, opts, func() any { return resume(last) }, func(msg any) bool {
			last = msg.(*Out)
			return yield(last, nil)
		})
		if err != nil {
			yield(nil, err)
		}
	}
}

// follow passes the messages to yield. It returns nil once the handler has succeeded, or yield has returned false.
func (s *Spec) follow(ctx context.Context, c Caller, key string, opts []CallOption, resume func() any, yield func(any) bool) error {
	call := Call{Spec: s, Dest: Dest{Kind: ToKey}}
	if err := call.apply(opFollow, opts); err != nil {
		return err
	}
	var stopped <-chan struct{}
	if c, ok := c.(interface{ Done() <-chan struct{} }); ok {
		stopped = c.Done()
	}
	opts = append(opts[:len(opts):len(opts)], Key(key), CallOption{kind: optResumable})
	streak := new(rpcstate.CrashStreak)
	for wait := minFollowWait; ; wait = backoff.Next(wait, minFollowWait, maxFollowWait) {
		more := true
		start := time.Now()
		opened, err := s.each(ctx, c, resume(), opts, streak, func(out any) bool {
			wait = minFollowWait / 2
			more = yield(out)
			return more
		})
		if !more || err == nil {
			return nil
		}
		e := AsError(err)
		hadNoRoom := e.Code == ResourceExhausted && e.RetryAfter > 0 && NotExecuted(e)
		retryable := e.Code == Unavailable || hadNoRoom || e.Code == DeadlineExceeded && (!opened || call.timedOut(time.Since(start)))
		forbidden := e.RetryAfter < 0 && !rpcstate.OfError(e).Unanswered // resume makes it safe to reopen a broken stream
		if ctx.Err() != nil || !retryable || forbidden {
			return err
		}
		select {
		case <-time.After(max(wait, e.RetryAfter)):
		case <-ctx.Done():
		case <-stopped:
			return err
		}
	}
}

// timedOut reports whether a stream that failed with DeadlineExceeded after elapsed hit its own
// timeout, as opposed to the handler returning that code. It allows for the server's clock running
// slightly faster.
func (c *Call) timedOut(elapsed time.Duration) bool {
	timeout := cmp.Or(c.Timeout, c.Spec.policy.Timeout)
	return timeout > 0 && elapsed >= timeout-timeout/10
}

// each opens the stream once and passes its messages to yield until that returns false.
func (s *Spec) each(ctx context.Context, c Caller, req any, opts []CallOption, streak *rpcstate.CrashStreak, yield func(any) bool) (opened bool, err error) {
	var stream streamSide
	if err := stream.open(ctx, c, s, opts, streak); err != nil {
		return false, err
	}
	defer stream.raw.Close()
	if err := stream.send(req); err != nil && err != io.EOF { // after EOF, recv returns the cause
		return true, err
	}
	if err := stream.closeSend(); err != nil {
		return true, err
	}
	for {
		msg, err := stream.recv()
		if err == io.EOF {
			return true, nil
		}
		if err != nil || !yield(msg) {
			return true, err
		}
	}
}
