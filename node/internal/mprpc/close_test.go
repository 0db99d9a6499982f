package mprpc

import (
	"context"
	"io"
	"net"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim/simtime"
)

// overTCP returns a client on a real TCP connection, which can be half-closed and reset.
func (l *harness) overTCP() *client {
	l.t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		l.t.Fatal(err)
	}
	defer ln.Close()
	near, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		l.t.Fatal(err)
	}
	far, err := ln.Accept()
	if err != nil {
		l.t.Fatal(err)
	}
	return l.serve(near, far)
}

// When a client disconnects, its requests are cancelled, but not its notifications.
func TestClientDisconnects(t *testing.T) {
	t.Parallel()
	l := newHarness(t, Limits{})
	ended := make(chan error, 1)
	l.do["wait"] = func(ctx context.Context, _ *rpc.Call) ([]byte, error) {
		<-ctx.Done()
		ended <- ctx.Err()
		return nil, ctx.Err()
	}
	noted, release := make(chan error, 1), make(chan struct{})
	l.do["note"] = func(ctx context.Context, _ *rpc.Call) ([]byte, error) {
		<-release
		noted <- ctx.Err()
		return nil, nil
	}
	c := l.overTCP()
	c.send([]any{0, 1, "wait", []any{}}, []any{2, "note", []any{}})
	testkit.Eventually(t, testTimeout, "both are under way", func() bool { return len(l.invoked()) == 2 })
	_ = c.Close()
	if err := await(t, "the request's end", ended); err != context.Canceled {
		t.Errorf("the request ends with %v", err)
	}
	close(release)
	if err := await(t, "the notification's end", noted); err != nil {
		t.Errorf("the notification's context: %v", err)
	}
	await(t, "ServeConn", c.done)
}

// A client that only half-closes its connection gets the responses that are ready.
func TestHalfClose(t *testing.T) {
	t.Parallel()
	l := newHarness(t, Limits{})
	c := l.overTCP()
	c.ask(1, "x", "y").wantResult(t, "before", "y")
	if err := c.Conn.(*net.TCPConn).CloseWrite(); err != nil {
		t.Fatal(err)
	}
	c.wantEnd("half-closed")
}

// Drain answers the accepted requests even if the client continues to send.
func TestDrain(t *testing.T) {
	t.Parallel()
	l := newHarness(t, Limits{})
	release := l.block("block")
	c, idle := l.overTCP(), l.overTCP()
	idle.ask(1, "x", "y").wantResult(t, "idle", "y")
	const n = 100
	for i := range n {
		c.send([]any{0, i, "block", []any{}})
	}
	testkit.Eventually(t, testTimeout, "all are under way", func() bool { return len(l.invoked()) == n+1 })
	drained := make(chan struct{})
	go func() {
		defer close(drained)
		l.Drain(t.Context())
	}()
	if _, err := idle.next(); err != io.EOF {
		t.Errorf("the idle client sees %v", err)
	}
	for i := range n {
		c.send([]any{0, n + i, "late", []any{}})
	}
	release()
	for range n {
		a := c.answer()
		a.wantResult(t, "accepted before", true)
		if a.ID >= n {
			t.Errorf("request %d, sent while draining, is answered", a.ID)
		}
	}
	if _, err := c.next(); err != io.EOF {
		t.Errorf("then the client sees %v", err)
	}
	_, _ = c.Close(), idle.Close()
	await(t, "Drain", drained)
	l.connect().wantEnd("a client that comes later")
	if l.count(connsRefused) != 1 {
		t.Errorf("counters %v", l.Stats())
	}
}

// A client whose certificate has expired gets the answers to its earlier requests, and nothing
// more.
func TestExpiredClient(t *testing.T) {
	simtime.Test(t, func(t *testing.T) {
		l := newHarness(t, Limits{})
		l.until = time.Now().Add(time.Hour)
		release := l.block("block")
		c, idle := l.connect(), l.connect()
		time.Sleep(time.Hour - time.Second)
		idle.ask(1, "x", "y").wantResult(t, "before", "y")
		c.send([]any{0, 1, "block", []any{}})
		time.Sleep(2 * time.Second)
		idle.wantEnd("idle")
		release()
		c.answer().wantResult(t, "under way", true)
		c.wantEnd("then")
		if n := len(l.invoked()); n != 2 {
			t.Errorf("%d calls were made", n)
		}
	})
}

// A drain that times out leaves the rest to Close, which aborts it at once.
func TestDrainTimeout(t *testing.T) {
	t.Parallel()
	l := newHarness(t, Limits{})
	l.block("block")
	c := l.connect()
	c.send([]any{0, 1, "block", []any{}})
	testkit.Eventually(t, testTimeout, "it is under way", func() bool { return len(l.invoked()) == 1 })
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	l.Drain(ctx)
	l.Close()
	c.wantEnd("cut")
	l.Close()
}

func TestCloseCancelsNotifications(t *testing.T) {
	t.Parallel()
	l := newHarness(t, Limits{})
	l.block("block")
	c := l.connect()
	c.send([]any{2, "block", []any{}})
	testkit.Eventually(t, testTimeout, "it is under way", func() bool { return len(l.invoked()) == 1 })
	l.Close()
	c.wantEnd("closed")
}
