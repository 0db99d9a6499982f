package mux

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/memnet"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/transport/internal/connerr"
	"github.com/meshnode/meshnode/transport/wire"
)

const hostileLimit = 100_000

// violations are bytes sent on an established connection, after call 7 was accepted and while call
// 9 is being served.
var violations = []struct {
	name  string
	bytes []byte
	want  error // the server's error
	said  error // what the peer is notified
}{
	{"duplicate id", callFrame(9), errDuplicateID, connerr.ErrProtocol},
	{"id going backwards", callFrame(8), errDuplicateID, connerr.ErrProtocol},
	{"id of an answered call", callFrame(7), errDuplicateID, connerr.ErrProtocol},
	{"id 0", callFrame(0), errDuplicateID, connerr.ErrProtocol},
	{"reply to nothing", frame(reply(1, "")), errUnexpectedFrame, connerr.ErrProtocol},
	{"reply to the largest id", frame(reply(1<<64-1, "")), errUnexpectedFrame, connerr.ErrProtocol},
	{"call of the wrong side", callFrame(10), errWrongSide, connerr.ErrProtocol},
	{"stream of the wrong side", frame(func(b []byte) []byte { return appendRequest(b, wire.KindOpen, 10, "echo", nil) }), errWrongSide, connerr.ErrProtocol},
	{"stream with a body in parts", frame(func(b []byte) []byte {
		return appendRequest(b, wire.KindOpen, 11, "echo", &wire.Meta{Partition: wire.NoPartition, Length: 9})
	}), errBodyLength, connerr.ErrProtocol},
	{"one-way call with a body in parts", frame(func(b []byte) []byte {
		return appendRequest(b, wire.KindNotify, 0, "echo", &wire.Meta{Partition: wire.NoPartition, Length: 9})
	}), errBodyLength, connerr.ErrProtocol},
	{"body in parts and in the call", frame(func(b []byte) []byte {
		return append(appendRequest(b, wire.KindCall, 11, "echo", &wire.Meta{Partition: wire.NoPartition, Length: 9}), 'x')
	}), errBodyLength, connerr.ErrProtocol},
	{"body longer than declared", append(partsCall(11, 9), dataFrame(11, 10)...), errBodyLength, connerr.ErrProtocol},
	{"empty part of a body", append(partsCall(11, 9), dataFrame(11, 0)...), errBodyLength, connerr.ErrProtocol},
	{"more data than the window", append(partsCall(11, hostileLimit), dataFrame(11, 9000)...), connerr.ErrWindowOverflow, connerr.ErrWindowOverflow},
	{"credit that cannot be counted", frame(func(b []byte) []byte { return wire.AppendWindow(b, 0, 1<<63) }), connerr.ErrWindowOverflow, connerr.ErrWindowOverflow},
	{"more credit than can be counted", bytes.Repeat(frame(func(b []byte) []byte {
		return wire.AppendWindow(b, 0, 1<<30)
	}), 3), connerr.ErrWindowOverflow, connerr.ErrWindowOverflow},
	{"ping flood", bytes.Repeat(frame(func(b []byte) []byte { return wire.AppendPing(b, 1) }), pingBurst+2), connerr.ErrPingFlood, connerr.ErrPingFlood},
	{"renewal flood", bytes.Repeat(frame(func(b []byte) []byte { return wire.AppendRenew(b, 1<<64-1) }), pingBurst+2), connerr.ErrPingFlood, connerr.ErrPingFlood},
	{"grant without a renewal", frame(func(b []byte) []byte { return wire.AppendGrant(b, 1) }), errUnexpectedFrame, connerr.ErrProtocol},
	{"more data than a stream's window", append(openFrame(11, "stream"), dataFrame(11, 9000)...), connerr.ErrWindowOverflow, connerr.ErrWindowOverflow},
	{"data of a stream that nobody opened", append(openFrame(11, "stream"), dataFrame(13, 1)...), errUnexpectedFrame, connerr.ErrProtocol},
	{"acceptance of nothing", frame(func(b []byte) []byte { return wire.AppendWindow(b, 2, 0) }), errUnexpectedFrame, connerr.ErrProtocol},
	{"data", []byte("\x00\x00\x00\x03\x92\x04\x0a"), errUnexpectedFrame, connerr.ErrProtocol},
	{"half-close", []byte("\x00\x00\x00\x03\x92\x05\x0a"), errUnexpectedFrame, connerr.ErrProtocol},
	{"window", []byte("\x00\x00\x00\x04\x93\x07\x0a\x01"), errUnexpectedFrame, connerr.ErrProtocol},
	{"second hello", helloFrame(nil, &wire.Hello{Version: 1}), errUnexpectedFrame, connerr.ErrProtocol},
	{"kind of no meaning", []byte("\x00\x00\x00\x02\x92\x7f"), wire.ErrUnknownKind, connerr.ErrProtocol},
	{"empty frame", []byte("\x00\x00\x00\x00"), wire.ErrTruncated, connerr.ErrProtocol},
	{"no array", []byte("\x00\x00\x00\x01\xc0"), wire.ErrMalformed, connerr.ErrProtocol},
	{"truncated call", []byte("\x00\x00\x00\x03\x94\x00\x0a"), wire.ErrTruncated, connerr.ErrProtocol},
	{"call that lies", []byte("\x00\x00\x00\x0a\x94\x00\x0a\xa1m\xdf\xff\xff\xff\xff"), wire.ErrTruncated, connerr.ErrProtocol},
	{"ping without a number", []byte("\x00\x00\x00\x02\x91\x08"), wire.ErrTruncated, connerr.ErrProtocol},
	{"reply without an id", []byte("\x00\x00\x00\x02\x91\x01"), wire.ErrTruncated, connerr.ErrProtocol},
	{"frame over the limit", binaryLength(wire.MaxFrame + 1), connerr.ErrFrameTooLarge, connerr.ErrFrameTooLarge},
	{"frame of 4 GiB", binaryLength(1<<32 - 1), connerr.ErrFrameTooLarge, connerr.ErrFrameTooLarge},
	{"header over its limit", frame(func(b []byte) []byte {
		return appendRequest(b, wire.KindNotify, 0, string(make([]byte, wire.MaxHeader)), nil)
	}), wire.ErrHeaderTooLarge, connerr.ErrProtocol},
}

// partsCall builds a call whose body follows in parts.
func partsCall(id, length uint64) []byte {
	return frame(func(b []byte) []byte {
		return appendRequest(b, wire.KindCall, id, "echo", &wire.Meta{Partition: wire.NoPartition, Length: length})
	})
}

func dataFrame(id uint64, n int) []byte {
	return frame(func(b []byte) []byte { return append(wire.AppendData(b, id, false), make([]byte, n)...) })
}

func openFrame(id uint64, method string) []byte {
	return frame(func(b []byte) []byte { return appendRequest(b, wire.KindOpen, id, method, nil) })
}

func callFrame(id uint64) []byte {
	return frame(func(b []byte) []byte { return appendRequest(b, wire.KindCall, id, "echo", nil) })
}

func binaryLength(n uint32) []byte {
	return []byte{byte(n >> 24), byte(n >> 16), byte(n >> 8), byte(n)}
}

// TestViolations checks that a violation closes its connection with a specific error, which is
// counted and sent to the peer. The calls served there must be cancelled, and other connections
// must continue.
func TestViolations(t *testing.T) {
	for _, v := range violations {
		t.Run(v.name, func(t *testing.T) {
			l := &harness{t, memnet.New(100 << 10)}
			e := newCtxRecorder()
			close(e.release)
			h := l.host(Config{Name: "b", Limits: Limits{MaxBody: hostileLimit, Window: 8 << 10}, Handler: methods{
				"echo": echo{}.ServeCall, "wait": e.ServeCall, "stream": streamEcho,
			}})
			r := l.rawClient(h)
			far := h.far(t)
			other := l.dial(l.endpoint(Config{}), h)
			r.sendCall(7, "echo")
			r.next()
			r.sendCall(9, "wait")
			receive(t, "call", e.started)

			r.write(v.bytes)
			is(t, "said to the peer", r.refusal(), v.said, false)
			receive(t, "end", far.Closed())
			is(t, "cause", far.Err(), v.want, false)
			is(t, "cause", far.Err(), v.said, false)
			same(t, "context of the call that ran", receive(t, "end", e.ended), context.Canceled)
			counts(t, h.Endpoint, protocolErrors, 1)
			for counter, of := range map[counter]error{
				framesTooLarge: connerr.ErrFrameTooLarge, windowOverflows: connerr.ErrWindowOverflow, pingFloods: connerr.ErrPingFlood,
			} {
				n := uint64(0)
				if v.said == of {
					n = 1
				}
				counts(t, h.Endpoint, counter, n)
			}
			same(t, "others", string(call(t, other, "echo", []byte("go on"))), "go on")
			testkit.Eventually(t, waitTimeout, "end of the one connection only", func() bool { return h.Conns() == 1 })
		})
	}
}

// TestHarmlessFrames checks that frames that come too late or have no effect are not violations.
func TestHarmlessFrames(t *testing.T) {
	t.Parallel()
	overAll(t, func(l *harness) {
		h := l.host(Config{Name: "b", Handler: echo{}})
		r := l.rawClient(h)
		for _, build := range []func([]byte) []byte{
			func(b []byte) []byte { return wire.AppendCancel(b, 99, 1) },
			func(b []byte) []byte { return wire.AppendCancel(b, 1<<63, 77) },
			func(b []byte) []byte { return wire.AppendPong(b, 99) },
			func(b []byte) []byte { return append(b, "\x94\x08\x05\xa1x\xc0ignored"...) }, // newer elements
			func(b []byte) []byte { return append(wire.AppendPing(b, 6), "a body"...) },
			func(b []byte) []byte { return appendRequest(b, wire.KindNotify, 0, "nobody serves this", nil) },
		} {
			r.send(build)
		}
		for n := range uint64(2) {
			_, head, _ := r.next()
			same(l, "pong", fmt.Sprint(head.Kind, " ", head.Code), fmt.Sprint("pong ", n+5))
		}
		r.sendCall(3, "echo")
		_, head, _ := r.next()
		same(l, "reply", head.ID, 3)
		same(l, "protocol errors", h.stats.get(protocolErrors), 0)
	})
}

// TestEOFIsNoViolation checks that a peer may disconnect at any byte, without causing a goaway.
func TestEOFIsNoViolation(t *testing.T) {
	t.Parallel()
	for cut, want := range map[int]error{0: io.EOF, 1: io.ErrUnexpectedEOF, 4: io.ErrUnexpectedEOF, 9: io.ErrUnexpectedEOF} {
		overAll(t, func(l *harness) {
			h := l.host(Config{Name: "b"})
			r := l.rawClient(h)
			far := h.far(l)
			r.write(callFrame(1)[:cut])
			closeWrite(r.nc)
			receive(l, "end", far.Closed())
			same(l, fmt.Sprintf("cause after %d bytes", cut), far.Err(), want)
			r.ended()
			same(l, "protocol errors", h.stats.get(protocolErrors), 0)
			counts(l, h.Endpoint, connsClosed, 1)
		})
	}
}

// TestMalformedReply checks that an unreadable reply closes the connection, although only the caller
// parses it. All calls are then ambiguous, and their errors name the violation.
func TestMalformedReply(t *testing.T) {
	t.Parallel()
	overAll(t, func(l *harness) {
		c, r := l.rawPair(Config{})
		first := goCall(context.Background(), c, &Request{Method: "m"})
		r.next()
		second := goCall(context.Background(), c, &Request{Method: "m"})
		r.next()
		r.write([]byte("\x00\x00\x00\x05\x94\x01\x01\x00\xc0"))
		is(l, "said to the peer", r.refusal(), connerr.ErrProtocol, false)
		is(l, "its call", receive(l, "end", first).err, wire.ErrMalformed, false)
		err := receive(l, "end", second).err
		is(l, "another call", err, ErrClosed, false)
		is(l, "another call's cause", err, connerr.ErrProtocol, false)
		is(l, "cause", c.Err(), connerr.ErrProtocol, false)
		counts(l, c.ep, protocolErrors, 1)
	})
}

func TestMalformedReplyError(t *testing.T) {
	l := &harness{t, memnet.New(1000)}
	c, r := l.rawPair(Config{})
	ended := goCall(context.Background(), c, &Request{Method: "m"})
	r.next()
	r.write([]byte("\x00\x00\x00\x03\x92\x01\x01"))
	is(t, "call", receive(t, "end", ended).err, connerr.ErrProtocol, false)
}

// TestLateReplies checks that replies to calls that were canceled are counted and dropped, whatever
// their body is.
func TestLateReplies(t *testing.T) {
	t.Parallel()
	overAll(t, func(l *harness) {
		c, r := l.rawPair(Config{})
		ctx, cancel := context.WithCancel(context.Background())
		ended := goCall(ctx, c, &Request{Method: "m"})
		r.next()
		cancel()
		is(l, "call", receive(l, "end", ended).err, context.Canceled, false)
		_, head, _ := r.next()
		same(l, "told", fmt.Sprint(head.Kind, " ", head.ID, " ", head.Code), "cancel 1 1")
		for _, body := range []string{"", "late", string(bytes.Repeat([]byte("x"), wire.Chunk))} {
			r.send(reply(1, body))
		}
		counts(l, c.ep, repliesUnexpected, 3)
		next := goCall(context.Background(), c, &Request{Method: "m"})
		r.next()
		r.send(reply(3, ""))
		same(l, "next call", receive(l, "answer", next).err, nil)
	})
}

// TestFloodOverTheCallLimit checks that a peer that calls faster than it is served gets a named
// refusal for each excess call. The admitted calls must be served, and then there must be room
// again.
func TestFloodOverTheCallLimit(t *testing.T) {
	t.Parallel()
	overAll(t, func(l *harness) {
		const limit, calls = 10, 25
		release := make(chan struct{})
		h := l.host(Config{Name: "b", Limits: Limits{MaxCalls: limit}, Handler: methods{"m": func(in *Incoming) {
			hold(release)
			_ = in.Reply(CodeOK, nil, nil)
		}}})
		r := l.rawClient(h)
		go func() { // the network's small buffers need a reader in the meantime
			for id := range uint64(calls) {
				r.sendCall(2*id+1, "m")
			}
			r.send(func(b []byte) []byte { return appendRequest(b, wire.KindNotify, 0, "m", nil) })
		}()
		for id := uint64(limit + 1); id <= calls; id++ {
			_, head, _ := r.next()
			same(l, "refusal", fmt.Sprint(head.ID, " ", head.Code), fmt.Sprint(2*id-1, " ", codeResourceExhausted))
			if len(head.Meta.Message) == 0 {
				l.Error("no word about why")
			}
		}
		counts(l, h.Endpoint, callsOverLimit, calls-limit+1)
		counts(l, h.Endpoint, callsReceived, limit)
		close(release)
		for range limit {
			_, head, _ := r.next()
			same(l, "code", head.Code, CodeOK)
		}
		r.sendCall(2*calls+1, "m")
		_, head, _ := r.next()
		same(l, "with room again", head.Code, CodeOK)
	})
}

// TestCallerRespectsMaxCalls checks that the caller's side observes the limit in the peer's hello.
func TestCallerRespectsMaxCalls(t *testing.T) {
	l := &harness{t, memnet.New(1000)}
	e := newCtxRecorder()
	close(e.release)
	h := l.host(Config{Name: "b", Limits: Limits{MaxCalls: 2}, Handler: e})
	c := l.dial(l.endpoint(Config{}), h)
	ctx, cancel := context.WithCancel(context.Background())
	one, two := goCall(ctx, c, &Request{Method: "m"}), goCall(ctx, c, &Request{Method: "m"})
	receive(t, "call", e.started)
	receive(t, "call", e.started)
	_, err := c.Call(ctx, &Request{Method: "m"})
	is(t, "third call", err, ErrTooManyCalls, true)
	cancel()
	for _, ch := range []<-chan answer{one, two} {
		if err := receive(t, "end", ch).err; !errors.Is(err, context.Canceled) {
			t.Errorf("call: %v", err)
		}
	}
	counts(t, h.Endpoint, callsOverLimit, 0)
}
