package mux

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/memnet"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/sim/simtime"
	"github.com/meshnode/meshnode/transport/internal/connerr"
	"github.com/meshnode/meshnode/transport/wire"
)

// writerPair returns a writer and the far end of its stream. stop closes the writer and returns the
// error that its flusher reported.
func writerPair(buffer, limit int) (w *writer, far *memnet.Conn, stop func() error) {
	near, far := memnet.Pair(buffer)
	w = new(writer)
	told := make(chan error, 1)
	var goroutines sync.WaitGroup
	w.init(writerConfig{
		nc: near, timeout: time.Hour, limit: limit, reading: new(atomic.Bool), goroutines: &goroutines,
		onError: func(err error) {
			select {
			case told <- err:
			default:
			}
		},
	})
	return w, far, sync.OnceValue(func() error {
		w.close(ErrClosed)
		_ = near.Close()
		goroutines.Wait()
		select {
		case err := <-told:
			return err
		default:
			return nil
		}
	})
}

// loneWriter returns a writer whose failures are ignored.
func loneWriter(nc net.Conn, timeout time.Duration, limit int) *writer {
	w := new(writer)
	w.init(writerConfig{
		nc: nc, timeout: timeout, limit: limit, reading: new(atomic.Bool), goroutines: new(sync.WaitGroup),
		onError: func(error) {},
	})
	return w
}

// put appends one frame as Conn does. It waits for room.
func (w *writer) put(body []byte, alone bool) error {
	w.mu.Lock()
	if err := w.waitRoomLocked(context.Background()); err != nil {
		w.mu.Unlock()
		return err
	}
	from := len(w.buf)
	buf, at := wire.Begin(w.buf)
	w.buf = wire.End(append(buf, body...), at)
	who := byFlusher
	if alone {
		who = bySender
	}
	return w.commitLocked(from, who)
}

// TestWriterKeepsFramesWhole writes frames from many goroutines, some of which write by themselves.
// Frames must arrive whole and in the order of their goroutine, and the count of bytes handed off
// must be exact.
func TestWriterKeepsFramesWhole(t *testing.T) {
	seed := seeded(t).Uint64()
	for _, buffer := range []int{1, 100, 64 << 10} {
		w, far, stop := writerPair(buffer, 5000)
		const authors, frames = 8, 100
		go func() {
			var wg sync.WaitGroup
			for author := range authors {
				wg.Go(func() {
					for n := range frames {
						body := fmt.Appendf(nil, "%d %d ", author, n)
						body = append(body, make([]byte, (seed>>author+uint64(n*n))%400)...)
						if err := w.put(body, n%3 == 0); err != nil {
							t.Error(err)
						}
						w.unanswered.Store(0)
					}
				})
			}
			wg.Wait()
			w.drain()
			w.closeWhenFlushed()
		}()
		var seen [authors]int
		total := uint64(0)
		f := frameReader{r: far, limit: wire.MaxFrame}
		for range authors * frames {
			body, err := f.next()
			if err != nil {
				t.Fatal(err)
			}
			total += uint64(len(body) + wire.Prefix)
			var author, n int
			if _, err := fmt.Sscan(string(body), &author, &n); err != nil || seen[author] != n {
				t.Fatalf("author %d: frame %d came as %.10q: %v", author, seen[author], body, err)
			}
			seen[author]++
		}
		if err := stop(); err != nil && err != connerr.ErrShutdown && err != ErrClosed {
			t.Errorf("flusher: %v", err)
		}
		same(t, "queued", w.queued, total)
		same(t, "handed", w.written, total)
	}
}

// TestCloseWhenFlushed checks that closeWhenFlushed closes the connection, but not before everything
// is written.
func TestCloseWhenFlushed(t *testing.T) {
	w, far, stop := writerPair(10, 1<<20)
	defer func() { _ = stop() }()
	for range 100 {
		if err := w.put(make([]byte, 100), false); err != nil {
			t.Fatal(err)
		}
	}
	w.closeWhenFlushed()
	n, err := io.CopyN(io.Discard, far, 100*104)
	if err != nil || n != 100*104 {
		t.Errorf("%d bytes came, %v", n, err)
	}
	w.drain()
	same(t, "flusher", stop(), connerr.ErrShutdown)
}

// TestWriterCountsPartialWrite breaks the stream after the peer has taken part of a write. handed
// must count exactly the bytes taken, and no goroutine may still wait.
func TestWriterCountsPartialWrite(t *testing.T) {
	for _, taken := range []int{0, 1, 103, 104, 105, 1039} {
		w, far, stop := writerPair(taken, 1<<20)
		w.mu.Lock() // so that everything goes out in one write
		for range 10 {
			buf, at := wire.Begin(w.buf)
			w.buf = wire.End(append(buf, make([]byte, 100)...), at)
		}
		_ = w.commitLocked(0, byFlusher)
		testkit.Eventually(t, waitTimeout, "write that blocks", func() bool { return far.Unread() == taken && w.isBusy() })
		drained := make(chan struct{})
		go func() { w.drain(); close(drained) }()
		_ = far.SetReadDeadline(time.Time{})
		far.ResetIncoming()
		receive(t, "end of drain", drained)
		same(t, "handed", w.close(ErrClosed), uint64(taken))
		if err := w.put([]byte("x"), true); err == nil {
			t.Error("a broken writer takes frames")
		}
		if err := stop(); err == nil {
			t.Error("the flusher does not tell of the break")
		}
	}
}

// TestWaitRoom checks that waiters for room continue as soon as the queue is taken for writing, or
// get the error when the writer closes.
func TestWaitRoom(t *testing.T) {
	w, far, stop := writerPair(10, 500)
	if err := w.put(make([]byte, 600), false); err != nil { // is being written
		t.Fatal(err)
	}
	testkit.Eventually(t, waitTimeout, "write that blocks", w.isBusy)
	if err := w.put(make([]byte, 600), false); err != nil { // fills the queue
		t.Fatal(err)
	}
	third := make(chan error, 1)
	go func() { third <- w.put([]byte("third"), false) }()
	if _, err := io.CopyN(io.Discard, far, 604); err != nil { // the second is taken, not written
		t.Fatal(err)
	}
	same(t, "with room", receive(t, "end of waiting", third), nil)
	if err := w.put(make([]byte, 600), false); err != nil {
		t.Fatal(err)
	}
	fourth := make(chan error, 1)
	go func() { fourth <- w.put([]byte("fourth"), false) }()
	testkit.Eventually(t, waitTimeout, "full queue", func() bool { return w.waiting() >= 500 })
	_ = stop()
	same(t, "after close", receive(t, "end of waiting", fourth), ErrClosed)
}

// deadlines records the write deadlines that are set.
type deadlines struct {
	net.Conn
	set []time.Time
}

func (d *deadlines) SetWriteDeadline(t time.Time) error {
	d.set = append(d.set, t)
	return nil
}

func (d *deadlines) Write(b []byte) (int, error) {
	if ahead := time.Until(d.set[len(d.set)-1]); ahead < time.Second || ahead > 1250*time.Millisecond {
		return 0, fmt.Errorf("the write deadline is %v ahead", ahead)
	}
	return len(b), nil
}

// TestWriteDeadline checks that each write has a deadline at least one timeout ahead, which is not
// set again each time. Time is virtual.
func TestWriteDeadline(t *testing.T) {
	simtime.Test(t, func(t *testing.T) {
		d := &deadlines{}
		w := loneWriter(d, time.Second, 1<<20)
		for range 1000 {
			if err := w.put([]byte("x"), true); err != nil {
				t.Fatal(err)
			}
			w.unanswered.Store(0)
			time.Sleep(10 * time.Millisecond)
		}
		if n := len(d.set); n < 10_000/250-2 || n > 10_000/250+2 {
			t.Errorf("the deadline was set %d times in 10 s", n)
		}
	})
}

// TestSynchronousWrites checks that a caller writes by itself only as much as the socket's buffer
// can certainly take.
func TestSynchronousWrites(t *testing.T) {
	var out bytes.Buffer
	w := loneWriter(&sink{Writer: &out}, time.Hour, 1<<20)
	w.flushing = true // prevents the flusher from running, so that only writes by the caller are seen
	for _, c := range []struct {
		size       int
		unanswered int64
		alone      bool
		written    bool
	}{
		{100, 0, true, true},
		{100, 0, false, false},
		{smallFlush + 1, 0, true, false},
		{100, syncWriteWindow, true, false},
		{100, syncWriteWindow - 1, true, true},
	} {
		out.Reset()
		w.buf = nil
		w.unanswered.Store(c.unanswered)
		if err := w.put(make([]byte, c.size), c.alone); err != nil {
			t.Fatal(err)
		}
		same(t, fmt.Sprintf("%+v", c), out.Len() > 0, c.written)
	}
}

type sink struct {
	net.Conn
	io.Writer
}

func (s *sink) Write(b []byte) (int, error)      { return s.Writer.Write(b) }
func (s *sink) SetWriteDeadline(time.Time) error { return nil }

// TestSynchronousWriteFails checks that a failed write by a caller also closes the connection.
func TestSynchronousWriteFails(t *testing.T) {
	broken := errors.New("broken")
	w := loneWriter(&sink{Writer: &failingWriter{3, broken}}, time.Hour, 1<<20)
	same(t, "its own write", w.put([]byte("0123456789"), true), broken)
	same(t, "handed", w.written, 3)
	same(t, "the next", w.put([]byte("x"), true), broken)
}

type failingWriter struct {
	n   int
	err error
}

func (f *failingWriter) Write([]byte) (int, error) { return f.n, f.err }

// TestWaitRoomRespectsContext checks that a goroutine stops waiting for room when its context is
// done.
func TestWaitRoomRespectsContext(t *testing.T) {
	w, _, stop := writerPair(10, 500)
	defer func() { _ = stop() }()
	if err := w.put(make([]byte, 600), false); err != nil { // is being written
		t.Fatal(err)
	}
	testkit.Eventually(t, waitTimeout, "write that blocks", w.isBusy)
	if err := w.put(make([]byte, 600), false); err != nil { // fills the queue
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		ended <- w.waitRoomLocked(ctx)
	}()
	testkit.Eventually(t, waitTimeout, "somebody who waits", func() bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		return w.waiters > 0
	})
	cancel()
	same(t, "the wait", receive(t, "end of waiting", ended), context.Canceled)
}
