package proxy

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/cmd/meshnode/internal/socket"
)

const (
	// maxReply is the longest body of a plain response, in bytes. Longer ones are sent in parts.
	maxReply = 1 << 20
	// chunkPatience is how long the rest of a chunked response may take for it to be plain.
	chunkPatience = 20 * time.Millisecond
	// maxResponseHead is the longest head of a response, in bytes.
	maxResponseHead = 1 << 20
	// appIdle is how long a connection to the program is kept without requests. Many servers close
	// idle ones after 2 to 5 s.
	appIdle = time.Second
	// busy is how long a connection may have been idle to be used without a look at it.
	busy = 100 * time.Microsecond
	// firstBuffer is the size in which buffers for messages begin, in bytes.
	firstBuffer = 4 << 10
)

// appConns are the idle connections to the program beside this node, for plain requests.
type appConns struct {
	dial func(ctx context.Context) (net.Conn, error)

	mu   sync.Mutex
	idle []*appConn // the latest used last
}

// appConn is a connection to the program.
//
// Invariant: buf[:n] was read and not used yet. Between requests it is empty.
type appConn struct {
	net.Conn
	buf  []byte
	n    int
	used time.Time
	head message
}

// take returns a connection without requests. If a failure would matter, it makes sure that the
// program has not closed the connection just now.
func (a *appConns) take(ctx context.Context, matters bool) (*appConn, error) {
	a.mu.Lock()
	var old []*appConn
	if n := len(a.idle); n > 0 {
		last := a.idle[n-1]
		idle := time.Since(last.used)
		if idle < appIdle && (!matters && idle < busy || socket.Look(last.Conn) == socket.Quiet) {
			a.idle = a.idle[:n-1]
			a.mu.Unlock()
			return last, nil
		}
		old, a.idle = a.idle, nil // the others are idle for even longer
	}
	a.mu.Unlock()
	for _, c := range old {
		_ = c.Close()
	}
	nc, err := a.dial(ctx)
	if err != nil {
		return nil, err
	}
	return &appConn{Conn: nc, buf: make([]byte, firstBuffer)}, nil
}

func (a *appConns) giveBack(c *appConn) {
	c.used = time.Now()
	a.mu.Lock()
	defer a.mu.Unlock()
	a.idle = append(a.idle, c)
}

// reap closes the connections that have been idle for longer than atMost.
func (a *appConns) reap(atMost time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	old := 0 // the latest used are last
	for old < len(a.idle) && time.Since(a.idle[old].used) >= atMost {
		_ = a.idle[old].Close()
		old++
	}
	a.idle = slices.Delete(a.idle, 0, old)
}

// exchange sends a plain request to the program. It appends the response to dst, as a client may
// get it, with by as the node that has answered. If the response is not plain, or long, exchange
// returns it in the other form, whose body the caller must close.
func (a *appConns) exchange(ctx context.Context, request, dst []byte, by string) (plain []byte, other *http.Response, err error) {
	method, _, _ := bytes.Cut(request[:min(len(request), 8)], []byte(" "))
	c, err := a.take(ctx, string(method) != http.MethodGet)
	if err != nil {
		return nil, nil, err
	}
	done := context.AfterFunc(ctx, func() { _ = c.SetDeadline(past) })
	keep := false
	defer func() {
		if stopped := done(); other != nil {
			return
		} else if keep && stopped {
			a.giveBack(c)
		} else {
			_ = c.Close()
		}
	}()
	if _, err := c.Write(request); err != nil {
		return nil, nil, fmt.Errorf("the program broke off: %w", err)
	}
	bodyless := string(method) == http.MethodHead
	switch plain, keep, err = c.plainReply(ctx, dst, by, bodyless); {
	case err == nil:
		return plain, nil, nil
	case err != errNotPlain:
		return nil, nil, fmt.Errorf("the program broke off: %w", err)
	}
	head := &io.LimitedReader{R: io.MultiReader(bytes.NewReader(c.buf[:c.n]), c.Conn), N: maxResponseHead}
	in := bufio.NewReader(head)
	for other == nil || other.StatusCode < 200 { // some come before the answer, such as 103
		if other, err = http.ReadResponse(in, &http.Request{Method: string(method)}); err != nil {
			return nil, nil, fmt.Errorf("the program broke off: %w", err)
		}
	}
	head.N = math.MaxInt64
	if other.Body == http.NoBody {
		_ = c.Close()
	} else {
		other.Body = &lastBody{other.Body, c}
	}
	return nil, other, nil
}

// errNotPlain means that a response is for net/http to read. All of it is in the buffer of its
// connection, or has yet to come.
var errNotPlain = errors.New("the response is not plain")

// plainReply reads a response and appends it to dst. keep reports whether the connection can have
// another request.
func (c *appConn) plainReply(ctx context.Context, dst []byte, by string, bodyless bool) (plain []byte, keep bool, err error) {
	m := &c.head
	for {
		switch m.parse(c.buf[:c.n], false) {
		case isOther:
			return nil, false, errNotPlain
		case needsMore:
			if err := c.fill(c.n + 1); err != nil {
				return nil, false, err
			}
			continue
		}
		break
	}
	code := string(m.start[9:12])
	bodyless = bodyless || code == "204" || code == "304"
	size := m.size
	var body []byte
	switch {
	case bodyless && !m.chunks:
	case bodyless:
		return nil, false, errNotPlain
	case m.chunks:
		all, ok := c.allChunks(ctx, m.size)
		if !ok {
			return nil, false, errNotPlain // perhaps it never ends
		}
		m.parse(c.buf[:c.n], false) // the buffer may have moved
		body, size = all, c.n
		m.length = int64(len(all))
	case m.length < 0 || m.length > maxReply:
		return nil, false, errNotPlain
	default:
		size += int(m.length)
		if c.n < size {
			if err := c.fill(size); err != nil {
				return nil, false, err
			}
			m.parse(c.buf[:c.n], false) // the buffer may have moved
		}
		body = c.buf[m.size:size]
	}
	dst = append(append(dst, m.start...), "\r\n"...)
	for _, f := range m.fields {
		dst = appendField(dst, f.name, f.value)
	}
	dst = appendField(dst, []byte("Mesh-Node"), []byte(by))
	if m.length >= 0 {
		dst = fmt.Appendf(dst, "Content-Length: %d\r\n", m.length)
	}
	dst = append(append(dst, "\r\n"...), body...)
	keep = !m.last && c.n == size
	c.n = 0
	if len(c.buf) > keepBuffer {
		c.buf = make([]byte, firstBuffer)
	}
	return dst, keep, nil
}

// keepBuffer is the largest buffer that is kept between messages, in bytes.
const keepBuffer = 64 << 10

// allChunks waits a moment for the end of a chunked body, and returns the body if it has come.
func (c *appConn) allChunks(ctx context.Context, from int) (body []byte, whole bool) {
	if body, whole = c.chunked(from); whole {
		return body, true
	}
	_ = c.SetReadDeadline(time.Now().Add(chunkPatience))
	defer func() {
		_ = c.SetReadDeadline(time.Time{})
		if ctx.Err() != nil { // the deadline that its end has set is gone
			_ = c.SetDeadline(past)
		}
	}()
	for !whole && c.n < maxReply && c.fill(c.n+1) == nil {
		body, whole = c.chunked(from)
	}
	return body, whole
}

// chunked returns the body behind the head if all of it has arrived. It needs no more memory.
func (c *appConn) chunked(from int) (body []byte, whole bool) {
	rest := c.buf[from:c.n]
	if !bytes.HasSuffix(rest, []byte("0\r\n\r\n")) {
		return nil, false
	}
	for {
		line, data, found := bytes.Cut(rest, []byte("\r\n"))
		size, ok := hex(line)
		switch {
		case !found || !ok || size+2 > len(data):
			return nil, false
		case size == 0:
			return body, len(data) == 2 && string(data) == "\r\n"
		case string(data[size:size+2]) != "\r\n":
			return nil, false
		}
		body, rest = append(body, data[:size]...), data[size+2:]
	}
}

// hex returns the number in a line that begins a chunk, without extensions.
func hex(line []byte) (n int, ok bool) {
	if len(line) == 0 || len(line) > 6 {
		return 0, false
	}
	for _, c := range line {
		switch {
		case c >= '0' && c <= '9':
			n = 16*n + int(c-'0')
		case c|0x20 >= 'a' && c|0x20 <= 'f':
			n = 16*n + int(c|0x20-'a') + 10
		default:
			return 0, false
		}
	}
	return n, true
}

// fill reads until the buffer has least bytes.
func (c *appConn) fill(least int) (err error) {
	c.buf, c.n, err = fill(c.Conn, c.buf, c.n, least)
	return err
}

// fill reads until buf has least bytes, of which it has n. It returns the buffer, perhaps a larger
// one, and how many bytes it has.
func fill(r io.Reader, buf []byte, n, least int) ([]byte, int, error) {
	if least > len(buf) {
		buf = append(make([]byte, 0, max(least, 2*len(buf))), buf[:n]...)
		buf = buf[:cap(buf)]
	}
	for n < least {
		m, err := r.Read(buf[n:])
		n += m
		if err != nil && n < least {
			return buf, n, err
		}
	}
	return buf, n, nil
}

// appendField appends a field of a head.
func appendField(dst, name, value []byte) []byte {
	dst = append(append(dst, name...), ": "...)
	return append(append(dst, value...), "\r\n"...)
}

// lastBody is the body of the last response on its connection.
type lastBody struct {
	io.ReadCloser
	conn io.Closer
}

// Close implements io.Closer.
func (b *lastBody) Close() error {
	_ = b.conn.Close() // first, because a body that never ends would be read to its end
	_ = b.ReadCloser.Close()
	return nil
}
