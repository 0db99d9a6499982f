//go:build unix

package rawconn

import (
	"net"
	"syscall"
)

// TryWriter returns a function that writes as much of a and then b as it can without blocking, and
// returns the number of bytes written. The function is not safe for concurrent use. TryWriter
// returns nil unless nc is a plain TCP connection, or one from Wrap.
func TryWriter(nc net.Conn) func(a, b []byte) (int, error) {
	var guard *Guard
	if wrapped, ok := nc.(interface{ socket() (*net.TCPConn, *Guard) }); ok {
		nc, guard = wrapped.socket()
	}
	tcp, ok := nc.(*net.TCPConn)
	if !ok {
		return nil
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return nil
	}
	w := new(writer)
	w.init(raw, guard, stopIfFull)
	return w.write
}

// fullPolicy says what a write does when the socket's buffer is full.
type fullPolicy uint8

const (
	stopIfFull fullPolicy = iota
	waitForRoom
)

// writer makes one write at a time. It holds that write's arguments and results, so that no write allocates a closure.
type writer struct {
	raw    syscall.RawConn
	guard  *Guard // may be nil
	ifFull fullPolicy
	step   func(fd uintptr) (done bool)

	a, b []byte
	n    int
	err  error
}

func (w *writer) init(raw syscall.RawConn, guard *Guard, ifFull fullPolicy) {
	*w = writer{raw: raw, guard: guard, ifFull: ifFull, step: w.writeUntilFull}
}

// write writes a and then b. Its error is a syscall.Errno, or else the poller's *net.OpError.
func (w *writer) write(a, b []byte) (int, error) {
	w.a = a
	w.b = b
	w.n = 0
	w.err = nil
	err := w.raw.Write(w.step)
	w.a, w.b = nil, nil
	if err == nil {
		err = w.err
	}
	return w.n, err
}

// writeUntilFull returns false to make the poller wait for room, and call it again.
func (w *writer) writeUntilFull(fd uintptr) (done bool) {
	for w.n < len(w.a)+len(w.b) {
		a := w.a[min(w.n, len(w.a)):]
		b := w.b[max(0, w.n-len(w.a)):]
		if len(a) == 0 {
			a, b = b, nil
		}
		n, err := writeBoth(w.guard, fd, a, b)
		w.n += max(n, 0)
		switch err {
		case nil, syscall.EINTR:
		case syscall.EAGAIN:
			return w.ifFull != waitForRoom
		default:
			w.err = err
			return true
		}
	}
	return true
}
