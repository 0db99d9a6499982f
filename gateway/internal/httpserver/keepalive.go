package httpserver

import (
	"net"
	"net/http"
	"sync"
)

// limitKeepAlive closes an HTTP/1 connection after the response if the node is stopping, or if the
// request's framing may have been ambiguous. It also answers "OPTIONS *" itself.
//
// If a request has both Content-Length and Transfer-Encoding, an upstream proxy may disagree about
// where it ends, so the bytes after it may be a smuggled request (RFC 9112, section 6.1). net/http
// hides the conflict by removing Content-Length from chunked requests and Transfer-Encoding from
// HTTP/1.0 requests. Both kinds are therefore always the last on their connection.
func (s *Server) limitKeepAlive(next http.Handler, closer *connCloser) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		nc := ConnOf(r)
		if _, closed := closer.marked.Load(nc); closed {
			panic(http.ErrAbortHandler) // net/http had buffered this request before the close
		}
		http1 := r.ProtoMajor == 1
		ambiguous := http1 && (len(r.TransferEncoding) > 0 || r.ProtoMinor == 0)
		if ambiguous {
			closer.marked.Store(nc, nil)
		}
		if ambiguous || http1 && s.stopping() {
			w.Header().Set("Connection", "close")
		}
		if r.RequestURI == "*" && r.Method == http.MethodOptions {
			w.Header().Set("Content-Length", "0")
			return
		}
		next.ServeHTTP(w, r)
	})
}

// connCloser closes marked connections after their current response. "Connection: close" alone is
// not enough, because a handler can replace or delete the header.
type connCloser struct {
	marked sync.Map // set of net.Conn
}

func (c *connCloser) onState(nc net.Conn, state http.ConnState) {
	switch state {
	case http.StateIdle:
		if _, ok := c.marked.Load(nc); ok {
			_ = nc.Close()
		}
	case http.StateHijacked, http.StateClosed:
		c.marked.Delete(nc)
	}
}
