package testgateway

import (
	"io"
	"net"
	"net/http"
	"net/http/httptest"
)

// LocalRequest is httptest.NewRequest for a client on the gateway's machine.
func LocalRequest(method, target string, body io.Reader) *http.Request {
	r := httptest.NewRequest(method, target, body)
	r.RemoteAddr = "127.0.0.1:1234"
	return r
}

// OnLoopback returns a listener whose connections have loopback addresses, which the simulated network lacks.
func OnLoopback(l net.Listener) net.Listener { return loopbackListener{l} }

type loopbackListener struct{ net.Listener }

func (l loopbackListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if _, isReal := conn.(*net.TCPConn); isReal || err != nil {
		return conn, err
	}
	return loopbackConn{conn}, nil
}

type loopbackConn struct{ net.Conn }

func (c loopbackConn) LocalAddr() net.Addr  { return withLoopbackIP(c.Conn.LocalAddr()) }
func (c loopbackConn) RemoteAddr() net.Addr { return withLoopbackIP(c.Conn.RemoteAddr()) }

// CloseWrite lets net/http flush a response before it closes a connection with an unread request.
func (c loopbackConn) CloseWrite() error {
	return c.Conn.(interface{ CloseWrite() error }).CloseWrite()
}

func withLoopbackIP(addr net.Addr) net.Addr {
	return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: addr.(*net.TCPAddr).Port}
}
