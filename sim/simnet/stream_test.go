package simnet

import (
	"bytes"
	"errors"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"
)

func TestStreamDelivers(t *testing.T) {
	runTestNet(t, slowLink, func(w *testNet) {
		start := time.Now()
		near, far := w.connect(w.a, w.b)
		w.took(start, 2*oneWay)
		w.send(near, "hello")
		w.expectRead(far, "hel", oneWay)
		w.expectRead(far, "lo", 0)
		w.send(far, "well")
		w.expectRead(near, "well", oneWay)
		if near.LocalAddr().String() != far.RemoteAddr().String() || near.RemoteAddr().String() != far.LocalAddr().String() {
			w.Errorf("addresses: %v-%v, %v-%v", near.LocalAddr(), near.RemoteAddr(), far.LocalAddr(), far.RemoteAddr())
		}
		if n, err := far.Read(nil); n != 0 || err != nil {
			w.Errorf("an empty read: %d, %v", n, err)
		}
		if n, err := near.Write(nil); n != 0 || err != nil {
			w.Errorf("an empty write: %d, %v", n, err)
		}
	})
}

// After one end closes, the other end reads everything that was written, and then the end of the
// stream.
func TestEOFAfterData(t *testing.T) {
	runTestNet(t, slowLink, func(w *testNet) {
		near, far := w.connect(w.a, w.b)
		w.send(near, "bye")
		if err := near.Close(); err != nil {
			w.Error(err)
		}
		w.expectRead(far, "bye", oneWay)
		w.expectReadError(far, io.EOF, 0)
		w.expectReadError(far, io.EOF, 0)
		w.expectWriteError(far, reset) // no process is left to read it
		if err := far.Close(); err != nil {
			w.Error(err)
		}
		advance(time.Second)
		w.idle(near, far)
	})
}

func TestClosed(t *testing.T) {
	runTestNet(t, slowLink, func(w *testNet) {
		near, _ := w.connect(w.a, w.b)
		if err := near.Close(); err != nil {
			w.Error(err)
		}
		w.expectReadError(near, net.ErrClosed, 0)
		w.expectWriteError(near, net.ErrClosed)
		_, empty := near.Write(nil)
		half := near.(interface{ CloseWrite() error }).CloseWrite()
		for what, err := range map[string]error{
			"empty write": empty, "half close": half, "second close": near.Close(),
			"deadline": near.SetDeadline(time.Now()),
		} {
			if !errors.Is(err, net.ErrClosed) {
				w.Errorf("%s: %v", what, err)
			}
		}
	})
}

// A close with unread data becomes a reset. The other end loses what it has not read.
func TestCloseWithUnreadResets(t *testing.T) {
	runTestNet(t, slowLink, func(w *testNet) {
		near, far := w.connect(w.a, w.b)
		w.send(near, "unread")
		w.send(far, "lost")
		advance(2 * oneWay)
		_ = far.Close()
		advance(oneWay)
		w.expectReadError(near, reset, 0)
		w.expectWriteError(near, reset)
	})
}

// Data that was in flight when the reader closed is answered with a reset on arrival.
func TestCloseBeforeArrivalResets(t *testing.T) {
	runTestNet(t, slowLink, func(w *testNet) {
		near, far := w.connect(w.a, w.b)
		w.send(near, "late")
		advance(oneWay / 2)
		_ = far.Close()
		w.expectReadError(near, io.EOF, oneWay)
		advance(oneWay)
		w.expectReadError(near, reset, 0)
	})
}

func TestHalfClose(t *testing.T) {
	runTestNet(t, slowLink, func(w *testNet) {
		near, far := w.connect(w.a, w.b)
		w.send(near, "question")
		if err := near.(*conn).CloseWrite(); err != nil {
			w.Error(err)
		}
		w.expectRead(far, "question", oneWay)
		w.expectReadError(far, io.EOF, 0)
		w.send(far, "answer")
		w.expectRead(near, "answer", oneWay)
		w.expectWriteError(near, net.ErrClosed)
		_ = far.Close()
		w.expectReadError(near, io.EOF, oneWay)
	})
}

// An end-of-stream segment that meets a closed socket causes no reset.
func TestBothClose(t *testing.T) {
	runTestNet(t, slowLink, func(w *testNet) {
		near, far := w.connect(w.a, w.b)
		w.send(far, "last words")
		_ = far.Close()
		advance(2 * oneWay)
		_ = near.(*conn).CloseWrite()
		advance(10 * oneWay)
		w.expectRead(near, "last words", 0)
		w.expectReadError(near, io.EOF, 0)
		_ = near.Close()
		w.idle(near, far)
	})
}

// If the reader does not read, the writer blocks once pipeCapacity bytes are in flight.
func TestFullPipe(t *testing.T) {
	runTestNet(t, slowLink, func(w *testNet) {
		near, far := w.connect(w.a, w.b)
		_ = near.SetWriteDeadline(time.Now().Add(time.Minute))
		n, err := near.Write(make([]byte, pipeCapacity+1000))
		if n != pipeCapacity || !isTimeout(err) {
			w.Fatalf("wrote %d, %v; want %d and a timeout", n, err, pipeCapacity)
		}
		_ = near.SetWriteDeadline(time.Time{})
		var wg sync.WaitGroup
		wg.Go(func() { w.send(near, strings.Repeat("y", 2*pipeCapacity)) })
		advance(time.Second)
		got := make([]byte, 3*pipeCapacity)
		if _, err := io.ReadFull(far, got); err != nil || bytes.Count(got, []byte("y")) != 2*pipeCapacity {
			w.Errorf("%v; %d of %d", err, bytes.Count(got, []byte("y")), 2*pipeCapacity)
		}
		wg.Wait()
	})
}

// The bytes of one Write stay together, even with concurrent writers.
func TestWritesDoNotMix(t *testing.T) {
	runTestNet(t, slowLink, func(w *testNet) {
		near, far := w.connect(w.a, w.b)
		const size = pipeCapacity + 12345
		var wg sync.WaitGroup
		for _, letter := range "abc" {
			wg.Go(func() { w.send(near, strings.Repeat(string(letter), size)) })
		}
		got := make([]byte, 3*size)
		if _, err := io.ReadFull(far, got); err != nil {
			w.Fatal(err)
		}
		wg.Wait()
		for i := range 3 {
			if part := got[i*size : (i+1)*size]; bytes.Count(part, part[:1]) != size {
				w.Errorf("write %d is mixed with another", i)
			}
		}
	})
}

func TestDeadlines(t *testing.T) {
	runTestNet(t, slowLink, func(w *testNet) {
		near, far := w.connect(w.a, w.b)
		w.expectNoData(near, 3*time.Second)
		_ = near.SetDeadline(time.Now().Add(-1))
		_, rerr := near.Read(make([]byte, 1))
		_, werr := near.Write([]byte("x"))
		if !isTimeout(rerr) || !isTimeout(werr) {
			w.Errorf("past deadlines: %v, %v", rerr, werr)
		}
		_ = near.SetDeadline(time.Time{})
		w.send(near, "on")
		w.expectRead(far, "on", oneWay)
		// A deadline that is moved during a wait takes effect at once, whether earlier or later.
		for _, end := range []time.Duration{time.Second, 3 * time.Second} {
			_ = far.SetReadDeadline(time.Now().Add(2 * time.Second))
			time.AfterFunc(100*time.Millisecond, func() {
				_ = far.SetReadDeadline(time.Now().Add(end - 100*time.Millisecond))
			})
			start := time.Now()
			if _, err := far.Read(make([]byte, 1)); !isTimeout(err) {
				w.Error(err)
			}
			w.took(start, end)
		}
		w.idle(near, far)
	})
}

// Close wakes blocked readers and writers.
func TestCloseWakes(t *testing.T) {
	runTestNet(t, slowLink, func(w *testNet) {
		near, far := w.connect(w.a, w.b)
		var wg sync.WaitGroup
		for range 5 {
			wg.Go(func() { w.expectReadError(near, net.ErrClosed, time.Second) })
			wg.Go(func() {
				if _, err := near.Write(make([]byte, 2*pipeCapacity)); !errors.Is(err, net.ErrClosed) {
					w.Errorf("write: %v", err)
				}
			})
		}
		closed := make(chan error, 5)
		advance(time.Second)
		for range cap(closed) {
			wg.Go(func() { closed <- near.Close() })
		}
		wg.Wait()
		first := 0
		for range cap(closed) {
			if err := <-closed; err == nil {
				first++
			}
		}
		if first != 1 {
			w.Errorf("%d closes closed", first)
		}
		_ = far.Close()
		advance(time.Second)
		w.idle(near, far)
	})
}
