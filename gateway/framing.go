package gateway

import (
	"bytes"
	"context"
	"errors"
	"net"
	"net/http"
	"strconv"
	"sync/atomic"
)

// A request with both Content-Length and Transfer-Encoding has two ends. If two programs disagree
// which one counts, a client can hide a request from the first in the body of another. net/http
// takes the second and removes the first before a handler can see it. So the gateway follows the
// requests on a connection itself. Under TLS it cannot, and what net/http does has to be enough.

// framed is a connection that knows which request on it has two ends.
//
// Invariant: handlers get the requests in the order in which they were read, so the number of one
// is the same for both. Behind the request at which the connection was lost, none is served.
type framed struct {
	net.Conn
	frames   frames
	doubtful atomic.Int64 // the number of the first request with two ends; 0: none
	lost     atomic.Int64 // the number of the request at which it could not be followed any more; 0: none
	coded    atomic.Bool  // some request had a Transfer-Encoding
	handled  int64        // requests that a handler got
}

// Read implements net.Conn.
func (f *framed) Read(b []byte) (int, error) {
	n, err := f.Conn.Read(b)
	if f.frames.next != atUnknown {
		if f.frames.read(b[:n]) {
			f.doubtful.Store(f.frames.requests)
		}
		if f.frames.next == atUnknown {
			f.lost.Store(f.frames.requests)
		}
		if f.frames.chunked {
			f.coded.Store(true)
		}
	}
	return n, err
}

// CloseWrite lets net/http end a connection without a reset, so that the client reads the response.
func (f *framed) CloseWrite() error {
	if half, ok := f.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return errors.ErrUnsupported
}

// framedListener makes framed connections.
type framedListener struct{ net.Listener }

// Accept implements net.Listener.
func (l framedListener) Accept() (net.Conn, error) {
	nc, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &framed{Conn: nc}, nil
}

type framedKey struct{}

// withConn makes a connection known to its requests.
func withConn(ctx context.Context, nc net.Conn) context.Context {
	return context.WithValue(ctx, framedKey{}, nc)
}

// oneEnd refuses requests that have two ends, and hands the others to next.
func (g *Gateway) oneEnd(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if f, ok := r.Context().Value(framedKey{}).(*framed); ok && r.ProtoMajor == 1 {
			f.handled++
			if from := f.lost.Load(); from != 0 && f.handled >= from || r.ProtoMinor == 0 && f.coded.Load() || g.stopping() {
				w.Header().Set("Connection", "close")
			}
			if reason := f.rejection(); reason != "" {
				g.stats.byStatus.Add(http.StatusBadRequest)
				writeProblem(w, badRequest(reason))
				return
			}
		}
		if r.RequestURI == "*" && r.Method == http.MethodOptions { // asks whether the server is there
			w.Header().Set("Content-Length", "0")
			return
		}
		next.ServeHTTP(w, r)
	})
}

// rejection returns why the request being handled must not be served, or "".
func (f *framed) rejection() string {
	if first := f.doubtful.Load(); first != 0 && f.handled >= first {
		return "the request has both Content-Length and Transfer-Encoding, so its end is in doubt"
	}
	if from := f.lost.Load(); from != 0 && f.handled > from {
		return "the previous request on this connection was malformed"
	}
	return ""
}

// part is what comes next on a connection.
type part uint8

const (
	atRequest part = iota
	inHead
	inBody
	atChunk
	inChunk
	inTrailers
	atUnknown // another protocol, or what net/http refuses
)

// frames follows the requests on a connection.
type frames struct {
	next     part
	requests int64
	line     [64]byte // how the current line begins
	n        int      // bytes of it
	left     int64    // of the content or the chunk
	length   int64    // of the current request; 0: none given; negative: it cannot be read
	sized    bool     // it has a Content-Length
	chunked  bool     // it has a Transfer-Encoding
}

// read follows the next bytes. It returns true if a request among them has two ends. What follows
// on the connection is unknown then.
func (f *frames) read(b []byte) (doubtful bool) {
	for len(b) > 0 && f.next != atUnknown {
		if f.next == inBody || f.next == inChunk {
			n := min(f.left, int64(len(b)))
			if b, f.left = b[n:], f.left-n; f.left == 0 && f.next == inChunk {
				f.next = atChunk
			} else if f.left == 0 {
				f.next = atRequest
			}
			continue
		}
		line, rest, ended := bytes.Cut(b, []byte("\n"))
		f.n += copy(f.line[f.n:], line)
		if !ended {
			return false
		}
		b = rest
		text, crlf := bytes.CutSuffix(f.line[:f.n], []byte("\r"))
		if !crlf && f.n < len(f.line) && f.next != atRequest { // parsers disagree about a bare LF
			f.next = atUnknown
			return false
		}
		f.n = 0
		if f.take(text) {
			return true
		}
	}
	return false
}

// take follows a line. It returns true at the end of a head with two ends.
func (f *frames) take(line []byte) (doubtful bool) {
	switch f.next {
	case atRequest:
		if len(line) == 0 { // some clients send one behind a body
			return false
		}
		f.requests++
		f.next, f.length, f.sized, f.chunked = inHead, 0, false, false
		if string(line) == "PRI * HTTP/2.0" {
			f.next = atUnknown
		}
	case inHead:
		if len(line) == 0 {
			return f.body()
		}
		f.field(line)
	case atChunk:
		text, _, _ := bytes.Cut(line, []byte(";"))
		size, err := strconv.ParseInt(string(bytes.TrimSpace(text)), 16, 62)
		switch {
		case err != nil || size < 0:
			f.next = atUnknown
		case size == 0:
			f.next = inTrailers
		default:
			f.next, f.left = inChunk, size+2
		}
	case inTrailers:
		if len(line) == 0 {
			f.next = atRequest
		}
	}
	return false
}

// field notes a field that says where the request ends.
func (f *frames) field(line []byte) {
	name, value, _ := bytes.Cut(line, []byte(":"))
	switch {
	case bytes.EqualFold(name, []byte("transfer-encoding")):
		f.chunked = true
	case bytes.EqualFold(name, []byte("content-length")):
		n, err := strconv.ParseInt(string(bytes.TrimSpace(value)), 10, 64)
		if f.sized, f.length = true, n; err != nil {
			f.length = -1
		}
	}
}

// body decides what comes behind a head.
func (f *frames) body() (doubtful bool) {
	switch {
	case f.sized && f.chunked:
		f.next = atUnknown
		return true
	case f.chunked:
		f.next = atChunk
	case f.length < 0:
		f.next = atUnknown
	case f.length > 0:
		f.next, f.left = inBody, f.length
	default:
		f.next = atRequest
	}
	return false
}
