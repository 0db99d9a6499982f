package sidecar

import (
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"sync/atomic"

	"github.com/meshnode/meshnode/cmd/meshnode/internal/socket"
)

// checkedTransport looks at an idle connection before it sends a request over it. net/http learns
// that a connection is closed only when a goroutine has read its end, which takes a while on a busy
// machine. Until then a POST would fail with an unknown outcome, though no program has seen it.
//
// Invariant: no byte is written to a connection that the program had closed before the request
// began.
type checkedTransport struct{ *http.Transport }

// RoundTrip implements http.RoundTripper. Each further attempt follows the end of an idle
// connection, so the pool bounds their number.
func (t checkedTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	for body := r.Body; ; {
		try := &attempt{body: body}
		to := r.WithContext(httptrace.WithClientTrace(r.Context(), &httptrace.ClientTrace{GotConn: try.check}))
		to.Body = body
		if r.GetBody == nil && body != nil && body != http.NoBody {
			to.Body = try // it can be read only once
		}
		resp, err := t.Transport.RoundTrip(to)
		if !try.stale.Load() {
			return resp, err
		}
		if err == nil { // what the program said before the request, such as 408
			_ = resp.Body.Close()
		}
		if r.GetBody != nil {
			if body, err = r.GetBody(); err != nil {
				return nil, err
			}
		}
	}
}

// attempt is one try to send a request. As a body, it keeps the real one for the next try if its
// connection is stale.
type attempt struct {
	body  io.ReadCloser
	stale atomic.Bool
}

// check closes a connection that has ended while it was idle, or on which the program has said
// something that nobody asked for.
func (a *attempt) check(got httptrace.GotConnInfo) {
	stale := got.Reused && socket.Look(got.Conn) != socket.Quiet
	a.stale.Store(stale)
	if stale {
		_ = got.Conn.Close()
	}
}

// Read implements io.Reader.
func (a *attempt) Read(p []byte) (int, error) {
	if a.stale.Load() {
		return 0, net.ErrClosed
	}
	return a.body.Read(p)
}

// Close implements io.Closer.
func (a *attempt) Close() error {
	if a.stale.Load() {
		return nil
	}
	return a.body.Close()
}
