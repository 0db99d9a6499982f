package proxy

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/textproto"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/cmd/meshnode/internal/sidecar"
	"github.com/meshnode/meshnode/rpc"
)

const (
	// idleClient is how long a client may leave its connection idle.
	idleClient = 2 * time.Minute
	// slowClient is how long a client may take to send a plain request, or to read a response.
	slowClient = 20 * time.Second
	// longest bounds a plain request that goes over the mesh. Others have no bound.
	longest = 24 * time.Hour
)

// lane serves the plain requests of one client's connection. At the first request that is not
// plain, or that no program has answered, it hands the connection to net/http with that request.
//
// Invariant: buf[:n] was read and not answered yet.
type lane struct {
	p    *Proxy
	conn net.Conn
	ip   string
	buf  []byte
	n    int
	head message
	out  []byte // the request as the program gets it
	in   []byte // the response

	readBy, writeBy time.Time // deadlines that are set
	began           int64     // when the request under way began, in Unix nanoseconds

	// For others than its goroutine:
	first  net.Conn        // the same as conn, which is nil once the connection has ended
	ctx    context.Context // of its requests
	cancel context.CancelFunc
	quit   atomic.Bool  // it ends after the response under way
	since  atomic.Int64 // when the request under way began, in Unix nanoseconds; negative: when it became idle
	looked atomic.Bool  // somebody looks whether the client is still there
}

// run serves the connection until it ends or is handed over.
func (l *lane) run() {
	defer l.cancel()
	for {
		l.since.Store(-time.Now().UnixNano())
		v := l.next()
		l.began = time.Now().UnixNano()
		l.since.Store(l.began)
		switch v {
		case needsMore: // there is no more
			_ = l.conn.Close()
			return
		case isOther:
			l.handOver()
			return
		case isUpgrade:
			if !l.upgrade() {
				l.handOver()
			}
			return
		}
		size := l.head.size + int(max(l.head.length, 0))
		last, ok := l.head.last, l.serve(l.buf[:size])
		switch {
		case !ok:
			l.handOver()
			return
		case last || l.conn == nil || l.quit.Load():
			if l.conn != nil {
				_ = l.conn.Close()
			}
			return
		}
		l.n = copy(l.buf, l.buf[size:l.n])
		if len(l.buf) > keepBuffer && l.n < firstBuffer {
			l.buf = append(make([]byte, 0, firstBuffer), l.buf[:l.n]...)[:firstBuffer]
		}
		if cap(l.in) > keepBuffer {
			l.in = nil
		}
		if cap(l.out) > keepBuffer {
			l.out = nil
		}
	}
}

// next reads until a request is complete. It returns needsMore if the client has gone.
func (l *lane) next() verdict {
	for {
		least := l.n + 1
		if l.n > 0 {
			v := l.head.parse(l.buf[:l.n], true)
			switch {
			case v == isOther || v == isPlain && l.head.length > maxKept:
				return isOther
			case v == isUpgrade:
				return v
			case v == isPlain && l.n >= l.head.size+int(max(l.head.length, 0)):
				return isPlain
			case v == isPlain:
				least = l.head.size + int(l.head.length)
			}
		}
		l.allow(l.n == 0)
		var err error
		if l.buf, l.n, err = fill(l.conn, l.buf, l.n, least); err != nil {
			return needsMore
		}
	}
}

// allow sets the deadline by which more must have arrived. It is not set for each request anew,
// because that takes time.
func (l *lane) allow(idle bool) {
	now := time.Now()
	switch left := l.readBy.Sub(now); {
	case !idle && left > slowClient:
		l.readBy = now.Add(slowClient)
	case idle && left < idleClient/2:
		l.readBy = now.Add(idleClient)
	default:
		return
	}
	_ = l.conn.SetReadDeadline(l.readBy)
	if l.quit.Load() { // its deadline is gone
		_ = l.conn.SetReadDeadline(past)
	}
}

// past is a deadline that has passed.
var past = time.Unix(1, 0)

// handOver passes the connection to net/http, with everything that was not answered.
func (l *lane) handOver() {
	_ = l.conn.SetDeadline(time.Time{})
	l.p.others.give(&replayed{Conn: l.conn, rest: l.buf[:l.n]})
}

// within returns the context of the request under way, within its trace.
func (l *lane) within() context.Context {
	if l.p.cfg.Trace == nil {
		return l.ctx
	}
	return l.p.cfg.Trace(l.ctx, string(l.head.value("traceparent")))
}

// serve answers a plain request. It returns false if no program has, and another attempt is
// allowed.
func (l *lane) serve(request []byte) bool {
	key, ok := l.key()
	if !ok {
		return false
	}
	l.out = l.appendRequest(l.out[:0], key, request[l.head.size:])
	method, _, _ := strings.Cut(string(request[:8]), " ")
	table, self := l.p.table(), l.p.cfg.Node.Name()
	_, owner := table.Lookup(key)
	by := self
	var reply []byte
	var other *http.Response
	var err error
	if key == "" && table.Has(self) || owner == self {
		reply, other, err = l.p.apps.exchange(l.ctx, l.out, l.in[:0], self)
	} else {
		reply, other, by, err = l.p.askPlain(l.within(), method, key, l.out, &l.in)
	}
	switch {
	case err != nil && l.ctx.Err() != nil:
		l.leave(key)
		return true
	case err != nil && (l.p.mayRepeat(method) || notExecuted(err)):
		return false
	case err != nil:
		status, outcome := failure(err)
		reply = problem(status, err.Error(), outcome)
		l.p.stats.own.Add(status)
	case other != nil:
		if isLong(other) {
			l.p.follow(key, other, owner, by)
		}
		l.stream(other, key, by)
		return true
	}
	l.in = reply
	l.note(key, by, statusOf(reply), int64(len(reply)))
	if now := time.Now(); l.writeBy.Sub(now) < slowClient {
		l.writeBy = now.Add(2 * slowClient)
		_ = l.conn.SetWriteDeadline(l.writeBy)
	}
	if _, err := l.conn.Write(reply); err != nil {
		_ = l.conn.Close()
		l.conn = nil
	}
	return true
}

// leave ends the connection of a client that did not wait for its response.
func (l *lane) leave(key string) {
	l.note(key, "", statusClientGone, 0)
	_ = l.conn.Close()
	l.conn = nil
}

// statusOf returns the status of a plain response.
func statusOf(reply []byte) int {
	n, _ := decimal(reply[len("HTTP/1.1 "):len("HTTP/1.1 200")])
	return int(n)
}

// note counts a response and writes it to the access log.
func (l *lane) note(key, by string, status int, size int64) {
	l.p.stats.all.Add(status)
	if l.p.cfg.Access != nil {
		method, target := l.head.request()
		l.p.log(entry{l.ip, method, target, key, by, status, size, time.Unix(0, l.began)})
	}
}

// key returns the key of the request in head, or "" if it has none. It returns false if net/http
// has to look for it.
func (l *lane) key() (string, bool) {
	if key, ok := l.headerKey(); ok {
		return key, true
	}
	_, target := l.head.request()
	u, err := url.ParseRequestURI(target)
	if err != nil || !isClean(u.RawQuery) {
		return "", false
	}
	r := &http.Request{URL: u, Host: string(l.head.host), RemoteAddr: l.ip, Header: http.Header{}}
	for _, f := range l.head.fields {
		for _, name := range l.p.wanted {
			if isFold(f.name, name) {
				canonical := textproto.CanonicalMIMEHeaderKey(name)
				r.Header[canonical] = append(r.Header[canonical], string(f.value))
			}
		}
	}
	key := l.p.keyOf(r)
	return key, len(key) <= rpc.MaxKey
}

// headerKey is key for routes that want a header and nothing else. It returns false for others, and
// if the query needs a look.
func (l *lane) headerKey() (key string, ok bool) {
	if bytes.ContainsAny(l.head.start, ";%") {
		return "", false
	}
	for i := range l.p.cfg.Routes {
		route := &l.p.cfg.Routes[i]
		if !route.whole {
			return "", false
		}
		at := slices.IndexFunc(l.head.fields, func(f field) bool { return isFold(f.name, route.header) })
		if at >= 0 && len(l.head.fields[at].value) > 0 {
			value := l.head.fields[at].value
			return string(value), len(value) <= rpc.MaxKey
		}
	}
	return "", true
}

// isClean reports whether all programs read a query alike. net/http removes what they may not.
func isClean(query string) bool {
	if !strings.ContainsAny(query, ";%") {
		return true
	}
	_, err := url.ParseQuery(query)
	return err == nil
}

// appendRequest appends the request as the program gets it.
func (l *lane) appendRequest(dst []byte, key string, body []byte) []byte {
	m := &l.head
	dst = append(append(dst, m.start...), "\r\n"...)
	dst = appendField(dst, []byte("Host"), m.host)
	for _, f := range m.fields {
		dst = appendField(dst, f.name, f.value)
	}
	dst = append(append(append(dst, "X-Forwarded-For: "...), l.ip...), "\r\nX-Forwarded-Proto: http\r\n"...)
	dst = appendField(dst, []byte("X-Forwarded-Host"), m.host)
	if key != "" {
		dst = appendField(dst, []byte("Mesh-Key"), []byte(sidecar.Escaped(key)))
	}
	if m.length >= 0 {
		dst = fmt.Appendf(dst, "Content-Length: %d\r\n", m.length)
	}
	return append(append(dst, "\r\n"...), body...)
}

// slowly writes to a client, which may take slowClient to read each piece.
type slowly struct {
	net.Conn
	written int64
}

// Write implements io.Writer.
func (s *slowly) Write(b []byte) (written int, err error) {
	defer func() { s.written += int64(written) }()
	for len(b) > 0 && err == nil {
		n := 0
		_ = s.SetWriteDeadline(time.Now().Add(slowClient))
		n, err = s.Conn.Write(b[:min(len(b), maxKept)])
		b, written = b[n:], written+n
	}
	return written, err
}

// lingering is how long a connection stays open for reading after its last response. Otherwise what
// the client has sent meanwhile could cause a reset before it has read the response.
const lingering = time.Second

// closeWrite tells the other side that nothing follows. What it sends can still be read.
func closeWrite(to any) error {
	if half, ok := to.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return errors.ErrUnsupported
}

// stream sends a response whose end is not known, or that is long, and ends the connection.
func (l *lane) stream(resp *http.Response, key, by string) {
	conn := l.conn
	l.conn = nil
	l.since.Store(0)
	_ = conn.SetReadDeadline(time.Time{})
	if l.quit.Load() { // its deadline is gone
		_ = conn.SetReadDeadline(past)
	}
	forClients(resp, by)
	resp.Close = true
	if resp.ContentLength < 0 {
		resp.TransferEncoding = []string{"chunked"}
	}
	gone := make(chan struct{})
	go func() { // requests that follow are lost, as the client is told that the connection ends
		defer close(gone)
		_, _ = io.Copy(io.Discard, conn)
		_ = resp.Body.Close()
	}()
	to := &slowly{Conn: conn}
	err := resp.Write(to)
	l.note(key, by, resp.StatusCode, to.written)
	if err == nil {
		if closeWrite(conn) == nil {
			_ = conn.SetReadDeadline(time.Now().Add(lingering))
			<-gone
		}
	}
	_ = conn.Close()
	<-gone
}

// problem returns a response with a problem.
func problem(status int, detail, outcome string) []byte {
	body := problemText(status, detail)
	again := ""
	if status == http.StatusServiceUnavailable {
		again = "Retry-After: 1\r\n"
	}
	return fmt.Appendf(nil, "HTTP/1.1 %d %s\r\nContent-Type: application/problem+json\r\nMesh-Outcome: %s\r\n%sContent-Length: %d\r\n\r\n%s",
		status, http.StatusText(status), outcome, again, len(body), body)
}
