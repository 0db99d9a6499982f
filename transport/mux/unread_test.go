package mux

import (
	"bytes"
	"context"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/transport/sockets"
)

// unreadKinds returns handlers for streams that one side does not read: the server's side of
// "unread", and the caller's side of "flood".
func unreadKinds(release <-chan struct{}) methods {
	kinds := streamKinds()
	kinds["unread"] = func(in *Incoming) {
		in.Stream().Accept()
		hold(release)
		_ = in.Reply(CodeOK, nil, nil)
	}
	kinds["flood"] = func(in *Incoming) {
		s := in.Stream()
		s.Accept()
		for s.Send(pattern(1000, 1)) == nil {
		}
		_ = in.Reply(CodeOK, nil, nil)
	}
	return kinds
}

// fillUp opens 2n streams from c to far. It fills each in one direction with messages that nobody
// reads, and returns the streams.
func fillUp(l *harness, c, far *Conn, n int) (streams []*Stream) {
	l.Helper()
	for range n {
		s := l.stream(c, "unread", nil)
		go func() {
			for s.Send(pattern(1000, 1)) == nil {
			}
		}()
		streams = append(streams, s, l.stream(c, "flood", nil))
	}
	stuck := func(c *Conn) bool {
		c.out.mu.Lock()
		defer c.out.mu.Unlock()
		full := 0
		for _, s := range c.flow.senders {
			if s.credit < 1000+frameCost {
				full++
			}
		}
		return full >= n
	}
	testkit.Eventually(l, waitTimeout, "full windows", func() bool { return stuck(c) && stuck(far) })
	return streams
}

// unread returns how many bytes are unread on the streams of a connection.
func (c *Conn) unread() (n int64) {
	count := func(s *Stream) {
		if s != nil {
			s.in.mu.Lock()
			n += s.in.window - s.in.credit
			s.in.mu.Unlock()
		}
	}
	c.caller.calls.mu.Lock()
	for _, r := range c.caller.calls.slots {
		if r != nil {
			count(r.stream)
		}
	}
	c.caller.calls.mu.Unlock()
	c.server.calls.mu.Lock()
	c.server.calls.eachLocked(func(in *Incoming) { count(in.stream) })
	c.server.calls.mu.Unlock()
	return n
}

// TestUnreadStreamsBlockNoOthers checks that streams that nobody reads stop only themselves. It
// covers both directions and both sides. Long requests, long replies and other streams must
// continue, and the unread data must stay bounded.
func TestUnreadStreamsBlockNoOthers(t *testing.T) {
	overAllParallel(t, func(l *harness) {
		l.bulk()
		const n, limit = 24, 64 << 10
		limits := Limits{Window: 16 << 10, ConnWindow: 16 << 10, MaxUnread: limit}
		release := make(chan struct{})
		kinds := unreadKinds(release)
		h := l.host(Config{Name: "b", Handler: kinds, Limits: limits})
		c := l.dial(l.endpoint(Config{Name: "a", Handler: kinds, Limits: limits}), h)
		far := h.far(l)
		for _, sides := range [][2]*Conn{{c, far}, {far, c}} {
			side := sides[0]
			streams := fillUp(l, side, sides[1], n)
			for _, at := range sides {
				if got := at.unread(); got > limit+2*n*streamFloor || got < n*streamFloor/2 {
					l.Errorf("%d bytes lie unread, want %d to %d", got, n*streamFloor/2, limit+2*n*streamFloor)
				}
			}
			body := pattern(300_000, 3)
			if got := call(l, side, "unary", body); !bytes.Equal(got, body) {
				l.Errorf("%d bytes came back as %d", len(body), len(got))
			}
			echoes(l, side, body[:60_000])
			for _, s := range streams {
				s.Close()
			}
		}
		close(release)
		checkStreamsReleased(l, c, h)
	})
}

// echoes sends beginnings of body over a stream of its own, and receives them back.
func echoes(l *harness, c *Conn, body []byte) {
	l.Helper()
	s := l.stream(c, "echo", nil)
	defer s.Close()
	for n := 0; n < len(body); n += 3000 {
		if err := s.Send(body[:n]); err != nil {
			l.Fatal(err)
		}
		if got, err := s.Recv(); err != nil || !bytes.Equal(got, body[:n]) {
			l.Fatalf("%d bytes came back as %d, %v", n, len(got), err)
		}
	}
}

// TestUnreadStreamsWithDefaultLimits opens 400 streams that nobody reads, with the default windows,
// and makes calls of a megabyte beside them.
func TestUnreadStreamsWithDefaultLimits(t *testing.T) {
	l := &harness{t, sockets.System()}
	release := make(chan struct{})
	kinds := unreadKinds(release)
	h := l.host(Config{Name: "b", Handler: kinds})
	c := l.dial(l.endpoint(Config{Name: "a", Handler: kinds}), h)
	streams := fillUp(l, c, h.far(l), 400)
	for _, side := range []*Conn{c, h.far(l)} {
		body := pattern(1<<20, 3)
		if got := call(l, side, "unary", body); !bytes.Equal(got, body) {
			l.Errorf("%d bytes came back as %d", len(body), len(got))
		}
		if got, limit := side.unread(), int64(defaultMaxUnread+800*streamFloor); got > limit {
			l.Errorf("%d bytes lie unread, more than %d", got, limit)
		}
	}
	for _, s := range streams {
		s.Close()
	}
	close(release)
	checkStreamsReleased(l, c, h)
}

// TestWindowRegrows checks that a stream that is read again after others used up the pool gets
// its full window back.
func TestWindowRegrows(t *testing.T) {
	overAllParallel(t, func(l *harness) {
		l.bulk()
		const limit = 128 << 10
		limits := Limits{Window: 12 << 10, MaxUnread: limit}
		release := make(chan struct{})
		kinds := unreadKinds(release)
		h := l.host(Config{Name: "b", Handler: kinds, Limits: limits})
		c := l.dial(l.endpoint(Config{Name: "a", Handler: kinds, Limits: limits}), h)
		streams := fillUp(l, c, h.far(l), 24)
		s := l.stream(c, "flood", nil)
		if w := s.in.window; w > streamFloor+limit/poolShare/2 {
			l.Errorf("a window of %d bytes while the pool is empty", w)
		}
		for _, s := range streams {
			s.Close()
		}
		testkit.Eventually(l, waitTimeout, "a full window", func() bool {
			if _, err := s.Recv(); err != nil {
				l.Fatal(err)
			}
			return s.in.window == int64(limits.Window)
		})
		s.Close()
		close(release)
		checkStreamsReleased(l, c, h)
	})
}

// TestIdleStreamsKeepNoBuffers checks that a stream whose receiver is blocked holds no segment.
func TestIdleStreamsKeepNoBuffers(t *testing.T) {
	overAll(t, func(l *harness) {
		l.bulk()
		h := l.host(Config{Name: "b", Handler: streamKinds()})
		c := l.dial(l.endpoint(Config{Name: "a", Limits: Limits{Keepalive: 8 * time.Millisecond, KeepaliveTimeout: time.Minute}}), h)
		s := l.stream(c, "echo", nil)
		for _, n := range []int{200_000, 90_000, 1} {
			if err := s.Send(make([]byte, n)); err != nil {
				l.Fatal(err)
			}
			if _, err := s.Recv(); err != nil {
				l.Fatal(err)
			}
		}
		ctx, cancel := context.WithCancel(context.Background())
		go func() {
			_, _ = s.Recv()
			cancel()
		}()
		kept := func() int {
			s.in.mu.Lock()
			defer s.in.mu.Unlock()
			if !s.in.blocked {
				return 1 << 30
			}
			return len(s.in.unread) + cap(s.in.drained)
		}
		testkit.Eventually(l, waitTimeout, "no buffers", func() bool { return kept() == 0 })
		s.Close()
		<-ctx.Done()
		checkStreamsReleased(l, c, h)
	})
}
