//go:build (amd64 || arm64) && !race && !msan && !asan

package rawconn

import (
	"io"
	"net"
	"os"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// Wrap returns a connection that behaves like nc, but makes raw system calls while guard allows them. It returns nc itself
// unless that is a *net.TCPConn.
func Wrap(nc net.Conn, guard *Guard) net.Conn {
	tcp, ok := nc.(*net.TCPConn)
	if !ok || guard == nil {
		return nc
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return nc
	}
	c := &conn{TCPConn: tcp, raw: raw, guard: guard}
	c.reading.step = c.readOnce
	c.writing.init(raw, guard, waitForRoom)
	return c
}

// conn is a TCP connection with cheaper Read and Write methods. The runtime's poller still does all the waiting.
//
// Invariant: the results and errors of its methods are those of net.TCPConn.
type conn struct {
	*net.TCPConn
	raw   syscall.RawConn
	guard *Guard

	readMu  sync.Mutex
	reading readState

	writeMu sync.Mutex
	writing writer
}

// readState holds the arguments and results of one Read, so that no Read allocates a closure.
type readState struct {
	step      func(fd uintptr) (done bool)
	buf       []byte
	hasWaited bool // for data, so the process may have been idle
	n         int
	err       error
}

func (c *conn) socket() (*net.TCPConn, *Guard) { return c.TCPConn, c.guard }

func (c *conn) Read(b []byte) (int, error) {
	if len(b) == 0 {
		return c.TCPConn.Read(b)
	}
	c.readMu.Lock()
	defer c.readMu.Unlock()
	r := &c.reading
	r.buf = b
	r.hasWaited = false
	err := c.raw.Read(r.step)
	r.buf = nil
	switch {
	case err != nil:
		return 0, c.opError("read", err)
	case r.err != nil:
		return 0, c.opError("read", r.err)
	case r.n == 0:
		return 0, io.EOF
	}
	return r.n, nil
}

// readOnce returns false if there is no data yet. The poller then waits, and calls it again.
func (c *conn) readOnce(fd uintptr) (done bool) {
	r := &c.reading
	guard := c.guard
	if r.hasWaited && guard.mustWakeMonitor() {
		guard = nil // That forces an ordinary system call.
	}
	r.hasWaited = true
	for {
		if r.n, r.err = read(guard, fd, r.buf); r.err != syscall.EINTR {
			return r.err != syscall.EAGAIN
		}
	}
}

func (c *conn) Write(b []byte) (int, error) {
	if len(b) == 0 {
		return c.TCPConn.Write(b)
	}
	c.writeMu.Lock()
	defer c.writeMu.Unlock()
	n, err := c.writing.write(b, nil)
	if err != nil {
		return n, c.opError("write", err)
	}
	return n, nil
}

// opError converts the error of a system call or of the poller to the one that net.TCPConn returns.
func (c *conn) opError(op string, err error) error {
	if polled, ok := err.(*net.OpError); ok {
		err = polled.Err
	} else {
		err = os.NewSyscallError(op, err)
	}
	return &net.OpError{Op: op, Net: "tcp", Source: c.LocalAddr(), Addr: c.RemoteAddr(), Err: err}
}

// maxRawRead bounds a raw read, in bytes, because the garbage collector waits for a raw call. It exceeds the largest frame.
const maxRawRead = 256 << 10

func read(guard *Guard, fd uintptr, b []byte) (int, error) {
	if len(b) <= maxRawRead && guard.allowsRaw() {
		return rawTransfer(unix.SYS_RECVFROM, fd, b)
	}
	return syscall.Read(int(fd), b)
}
