package simnet

import (
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"syscall"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/meshnode/meshnode/sim/simtime"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// oneWay is the fixed link latency of most tests, so that arrival times are known.
const oneWay = 10 * time.Millisecond

var slowLink = Config{Seed: 1, Link: Link{Latency: Constant(oneWay)}}

// testNet is a network with three running hosts.
type testNet struct {
	*testing.T
	net     *Net
	a, b, c *Stack
}

// runTestNet runs a test in virtual time and waits for all its goroutines.
func runTestNet(t *testing.T, cfg Config, f func(*testNet)) {
	t.Helper()
	simtime.Test(t, func(t *testing.T) {
		n := New(cfg)
		boot := func(name, addr string) *Stack { return n.Host(name, netip.MustParseAddr(addr)).Boot() }
		w := &testNet{t, n, boot("a", "10.0.0.1"), boot("b", "10.0.0.2"), boot("c", "10.0.0.3")}
		f(w)
		for _, h := range n.Hosts() {
			h.Kill()
		}
	})
}

// within returns a context that expires after d.
func (w *testNet) within(d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(w.Context(), d)
	w.Cleanup(cancel)
	return ctx
}

func (w *testNet) listen(s *Stack) net.Listener {
	w.Helper()
	l, err := s.Listen(w.Context(), netip.AddrPortFrom(s.Host().Addr(), 0).String())
	if err != nil {
		w.Fatal(err)
	}
	return l
}

func (w *testNet) packets(s *Stack) net.PacketConn {
	w.Helper()
	p, err := s.ListenPacket(w.Context(), netip.AddrPortFrom(s.Host().Addr(), 0).String())
	if err != nil {
		w.Fatal(err)
	}
	return p
}

// connect opens a stream and returns both ends.
func (w *testNet) connect(from, to *Stack) (near, far net.Conn) {
	w.Helper()
	l := w.listen(to)
	defer l.Close()
	near, err := from.Dial(w.Context(), l.Addr().String())
	if err != nil {
		w.Fatal(err)
	}
	if far, err = l.Accept(); err != nil {
		w.Fatal(err)
	}
	return near, far
}

// cut cuts one direction until heal is called.
func (w *testNet) cut(from, to *Stack) (heal func()) {
	id := w.net.AddRule(Rule{
		Match: func(x, y *Host) bool { return x == from.host && y == to.host },
		Apply: func(l *Link) { l.Cut = true },
	})
	return func() { w.net.RemoveRule(id) }
}

// send writes the whole text.
func (w *testNet) send(c net.Conn, text string) {
	w.Helper()
	if n, err := c.Write([]byte(text)); n != len(text) || err != nil {
		w.Fatalf("write of %q: %d, %v", text, n, err)
	}
}

// expectRead reads a text, which must arrive after exactly the given time.
func (w *testNet) expectRead(c net.Conn, text string, after time.Duration) {
	w.Helper()
	start, b := time.Now(), make([]byte, len(text))
	if _, err := io.ReadFull(c, b); err != nil || string(b) != text {
		w.Fatalf("read %q, %v; want %q", b, err, text)
	}
	w.took(start, after)
}

// expectReadError reads once. The read must fail with want after exactly the given time.
func (w *testNet) expectReadError(c net.Conn, want error, after time.Duration) {
	w.Helper()
	start := time.Now()
	if n, err := c.Read(make([]byte, 1)); n != 0 || !errors.Is(err, want) {
		w.Fatalf("read: %d, %v; want %v", n, err, want)
	}
	w.took(start, after)
}

// expectWriteError writes until a write fails, which must be soon.
func (w *testNet) expectWriteError(c net.Conn, want error) {
	w.Helper()
	for range 10 {
		if _, err := c.Write([]byte("x")); err != nil {
			if !errors.Is(err, want) {
				w.Fatalf("write: %v; want %v", err, want)
			}
			return
		}
		advance(10 * oneWay)
	}
	w.Fatalf("writes go on; want %v", want)
}

// expectNoData checks that a read gets nothing for d.
func (w *testNet) expectNoData(c net.Conn, d time.Duration) {
	w.Helper()
	_ = c.SetReadDeadline(time.Now().Add(d))
	w.expectReadError(c, os.ErrDeadlineExceeded, d)
	_ = c.SetReadDeadline(time.Time{})
}

func (w *testNet) took(start time.Time, want time.Duration) {
	w.Helper()
	if took := time.Since(start); took != want {
		w.Fatalf("took %v, want %v", took, want)
	}
}

// expectDialError checks that a dial fails.
func (w *testNet) expectDialError(ctx context.Context, from *Stack, addr string, want error, after time.Duration) {
	w.Helper()
	start := time.Now()
	c, err := from.Dial(ctx, addr)
	if c != nil || !errors.Is(err, want) {
		w.Fatalf("dial: %v, %v; want %v", c, err, want)
	}
	w.took(start, after)
}

// idle checks that a stream's ends hold no data and have no timer set.
func (w *testNet) idle(ends ...net.Conn) {
	w.Helper()
	for _, end := range ends {
		for _, p := range []*pipe{end.(*conn).in, end.(*conn).out} {
			p.mu.Lock()
			if !p.at.IsZero() || len(p.queue) > 0 || len(p.held) > 0 {
				w.Errorf("%s to %s: timer for %v, %d segments queued, %d held", p.from.host.name, p.to.host.name, p.at, len(p.queue), len(p.held))
			}
			p.mu.Unlock()
		}
	}
	w.net.mu.Lock()
	defer w.net.mu.Unlock()
	if len(w.net.stalled) > 0 {
		w.Errorf("%d pipes are stalled", len(w.net.stalled))
	}
}

// isTimeout reports whether err is a net.Error that is a timeout.
func isTimeout(err error) bool {
	var of net.Error
	return errors.As(err, &of) && of.Timeout()
}

const reset = syscall.ECONNRESET

// advance sleeps in virtual time.
func advance(d time.Duration) { <-time.After(d) }

// Running reports whether a process runs on the host.
func (h *Host) Running() bool {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	return h.stack != nil
}

// Link returns the current state of the direction from one host to another.
func (n *Net) Link(from, to *Host) Link {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.linkLocked(from, to).rules
}
