package mux

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/memnet"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/transport/internal/connerr"
	"github.com/meshnode/meshnode/transport/wire"
)

// goAway returns a function that appends a goaway frame with its text.
func goAway(last, code uint64, text string) func([]byte) []byte {
	return func(b []byte) []byte { return append(wire.AppendGoAway(b, last, code), text...) }
}

func reply(id uint64, body string) func([]byte) []byte {
	return func(b []byte) []byte { return append(wire.AppendReply(b, id, 0, nil), body...) }
}

// TestGoAwayFailsLaterCallsAsUnsent checks that calls above the id in a goaway were never executed,
// and that the others finish. Then the connection must end with the peer's reason.
func TestGoAwayFailsLaterCallsAsUnsent(t *testing.T) {
	t.Parallel()
	overAll(t, func(l *harness) {
		c, r := l.rawPair(Config{})
		var calls [3]<-chan answer
		for i := range calls {
			calls[i] = goCall(context.Background(), c, &Request{Method: "m"})
			if _, h, _ := r.next(); h.Kind != wire.KindCall || h.ID != uint64(2*i+1) {
				l.Fatalf("%v %d arrived as call %d", h.Kind, h.ID, i+1)
			}
		}
		r.send(goAway(3, 0, "going"))
		is(l, "above the last id", receive(l, "end of the third", calls[2]).err, connerr.ErrShutdown, true)
		_, err := c.Call(context.Background(), &Request{Method: "m"})
		is(l, "new call", err, connerr.ErrShutdown, true)
		is(l, "new one-way call", c.Notify(&Request{Method: "m"}), connerr.ErrShutdown, true)
		same(l, "still open", c.Err(), nil)
		r.send(reply(3, "two"))
		r.send(reply(1, "one"))
		for _, ch := range calls[:2] {
			if a := receive(l, "accepted call", ch); a.err != nil {
				l.Errorf("accepted call: %v", a.err)
			}
		}
		r.ended()
		receive(l, "end", c.Closed())
		is(l, "cause", c.Err(), connerr.ErrShutdown, false)
		var refused *connerr.RefusedError
		if !errors.As(c.Err(), &refused) || refused.Text != "going" {
			l.Errorf("the peer's words are lost: %v", c.Err())
		}
	})
}

// TestDisconnectAfterGoAway breaks the stream after a goaway, before the promised replies.
func TestDisconnectAfterGoAway(t *testing.T) {
	t.Parallel()
	overAll(t, func(l *harness) {
		c, r := l.rawPair(Config{})
		first := goCall(context.Background(), c, &Request{Method: "m"})
		r.next()
		second := goCall(context.Background(), c, &Request{Method: "m"})
		r.next()
		r.send(goAway(1, 1, "you broke it"))
		is(l, "second", receive(l, "end", second).err, connerr.ErrProtocol, true)
		_ = r.nc.Close()
		err := receive(l, "end", first).err
		is(l, "first", err, ErrClosed, false)
		is(l, "its cause", err, connerr.ErrProtocol, false)
	})
}

// TestGoAwayReasons checks that every reason arrives as the error that it stands for, with cleaned
// text.
func TestGoAwayReasons(t *testing.T) {
	l := &harness{t, memnet.New(4096)}
	for code := range uint64(len(reasons()) + 1) {
		want := connerr.ErrProtocol // a reason added by a later version counts as a violation
		if int(code) < len(reasons()) {
			want = reasons()[code]
			same(t, "code of "+want.Error(), connerr.Code(fmt.Errorf("wrapped: %w", want)), code)
		}
		c, r := l.rawPair(Config{})
		r.send(goAway(0, code, "line\none\x1b[31m"))
		receive(t, "end", c.Closed())
		for i, known := range reasons() {
			if known != want && errors.Is(c.Err(), known) {
				t.Errorf("code %d arrived as code %d, too", code, i)
			}
		}
		var refused *connerr.RefusedError
		if !errors.As(c.Err(), &refused) || refused.Err != want || refused.Text != "lineone[31m" {
			t.Errorf("code %d arrived as %v", code, c.Err())
		}
	}
	same(t, "code of an unknown error", connerr.Code(errors.New("other")), 1)
	same(t, "code of a frame over the limit", connerr.Code(fmt.Errorf("%w: %w", connerr.ErrProtocol, errors.New("x"))), 1)
}

func TestPrintable(t *testing.T) {
	long := make([]byte, 10*maxReasonText)
	for i := range long {
		long[i] = 'x'
	}
	same(t, "long", len(printable(long)), maxReasonText)
	same(t, "bytes", printable([]byte("a\x00b\xffc\td~")), "abcd~")
}

// TestGoAwayWhileServing checks that a side that receives a goaway still finishes the calls that it
// serves.
func TestGoAwayWhileServing(t *testing.T) {
	t.Parallel()
	overAll(t, func(l *harness) {
		release, started := make(chan struct{}), make(chan struct{})
		c, r := l.rawPair(Config{Handler: methods{"m": func(in *Incoming) {
			close(started)
			hold(release)
			_ = in.Reply(CodeOK, nil, []byte("done"))
		}}})
		r.sendCall(2, "m")
		receive(l, "call", started)
		r.send(goAway(0, 0, ""))
		testkit.Eventually(l, waitTimeout, "goaway", func() bool { return c.peerGoAway.Load() != nil })
		same(l, "open while it serves", c.Err(), nil)
		close(release)
		_, h, body := r.next()
		same(l, "reply", fmt.Sprintf("%v %d %s", h.Kind, h.ID, body), "reply 2 done")
		r.ended()
	})
}

// TestDrainFrameSequence checks that a draining side answers no call above the id in its goaway,
// and closes the stream only after the peer has done so.
func TestDrainFrameSequence(t *testing.T) {
	t.Parallel()
	overAll(t, func(l *harness) {
		release := make(chan struct{})
		h := l.host(Config{Name: "b", Handler: methods{"m": func(in *Incoming) {
			hold(release)
			_ = in.Reply(CodeOK, nil, []byte("last"))
		}}})
		r := l.rawClient(h)
		r.sendCall(5, "m")
		r.send(func(b []byte) []byte { return appendRequest(b, wire.KindNotify, 0, "m", nil) })
		testkit.Eventually(l, waitTimeout, "calls", func() bool { return h.stats.get(callsReceived) == 2 })
		drained := make(chan struct{})
		go func() { h.Drain(context.Background()); close(drained) }()
		_, head, _ := r.next()
		same(l, "announced", fmt.Sprintf("%v %d %d", head.Kind, head.ID, head.Code), "goaway 5 0")
		r.sendCall(7, "m")
		r.sendCall(9, "m")
		far := h.far(l)
		_, err := far.Call(context.Background(), &Request{Method: "m"})
		is(l, "call by the stopping side", err, connerr.ErrShutdown, true)
		close(release)
		_, head, body := r.next()
		same(l, "reply", fmt.Sprintf("%v %d %s", head.Kind, head.ID, body), "reply 5 last")
		r.ended()
		same(l, "still draining", len(drained), 0)
		same(l, "not executed", h.stats.get(callsReceived), 2)
		_ = r.nc.Close()
		receive(l, "end of Drain", drained)
		same(l, "protocol errors", h.stats.get(protocolErrors), 0)
	})
}

// TestDrainTimeout checks that Drain gives up when its context is done, whatever the peer does.
func TestDrainTimeout(t *testing.T) {
	for name, prepare := range map[string]func(*harness, *host, *raw){
		"handler that waits": func(l *harness, h *host, r *raw) {
			r.sendCall(1, "wait")
			testkit.Eventually(l, waitTimeout, "call", func() bool { return h.stats.get(callsReceived) == 1 })
		},
		"peer that does not close": func(*harness, *host, *raw) {},
		"peer that does not read": func(l *harness, h *host, r *raw) {
			for id := range uint64(5) {
				r.sendCall(2*id+1, "big")
			}
			testkit.Eventually(l, waitTimeout, "replies", func() bool {
				return h.stats.get(callsReceived) == 5 && h.far(l).server.calls.empty()
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			l := &harness{t, memnet.New(1024)}
			h := l.host(Config{Name: "b", Limits: Limits{MaxBody: 16 << 10}, Handler: methods{
				"wait": func(in *Incoming) { <-in.Context().Done() },
				"big":  func(in *Incoming) { _ = in.Reply(CodeOK, nil, make([]byte, 8<<10)) },
			}})
			r := l.rawClient(h)
			prepare(l, h, r)
			far := h.far(t)
			ctx, cancel := context.WithCancel(context.Background())
			drained := make(chan struct{})
			go func() { h.Drain(ctx); close(drained) }()
			testkit.Eventually(t, waitTimeout, "goaway", func() bool { return far.goaway.Load() })
			same(t, "drains before the end of its context", len(drained), 0)
			cancel()
			receive(t, "end of Drain", drained)
			is(t, "cause", far.Err(), ErrStopped, false)
		})
	}
}

// TestDrainRejectsNewConnections checks that after Drain no connection can be opened in either
// direction.
func TestDrainRejectsNewConnections(t *testing.T) {
	t.Parallel()
	overAll(t, func(l *harness) {
		h := l.host(Config{Name: "b", Handler: echo{}})
		late := l.raw(h) // connected, but without a hello yet
		late.write([]byte(wire.Preface))
		testkit.Eventually(l, waitTimeout, "greeting", func() bool { return h.pendingHandshakes() == 1 })
		h.Drain(context.Background())
		late.write(helloFrame(nil, &wire.Hello{Version: wire.Version}))
		late.ended() // without a hello, or it would believe that it is served
		if _, err := l.endpoint(Config{}).Dial(context.Background(), h.addr, ""); err == nil {
			l.Error("a drained endpoint was reached")
		}
		_, err := h.Dial(context.Background(), h.addr, "")
		is(l, "dial by a drained endpoint", err, ErrClosed, false)
	})
}

func (ep *Endpoint) pendingHandshakes() int {
	return ep.handshaking.Len()
}
