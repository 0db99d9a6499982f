//go:build unix

package mux

import (
	"net"
	"syscall"
)

// tryWriter returns a function that writes as much of a and then b as it can without blocking, and
// returns the number of bytes written. The function is not safe for concurrent use. tryWriter
// returns nil unless nc is a plain TCP connection.
func tryWriter(nc net.Conn) func(a, b []byte) (int, error) {
	tcp, ok := nc.(*net.TCPConn)
	if !ok {
		return nil
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return nil
	}
	// All writes share one closure, so that none allocates.
	w := &rawWrite{}
	step := w.step
	return func(a, b []byte) (int, error) {
		w.a = a
		w.b = b
		w.n = 0
		w.err = nil
		err := raw.Write(step)
		w.a, w.b = nil, nil
		if err == nil {
			err = w.err
		}
		return w.n, err
	}
}

// rawWrite is the state of one non-blocking write.
type rawWrite struct {
	a, b []byte
	n    int
	err  error
}

// step writes until it is done or would block. It always returns true, because the runtime would
// otherwise wait until fd is writable.
func (w *rawWrite) step(fd uintptr) bool {
	for w.n < len(w.a)+len(w.b) {
		a := w.a[min(w.n, len(w.a)):]
		b := w.b[max(0, w.n-len(w.a)):]
		n, err := writeBoth(int(fd), a, b)
		w.n += max(n, 0)
		switch err {
		case nil, syscall.EINTR:
		case syscall.EAGAIN:
			return true
		default:
			w.err = err
			return true
		}
	}
	return true
}
