package mux

import (
	"bytes"
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/memnet"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/transport/internal/connerr"
	"github.com/meshnode/meshnode/transport/wire"
)

// narrow reports whether the harness's streams have tiny buffers, so that long bodies take much
// time.
func (l *harness) narrow() bool {
	n, ok := l.net.(*memnet.Network)
	return ok && n.Buffer() < 100
}

// inliner serves calls on the reader, if their method begins with "inline".
type inliner struct{ methods }

func (inliner) Inline(in *Incoming) bool { return bytes.HasPrefix(in.Method, []byte("inline")) }

// TestLongBodies sends bodies of any length in both directions, many at once, as calls and as
// replies of inline handlers. It makes small calls in the meantime.
func TestLongBodies(t *testing.T) {
	t.Parallel()
	overAll(t, func(l *harness) {
		l.bulk()
		h := l.host(Config{Name: "b", Handler: inliner{methods{
			"echo": echo{}.ServeCall,
			"inline": func(in *Incoming) {
				var n int
				_, _ = fmt.Sscan(string(in.Body), &n)
				_ = in.Reply(CodeOK, nil, pattern(n, 3))
			},
		}}})
		c := l.dial(l.endpoint(Config{Name: "a"}), h)
		sizes := []int{wire.Chunk, wire.Chunk + 1, 2 * wire.Chunk, defaultWindow - 1, defaultWindow + 1, 3 << 20, DefaultMaxBody}
		sizes = testkit.Size(sizes[:5], sizes)
		if l.narrow() {
			sizes = sizes[:testkit.Size(3, 5)]
		}
		var wg sync.WaitGroup
		for i, n := range sizes {
			wg.Go(func() {
				body := pattern(n, uint64(i))
				if got := call(l, c, "echo", body); !bytes.Equal(got, body) {
					l.Errorf("%d bytes came back as %d", n, len(got))
				}
				if got := call(l, c, "inline", fmt.Append(nil, n)); !bytes.Equal(got, pattern(n, 3)) {
					l.Errorf("%d bytes of an inline handler came as %d", n, len(got))
				}
				same(l, "small one", string(call(l, c, "echo", []byte("small"))), "small")
			})
		}
		wg.Wait()
		checkStreamsReleased(l, c, h)
	})
}

// requestMidway starts a call whose body exceeds the window, to a peer that grants no more credit.
// It returns when the window is used up.
func requestMidway(l *harness, c *Conn, r *raw, ctx context.Context, deadline time.Time) (ended <-chan answer, id uint64) {
	ended = goCall(ctx, c, &Request{Method: "long", Body: make([]byte, 2*defaultWindow), Deadline: deadline})
	_, h, _ := r.next()
	same(l, "first frame", fmt.Sprint(h.Kind, " ", h.Meta.Length), fmt.Sprint("call ", 2*defaultWindow))
	id = h.ID
	for got := 0; got+wire.Chunk+frameCost <= defaultWindow; {
		_, h, body := r.next()
		same(l, "frame", fmt.Sprint(h.Kind, " ", h.ID, " ", h.More), fmt.Sprint("data ", id, " true"))
		got += len(body) + frameCost
	}
	return ended, id
}

// skipTo reads frames until one of the given kind arrives.
func (r *raw) skipTo(kind wire.Kind) wire.Header {
	r.Helper()
	for {
		if _, h, _ := r.next(); h.Kind == kind {
			return h
		}
	}
}

// TestCallFailsDuringRequestBody checks every way in which a call can end while its request is
// being sent. It must end at once, and always as unsent.
func TestCallFailsDuringRequestBody(t *testing.T) {
	bg := context.Background()
	for name, test := range map[string]func(*harness, *Conn, *raw){
		"cancel": func(l *harness, c *Conn, r *raw) {
			ctx, cancel := context.WithCancel(bg)
			ended, id := requestMidway(l, c, r, ctx, time.Time{})
			cancel()
			is(l, "call", receive(l, "end", ended).err, context.Canceled, true)
			h := r.skipTo(wire.KindCancel)
			same(l, "told", fmt.Sprint(h.ID, " ", h.Code), fmt.Sprint(id, " ", codeCanceled))
		},
		"deadline": func(l *harness, c *Conn, r *raw) {
			ended, id := requestMidway(l, c, r, bg, time.Now().Add(100*time.Millisecond))
			is(l, "call", receive(l, "end", ended).err, context.DeadlineExceeded, true)
			h := r.skipTo(wire.KindCancel)
			same(l, "told", fmt.Sprint(h.ID, " ", h.Code), fmt.Sprint(id, " ", codeDeadlineExceeded))
		},
		"stall": func(l *harness, c *Conn, r *raw) {
			ended, id := requestMidway(l, c, r, bg, time.Time{})
			is(l, "call", receive(l, "end", ended).err, ErrStalled, true)
			same(l, "told", r.skipTo(wire.KindCancel).ID, id)
			counts(l, c.ep, streamsStalled, 1)
		},
		"refusal": func(l *harness, c *Conn, r *raw) {
			ended, id := requestMidway(l, c, r, bg, time.Time{})
			r.send(func(b []byte) []byte { return wire.AppendReply(b, id, codeResourceExhausted, nil) })
			same(l, "answer", receive(l, "answer", ended), answer{code: codeResourceExhausted})
		},
		"goaway": func(l *harness, c *Conn, r *raw) {
			ended, _ := requestMidway(l, c, r, bg, time.Time{})
			r.send(goAway(0, 0, ""))
			is(l, "call", receive(l, "end", ended).err, connerr.ErrShutdown, true)
		},
		"cut": func(l *harness, c *Conn, r *raw) {
			ended, _ := requestMidway(l, c, r, bg, time.Time{})
			_ = r.nc.Close()
			is(l, "call", receive(l, "end", ended).err, ErrClosed, true)
		},
		"close": func(l *harness, c *Conn, r *raw) {
			ended, _ := requestMidway(l, c, r, bg, time.Time{})
			c.Close()
			is(l, "call", receive(l, "end", ended).err, ErrClosed, true)
		},
	} {
		t.Run(name, func(t *testing.T) {
			overAllOrTimed(name)(t, func(l *harness) {
				l.bulk()
				limits := Limits{StallTimeout: time.Minute}
				if name == "stall" {
					limits.StallTimeout = 100 * time.Millisecond
				}
				c, r := l.rawPair(Config{Limits: limits})
				test(l, c, r)
				c.out.mu.Lock()
				same(l, "senders and those that wait", len(c.flow.senders)+len(c.flow.shortQueue)+len(c.flow.longQueue), 0)
				c.out.mu.Unlock()
				same(l, "calls that wait", c.caller.calls.count(), 0)
			})
		})
	}
}

// TestDisconnectAfterRequestBody checks that a request may count as executed once its last part has
// been sent.
func TestDisconnectAfterRequestBody(t *testing.T) {
	t.Parallel()
	overAll(t, func(l *harness) {
		e := newCtxRecorder()
		close(e.release)
		c, h := l.pair(e)
		ended := goCall(context.Background(), c, &Request{Method: "m", Body: make([]byte, 3*wire.Chunk)})
		receive(l, "call", e.started)
		h.far(l).Close()
		is(l, "call", receive(l, "end", ended).err, ErrClosed, false)
	})
}

// replyMidway makes a call from r to a host whose reply exceeds the window. It returns the call's
// id when the window is used up.
func replyMidway(l *harness, r *raw, method string, length int, timeout time.Duration) (id uint64) {
	r.send(func(b []byte) []byte {
		return appendRequest(b, wire.KindCall, 1, method, &wire.Meta{Partition: wire.NoPartition, Timeout: timeout})
	})
	for got := 0; got+wire.Chunk+frameCost <= min(length, defaultWindow); {
		_, h, body := r.next()
		same(l, "frame", fmt.Sprint(h.Kind, " ", h.ID, " ", h.More), "data 1 true")
		got += len(body) + frameCost
	}
	return 1
}

// TestCallFailsDuringReplyBody checks every way in which a call can end while its reply is being
// sent. The handler must then return.
func TestCallFailsDuringReplyBody(t *testing.T) {
	const length = 2 * defaultWindow
	for name, test := range map[string]struct {
		stall, timeout time.Duration
		do             func(*raw)
		code           uint64
	}{
		"cancel":            {time.Minute, 0, func(r *raw) { r.send(func(b []byte) []byte { return wire.AppendCancel(b, 1, 1) }) }, codeCanceled},
		"deadline's cancel": {time.Minute, 0, func(r *raw) { r.send(func(b []byte) []byte { return wire.AppendCancel(b, 1, 4) }) }, codeDeadlineExceeded},
		"deadline":          {time.Minute, 300 * time.Millisecond, func(*raw) {}, codeDeadlineExceeded},
		"stall":             {200 * time.Millisecond, 0, func(*raw) {}, codeUnavailable},
		"cut":               {time.Minute, 0, func(r *raw) { _ = r.nc.Close() }, CodeOK},
	} {
		for _, method := range []string{"worker", "inline"} {
			t.Run(name+" of "+method, func(t *testing.T) {
				overAllOrTimed(name)(t, func(l *harness) {
					l.bulk()
					long := func(in *Incoming) { _ = in.Reply(CodeOK, nil, make([]byte, length)) }
					h := l.host(Config{
						Name: "b", Handler: inliner{methods{"worker": long, "inline": long, "echo": echo{}.ServeCall}},
						Limits: Limits{StallTimeout: test.stall},
					})
					r := l.rawClient(h)
					far := h.far(l)
					replyMidway(l, r, method, length, test.timeout)
					test.do(r)
					if test.code != CodeOK {
						same(l, "code", r.skipTo(wire.KindReply).Code, test.code)
						r.sendCall(3, "echo")
						same(l, "next", r.skipTo(wire.KindReply).ID, 3)
					}
					testkit.Eventually(l, waitTimeout, "end of the handler", func() bool { return far.server.calls.empty() && h.served.Load() == 0 })
					same(l, "protocol errors", h.stats.get(protocolErrors), 0)
				})
			})
		}
	}
}

// TestIncompleteReplyBody checks the client's side of a reply that breaks off in the middle of its
// body.
func TestIncompleteReplyBody(t *testing.T) {
	t.Parallel()
	overAll(t, func(l *harness) {
		l.bulk()
		const limit = 100_000
		c, r := l.rawPair(Config{Limits: Limits{MaxBody: limit}})
		part := func(id uint64, n int) []byte { return dataFrame(id, n) }
		begin := func() <-chan answer {
			ended := goCall(context.Background(), c, &Request{Method: "m"})
			r.skipTo(wire.KindCall)
			return ended
		}
		ended := begin() // a status code instead of the rest
		r.write(part(1, 50_000))
		r.send(func(b []byte) []byte { return wire.AppendReply(b, 1, codeUnavailable, nil) })
		same(l, "broken off", receive(l, "answer", ended), answer{code: codeUnavailable})

		ended = begin() // more than the limit
		r.write(append(part(3, 50_000), part(3, 50_001)...))
		is(l, "over the limit", receive(l, "end", ended).err, ErrBodyTooLarge, false)
		same(l, "told", r.skipTo(wire.KindCancel).ID, 3)
		counts(l, c.ep, bodiesTooLarge, 1)

		ended = begin() // as long as the limit; the rest of the last body is dropped
		r.write(append(part(3, 9), append(part(5, 50_000), part(5, 50_000)...)...))
		r.send(func(b []byte) []byte {
			return wire.AppendReply(b, 5, 0, &wire.Meta{Partition: wire.NoPartition, Length: limit})
		})
		same(l, "whole", receive(l, "answer", ended), answer{})

		ended, other := begin(), begin() // a length that differs from the bytes received
		r.write(part(7, 10))
		r.send(func(b []byte) []byte {
			return wire.AppendReply(b, 7, 0, &wire.Meta{Partition: wire.NoPartition, Length: 11})
		})
		is(l, "said", r.refusal(), connerr.ErrProtocol, false)
		is(l, "call", receive(l, "end", ended).err, errBodyLength, false)
		is(l, "another", receive(l, "end", other).err, connerr.ErrProtocol, false)
	})
}

// TestDrainWithBodiesInParts checks that a draining connection still serves the bodies that it has
// accepted, to their end. It must ignore the rest without counting a violation.
func TestDrainWithBodiesInParts(t *testing.T) {
	t.Parallel()
	overAll(t, func(l *harness) {
		h := l.host(Config{Name: "b", Handler: echo{}})
		r := l.rawClient(h)
		far := h.far(l)
		r.write(partsCall(1, 20))
		r.write(dataFrame(1, 10))
		testkit.Eventually(l, waitTimeout, "call", func() bool { return h.stats.get(callsReceived) == 1 })
		drained := make(chan struct{})
		go func() { h.Drain(context.Background()); close(drained) }()
		same(l, "goaway's last id", r.skipTo(wire.KindGoAway).ID, 1)
		r.write(append(partsCall(3, 20), dataFrame(3, 10)...)) // crossed the goaway on the way
		r.write(frame(func(b []byte) []byte { return appendRequest(b, wire.KindOpen, 5, "echo", nil) }))
		r.write(frame(func(b []byte) []byte { return wire.AppendHalfClose(b, 5) }))
		r.write(dataFrame(1, 10))
		head := r.skipTo(wire.KindReply)
		same(l, "reply", fmt.Sprint(head.ID, " ", head.Code), "1 0")
		_ = r.nc.Close()
		receive(l, "end of Drain", drained)
		isNot(l, "cause", far.Err(), connerr.ErrProtocol)
	})
}

// overAllOrTimed returns the function that runs a case: the body must be under way before its deadline.
func overAllOrTimed(name string) func(*testing.T, func(*harness)) {
	if name == "deadline" {
		return overAllTimed
	}
	return overAllParallel
}
