//go:build (amd64 || arm64) && !race && !msan && !asan

package rawconn

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
)

// alwaysRaw returns a Guard whose raw period never ends.
func alwaysRaw() *Guard {
	g := new(Guard)
	g.ticksLeft.Store(1)
	return g
}

type halfCloser interface {
	net.Conn
	CloseWrite() error
	SetLinger(int) error
}

// pair returns the ends of a TCP connection. The near one is wrapped, unless guard is nil.
func pair(t testing.TB, guard *Guard) (near, far halfCloser) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	dialed, dialErr := net.Dial("tcp", l.Addr().String())
	accepted, err := l.Accept()
	if err := errors.Join(dialErr, err); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = dialed.Close(), accepted.Close() })
	return Wrap(dialed, guard).(halfCloser), accepted.(halfCloser)
}

func readByte(c net.Conn) error {
	_, err := c.Read(make([]byte, 1))
	return err
}

func writeUntilError(c net.Conn) (err error) {
	for err == nil {
		_, err = c.Write(make([]byte, maxRawWrite))
	}
	return err
}

func reset(c halfCloser) { _, _ = c.SetLinger(0), c.Close() }

func soon() time.Time { return time.Now().Add(20 * time.Millisecond) }

var endings = map[string]func(near, far halfCloser) error{
	"read after a FIN":      func(near, far halfCloser) error { _ = far.CloseWrite(); return readByte(near) },
	"read after a reset":    func(near, far halfCloser) error { reset(far); return readByte(near) },
	"read after Close":      func(near, _ halfCloser) error { _ = near.Close(); return readByte(near) },
	"read until a deadline": func(near, _ halfCloser) error { _ = near.SetDeadline(soon()); return readByte(near) },
	"read of data after a deadline": func(near, far halfCloser) error {
		_, _ = far.Write([]byte{1})
		_ = near.SetDeadline(time.Unix(1, 0))
		return readByte(near)
	},
	"read until Close": func(near, _ halfCloser) error {
		time.AfterFunc(time.Until(soon()), func() { _ = near.Close() })
		return readByte(near)
	},
	"read after CloseWrite": func(near, far halfCloser) error {
		_ = near.CloseWrite()
		_, _ = far.Write([]byte{1})
		return readByte(near)
	},
	"empty read":  func(near, _ halfCloser) error { _, err := near.Read(nil); return err },
	"empty write": func(near, _ halfCloser) error { _, err := near.Write(nil); return err },
	"write after a reset": func(near, far halfCloser) error {
		reset(far)
		_ = readByte(near)
		return writeUntilError(near)
	},
	"write after Close":      func(near, _ halfCloser) error { _ = near.Close(); return writeUntilError(near) },
	"write after CloseWrite": func(near, _ halfCloser) error { _ = near.CloseWrite(); return writeUntilError(near) },
	"write until a deadline": func(near, _ halfCloser) error { _ = near.SetDeadline(soon()); return writeUntilError(near) },
	"write until Close": func(near, _ halfCloser) error {
		time.AfterFunc(time.Until(soon()), func() { _ = near.Close() })
		return writeUntilError(near)
	},
}

// describe lists the type and text of each error in the chain, without the addresses of c.
func describe(err error, c net.Conn) string {
	text := fmt.Sprint("timeout: ", os.IsTimeout(err))
	for ; err != nil; err = errors.Unwrap(err) {
		text += fmt.Sprintf("; %T: %v", err, err)
	}
	return strings.ReplaceAll(text, fmt.Sprint(c.LocalAddr(), "->", c.RemoteAddr()), "near->far")
}

func TestErrorsAreThoseOfTCPConn(t *testing.T) {
	for name, end := range endings {
		outcome := func(guard *Guard) string {
			near, far := pair(t, guard)
			return describe(end(near, far), near)
		}
		want := outcome(nil)
		for _, guard := range []*Guard{alwaysRaw(), new(Guard)} {
			if got := outcome(guard); got != want {
				t.Errorf("%s:\n got %s\nwant %s", name, got, want)
			}
		}
	}
}

func TestConcurrentWritesArriveWhole(t *testing.T) {
	const writers, rounds = 4, 50
	near, far := pair(t, alwaysRaw())
	sizeOf := func(writer byte) int { return []int{1, maxRawWrite, maxRawWrite + 1, maxRawRead + 1}[writer] }
	var writing sync.WaitGroup
	defer writing.Wait()
	defer near.Close()
	for w := range byte(writers) {
		writing.Go(func() {
			for range rounds {
				if n, err := near.Write(bytes.Repeat([]byte{w}, sizeOf(w))); n != sizeOf(w) {
					t.Errorf("wrote %d of %d bytes: %v", n, sizeOf(w), err)
				}
			}
		})
	}
	reader := Wrap(far, alwaysRaw())
	_ = reader.SetDeadline(time.Now().Add(testkit.Timeout))
	for range writers * rounds {
		first := make([]byte, 1)
		if _, err := reader.Read(first); err != nil {
			t.Fatal(err)
		}
		rest := make([]byte, sizeOf(first[0])-1)
		if _, err := io.ReadFull(reader, rest); err != nil || bytes.Count(rest, first) != len(rest) {
			t.Fatalf("a write of writer %d is not whole: %v", first[0], err)
		}
	}
}

func TestTryWriterStopsAtAFullBuffer(t *testing.T) {
	near, far := pair(t, alwaysRaw())
	try := TryWriter(near)
	written := 0
	for n := 1; n > 0; written += n {
		var err error
		if n, err = try(make([]byte, maxRawWrite), nil); err != nil {
			t.Fatal(err)
		}
	}
	_ = near.CloseWrite()
	if n, err := io.Copy(io.Discard, far); err != nil || int(n) != written {
		t.Errorf("read %d of %d bytes: %v", n, written, err)
	}
}

// File.Fd makes a socket block. A raw call that blocked would stop the whole process at the next garbage collection.
func TestRawCallsDoNotBlockOnABlockingSocket(t *testing.T) {
	near, _ := pair(t, alwaysRaw())
	file, err := near.(*conn).File()
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	if err := syscall.SetNonblock(int(file.Fd()), false); err != nil {
		t.Fatal(err)
	}
	for _, operation := range []func(net.Conn) error{readByte, writeUntilError} {
		_ = near.SetDeadline(soon())
		if err := operation(near); !os.IsTimeout(err) {
			t.Errorf("got %v, want a timeout", err)
		}
	}
}

func TestOnlySmallCallsMayBeRaw(t *testing.T) {
	guard := alwaysRaw()
	near, far := pair(t, guard)
	_, _ = far.Write([]byte{1})
	_, _ = near.Read(make([]byte, maxRawRead+1))
	_, _ = near.Write(make([]byte, maxRawWrite+1))
	if n := guard.syscalls.Load(); n != 0 {
		t.Errorf("%d large calls were raw", n)
	}
	one := make([]byte, 1)
	allocations := testing.AllocsPerRun(5, func() {
		_, _ = far.Write(one)
		_, _ = near.Read(one)
		_, _ = near.Write(one)
	})
	if n := guard.syscalls.Load(); n < 10 || allocations != 0 {
		t.Errorf("%d small calls were raw, with %v allocations per round", n, allocations)
	}
}
