package sidecar

import (
	"net/http"
	"net/http/httptrace"
	"sync/atomic"

	"github.com/meshnode/meshnode/cmd/meshnode/internal/socket"
)

// checkedTransport checks an idle HTTP/1 connection before it sends a request on it. net/http
// notices a closed connection only when a goroutine has read its EOF, which takes a while on a busy
// machine. Until then a POST would fail with an unknown outcome, although no app has seen it.
//
// Invariant: no byte is written to a connection that the app had closed before the request began.
type checkedTransport struct{ *http.Transport }

// RoundTrip implements http.RoundTripper for requests that have GetBody or no body. Each further
// attempt has closed an idle connection, so the size of the pool bounds their number.
func (t checkedTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	for body := r.Body; ; {
		var stale atomic.Bool
		check := func(got httptrace.GotConnInfo) {
			if stale.Store(got.Reused && socket.Look(got.Conn) != socket.Quiet); stale.Load() {
				_ = got.Conn.Close()
			}
		}
		to := r.WithContext(httptrace.WithClientTrace(r.Context(), &httptrace.ClientTrace{GotConn: check}))
		to.Body = body
		resp, err := t.Transport.RoundTrip(to)
		if !stale.Load() {
			return resp, err
		}
		if err == nil { // an unsolicited response, such as 408
			_ = resp.Body.Close()
		}
		if r.GetBody != nil {
			if body, err = r.GetBody(); err != nil {
				return nil, err
			}
		}
	}
}
