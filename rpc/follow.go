package rpc

import (
	"cmp"
	"context"
	"io"
	"iter"
	"time"
)

// Waits between two tries of Follow.
const (
	minFollowWait = 10 * time.Millisecond
	maxFollowWait = time.Second
)

// Follow opens the stream at the owner of a key and returns an iterator over its messages. It opens
// the stream again whenever it breaks: when the owner crashes or leaves, and, if the service hands
// over its state (node.Node.HandOver, package entity), when the key moves.
//
// resume returns the one request of each stream. It gets the last message that has come, or nil, so
// that it can say where to go on:
//
//	for msg, err := range watch.Follow(ctx, n, "lobby", func(last *Message) *Since {
//		if last == nil {
//			return &Since{}
//		}
//		return &Since{ID: last.ID}
//	}) { ... }
//
// The iterator ends when the handler returns nil. If it returns another error than Unavailable, or
// one that says NeverRetry, or ctx ends, or c has stopped, the last pair is a nil message and the
// error. After any other RetryAfter, Follow waits at least that long.
func (m Stream[In, Out]) Follow(ctx context.Context, c StreamCaller, key string, resume func(last *Out) *In, opts ...CallOption) iter.Seq2[*Out, error] {
	return func(yield func(*Out, error) bool) {
		var last *Out
		var ended <-chan struct{}
		if c, ok := c.(interface{ Done() <-chan struct{} }); ok {
			ended = c.Done()
		}
		for wait := minFollowWait; ; wait = min(2*wait, maxFollowWait) {
			more, began := true, time.Now()
			opened, err := m.each(ctx, c, key, resume(last), opts, func(out *Out) bool {
				last, wait = out, minFollowWait/2
				more = yield(out, nil)
				return more
			})
			if !more || err == nil {
				return
			}
			e := AsError(err)
			broke := e.Code == Unavailable || e.Code == DeadlineExceeded && (!opened || m.timedOut(opts, time.Since(began)))
			forbidden := e.RetryAfter < 0 && !e.unanswered // resume makes it safe to repeat a stream that broke
			if ctx.Err() != nil || !broke || forbidden {
				yield(nil, err)
				return
			}
			timer := time.NewTimer(max(wait, e.RetryAfter))
			select {
			case <-timer.C:
			case <-ctx.Done():
				timer.Stop()
			case <-ended:
				timer.Stop()
				yield(nil, err)
				return
			}
		}
	}
}

// timedOut reports whether a stream that has lasted so long was ended by its own timeout. If not,
// DeadlineExceeded is the handler's answer. The clock of the other node may run a little faster.
func (m Stream[In, Out]) timedOut(opts []CallOption, lasted time.Duration) bool {
	call := Call{Spec: m.spec}
	_ = call.apply(opts) // Open has accepted them
	timeout := cmp.Or(call.Timeout, m.spec.Timeout())
	return timeout > 0 && lasted >= timeout-timeout/10
}

// each opens the stream once and passes on its messages, until take returns false.
func (m Stream[In, Out]) each(ctx context.Context, c StreamCaller, key string, req *In, opts []CallOption, take func(*Out) bool) (opened bool, err error) {
	s, err := m.Open(ctx, c, append(opts[:len(opts):len(opts)], Key(key))...)
	if err != nil {
		return false, err
	}
	defer s.Close()
	if err := s.Send(orZero(req)); err != nil && err != io.EOF { // after EOF, Recv says why
		return true, err
	}
	if err := s.CloseSend(); err != nil {
		return true, err
	}
	for out, err := range s.All() {
		if err != nil {
			return true, err
		}
		if !take(out) {
			return true, nil
		}
	}
	return true, nil
}
