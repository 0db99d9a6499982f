package testnode

import (
	"io"
	"net"
)

// outside does real I/O for goroutines in virtual time. One that blocked in a system call itself would count as
// computing, and so stop the clock.
//
// Invariant: its channels and goroutines are created in real time.
type outside struct {
	jobs chan func()
	// finished has the channels that tell callers of do to continue. Only clock.hold may close them, from virtual time.
	finished chan chan struct{}
}

// newOutside must be called in real time.
func newOutside() *outside {
	o := &outside{jobs: make(chan func()), finished: make(chan chan struct{})}
	go func() {
		for job := range o.jobs {
			go job()
		}
	}()
	return o
}

// do calls f in real time, and waits for it.
func (o *outside) do(f func()) {
	done := make(chan struct{})
	o.jobs <- func() {
		f()
		o.finished <- done
	}
	<-done
}

// transfer makes a function of either shape an io.Reader and an io.Writer.
type transfer func([]byte) (int, error)

func (f transfer) Read(b []byte) (int, error)  { return f(b) }
func (f transfer) Write(b []byte) (int, error) { return f(b) }

func (o *outside) wrap(f transfer) transfer {
	return func(b []byte) (n int, err error) {
		o.do(func() { n, err = f(b) })
		return n, err
	}
}

func (o *outside) reader(r io.Reader) io.Reader { return o.wrap(r.Read) }
func (o *outside) writer(w io.Writer) io.Writer { return o.wrap(w.Write) }

// listener returns a listener with the connections of a real one. Their deadlines are in virtual time.
func (o *outside) listener(system net.Listener) net.Listener {
	l := newPipeListener(system.Addr())
	go func() {
		for {
			var socket net.Conn
			var err error
			if o.do(func() { socket, err = system.Accept() }); err != nil {
				return
			}
			o.connect(socket, l.dial(socket.RemoteAddr()))
		}
	}()
	return l
}

// connect copies between a real socket and a pipe, until either closes.
func (o *outside) connect(socket, pipe net.Conn) {
	go func() {
		_, _ = io.Copy(pipe, o.reader(socket))
		_ = pipe.Close()
	}()
	go func() {
		_, _ = io.Copy(o.writer(socket), pipe)
		o.do(func() { _ = socket.Close() })
	}()
}

// pipeListener accepts connections in memory, for as long as the process lives.
type pipeListener struct {
	addr  net.Addr
	conns chan net.Conn
}

func newPipeListener(addr net.Addr) *pipeListener {
	return &pipeListener{addr: addr, conns: make(chan net.Conn)}
}

func (l *pipeListener) Accept() (net.Conn, error) { return <-l.conns, nil }
func (l *pipeListener) Addr() net.Addr            { return l.addr }
func (l *pipeListener) Close() error              { return nil }

// dial returns the client's end of a new connection.
func (l *pipeListener) dial(from net.Addr) net.Conn {
	client, server := net.Pipe()
	l.conns <- addressedConn{Conn: server, local: l.addr, remote: from}
	return client
}

// addressedConn has the addresses of a real socket, from which the gateway tells a local client.
type addressedConn struct {
	net.Conn
	local  net.Addr
	remote net.Addr
}

func (c addressedConn) LocalAddr() net.Addr  { return c.local }
func (c addressedConn) RemoteAddr() net.Addr { return c.remote }
