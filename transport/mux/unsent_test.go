package mux

import (
	"bytes"
	"context"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/memnet"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/sim/simtime"
	"github.com/meshnode/meshnode/transport/internal/connerr"
	"github.com/meshnode/meshnode/transport/wire"
)

// TestDisconnectDuringCall breaks the stream under a call that the peer already has. The outcome of
// that call must be unknown, and later calls must be unsent.
func TestDisconnectDuringCall(t *testing.T) {
	t.Parallel()
	overAll(t, func(l *harness) {
		for name, cut := range map[string]func(c, far *Conn){
			"by the peer":      func(_, far *Conn) { far.Close() },
			"by this side":     func(c, _ *Conn) { c.Close() },
			"of the stream":    func(_, far *Conn) { _ = far.nc.Close() },
			"of our own end":   func(c, _ *Conn) { _ = c.nc.Close() },
			"of its endpoint":  func(_, far *Conn) { far.ep.Close() },
			"of this endpoint": func(c, _ *Conn) { c.ep.Close() },
		} {
			e := newCtxRecorder()
			close(e.release)
			c, h := l.pair(e)
			far := h.far(l)
			ended := goCall(context.Background(), c, &Request{Method: "m"})
			receive(l, "call", e.started)
			cut(c, far)
			is(l, "cut "+name, receive(l, "end of the call", ended).err, ErrClosed, false)
			same(l, "handler's context, cut "+name, receive(l, "end", e.ended), context.Canceled)
			receive(l, "end", c.Closed())
			if c.Err() == nil {
				l.Errorf("cut %s: no cause", name)
			}
			_, err := c.Call(context.Background(), &Request{Method: "m"})
			is(l, "after the cut "+name, err, ErrClosed, true)
			is(l, "one-way, after the cut "+name, c.Notify(&Request{Method: "m"}), ErrClosed, true)
			counts(l, c.ep, connsClosed, 1)
			testkit.Eventually(l, waitTimeout, "no connection", func() bool { return c.ep.Conns() == 0 })
		}
	})
}

// stalled returns a connection whose peer reads nothing, and three waiting calls. The first one has
// left completely, the second one in part, and the third one not at all.
func stalled(l *harness, cfg Config) (c *Conn, r *raw, calls [3]<-chan answer) {
	const room = 4096
	l.net = memnet.New(room)
	c, r = l.rawPair(cfg)
	far := r.nc.(*memnet.Conn)
	calls[0] = goCall(context.Background(), c, &Request{Method: "whole"})
	testkit.Eventually(l, waitTimeout, "first frame on the wire", func() bool { return far.Unread() > 0 && !c.out.isBusy() })
	calls[1] = goCall(context.Background(), c, &Request{Method: "part", Body: make([]byte, 10*room)})
	testkit.Eventually(l, waitTimeout, "write that blocks", func() bool { return far.Unread() == room && c.out.isBusy() })
	calls[2] = goCall(context.Background(), c, &Request{Method: "queued"})
	testkit.Eventually(l, waitTimeout, "frame in the queue", func() bool { return c.out.waiting() > 0 })
	return c, r, calls
}

func (w *writer) isBusy() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.busy
}

func (w *writer) waiting() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.buf)
}

// TestUnsentAfterFailedWrite checks that after a failed write, only the calls that left completely
// are ambiguous.
func TestUnsentAfterFailedWrite(t *testing.T) {
	for name, fail := range map[string]func(*raw){
		"timeout":      func(*raw) {},
		"reset":        func(r *raw) { r.nc.(*memnet.Conn).ResetIncoming() },
		"peer's close": func(r *raw) { _ = r.nc.Close() },
	} {
		t.Run(name, func(t *testing.T) {
			simtime.Test(t, func(t *testing.T) {
				l := &harness{TB: t}
				cfg := Config{Limits: Limits{WriteTimeout: time.Hour}}
				if name == "timeout" {
					cfg.WriteTimeout = 50 * time.Millisecond
				}
				_, r, calls := stalled(l, cfg)
				fail(r)
				// The second call depends on which side notices the end first, the reader or the
				// writer. If it is the reader, it is not known how far the write got, and the call
				// is ambiguous.
				is(t, "whole", receive(t, "first", calls[0]).err, ErrClosed, false)
				if err := receive(t, "second", calls[1]).err; name == "timeout" {
					is(t, "part", err, ErrClosed, true)
				}
				is(t, "queued", receive(t, "third", calls[2]).err, ErrClosed, true)
			})
		})
	}
}

// TestUnsentAfterClose calls Close during a write. The call being written must be ambiguous, and
// those queued behind it must be unsent.
func TestUnsentAfterClose(t *testing.T) {
	l := &harness{TB: t}
	c, _, calls := stalled(l, Config{})
	c.Close()
	is(t, "whole", receive(t, "first", calls[0]).err, ErrClosed, false)
	is(t, "part", receive(t, "second", calls[1]).err, ErrClosed, false)
	is(t, "queued", receive(t, "third", calls[2]).err, ErrClosed, true)
}

// TestWriteQueueFull checks that a peer that does not read fills the queue, which then accepts no
// more calls. When the peer reads again, calls must work again.
func TestWriteQueueFull(t *testing.T) {
	l := &harness{TB: t, net: memnet.New(1024)}
	c, r := l.rawPair(Config{Limits: Limits{MaxQueued: 64 << 10, WriteTimeout: time.Hour}})
	big := &Request{Method: "m", Body: make([]byte, 60<<10)}
	if err := c.Notify(big); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, waitTimeout, "write that blocks", c.out.isBusy) // else it could take all that is queued later
	sent := uint64(1)
	for {
		err := c.Notify(big)
		if err != nil {
			is(t, "full", err, ErrWriteQueueFull, true)
			break
		}
		if sent++; sent > 20 {
			t.Fatal("the queue never fills")
		}
	}
	_, err := c.Call(context.Background(), &Request{Method: "m"})
	is(t, "call", err, ErrWriteQueueFull, true)
	counts(t, c.ep, writeQueueFull, 2)
	if limit := callQueueFactor*(64<<10) + wire.Chunk; c.out.waiting() > limit {
		t.Errorf("%d bytes are queued, more than %d", c.out.waiting(), limit)
	}
	for range sent {
		if _, h, body := r.next(); h.Kind != wire.KindNotify || len(body) != len(big.Body) {
			t.Fatalf("a %v of %d bytes came out of the queue", h.Kind, len(body))
		}
	}
	if err := c.Notify(&Request{Method: "again"}); err != nil {
		t.Error(err)
	}
	_, h, _ := r.next()
	same(t, "after the jam", string(h.Method), "again")
}

// TestRepliesWaitForRoom checks that replies wait for room, and still count against the limit while
// they wait. Otherwise a peer that calls and never reads could make work pile up here.
func TestRepliesWaitForRoom(t *testing.T) {
	l := &harness{TB: t, net: memnet.New(1024)}
	const limit, room = 30, 16 // room: more replies than fit into the queue
	body := bytes.Repeat([]byte("r"), 4096)
	h := l.host(Config{Name: "b", Limits: Limits{MaxQueued: 32 << 10, MaxCalls: limit, WriteTimeout: time.Hour}, Handler: methods{
		"m": func(in *Incoming) { _ = in.Reply(CodeOK, nil, body) },
	}})
	r := l.rawClient(h)
	const calls = 200
	for id := range uint64(calls) {
		r.sendCall(2*id+1, "m")
	}
	testkit.Eventually(t, waitTimeout, "all calls", func() bool {
		return h.stats.get(callsReceived)+h.stats.get(callsOverLimit) == calls
	})
	admitted := int(h.stats.get(callsReceived))
	if admitted < limit || admitted > limit+room {
		t.Errorf("%d calls of a peer that does not read were admitted, the limit is %d", admitted, limit)
	}
	// Now the peer reads. Each admitted call must be answered once.
	answered := map[uint64]bool{}
	for len(answered) < admitted {
		_, head, got := r.next()
		if head.Code == codeResourceExhausted {
			continue
		}
		if got != string(body) || answered[head.ID] {
			t.Fatalf("reply %d: code %d, %d bytes", head.ID, head.Code, len(got))
		}
		answered[head.ID] = true
	}
}

func TestErrorTexts(t *testing.T) {
	for _, c := range []struct {
		err  error
		want string
	}{
		{unsent(connerr.ErrShutdown), "transport: shutting down (not sent)"},
		{&CallError{Err: ErrClosed}, "transport: closed (outcome unknown)"},
		{connerr.FromCode(2, ""), "transport: protocol version mismatch (reported by the peer)"},
		{connerr.FromCode(2, "x"), "transport: protocol version mismatch (reported by the peer: x)"},
		{&connerr.RefusedError{Err: connerr.ErrVersion, Text: "x", By: "b"}, `transport: protocol version mismatch (reported by "b": x)`},
		{&connerr.RefusedError{Err: connerr.ErrVersion, By: "b"}, `transport: protocol version mismatch (reported by "b")`},
		{&connerr.RefusedError{Err: connerr.ErrVersion, Text: connerr.ErrVersion.Error() + ": y", By: "b"}, `transport: protocol version mismatch: y (reported by "b")`},
	} {
		same(t, "text", c.err.Error(), c.want)
		if strings.Contains(c.err.Error(), "\n") {
			t.Errorf("%q has more than one line", c.err)
		}
	}
}
