package gateway

import (
	"cmp"
	"container/list"
	"context"
	"crypto/tls"
	"io"
	"log"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/node/extension"
)

const (
	maxHeader   = 80 << 10 // enough for a key and all metadata
	idleTimeout = 2 * time.Minute
	// shutdownTimeout is how long in-flight requests may run during shutdown; see Serve.
	shutdownTimeout = 5 * time.Second
	// shutdownDelay is how long open connections may start a request after the listener closes.
	shutdownDelay = 100 * time.Millisecond
)

// Serve serves handler on l until ctx is done, enforcing the gateway's limits. A nil handler means
// the gateway itself. It speaks HTTP/1.1 and HTTP/2, in plaintext if tlsConfig is nil. Serve closes
// l.
//
// When ctx is done, Serve stops accepting, closes idle connections, WebSockets and GET event
// streams, asks the clients of /v1/connect to move, and waits for them and
// the other requests. It aborts them after 5 s or, if the node is stopping,
// 5 s after the node has stopped. Then it returns nil; the gateway cannot serve such streams again.
// To drain the gateway with its node, cancel ctx in a node.Node.OnDrain callback, and wait there
// for Serve to return.
func (g *Gateway) Serve(ctx context.Context, l net.Listener, handler http.Handler, tlsConfig *tls.Config) error {
	if handler == nil {
		handler = g
	}
	conns := &connLimiter{limit: g.cfg.Limits.MaxConns, stats: g.stats, idle: make(map[net.Conn]*list.Element)}
	budget := extension.Of(g.node).Budget
	budget.Add(conns)
	closer := new(connCloser)
	protocols := new(http.Protocols)
	protocols.SetHTTP1(true)
	protocols.SetHTTP2(true)
	protocols.SetUnencryptedHTTP2(true)
	s := &http.Server{
		Handler: g.limitKeepAlive(conns.idleDuringUpload(handler), closer), TLSConfig: tlsConfig.Clone(), Protocols: protocols, MaxHeaderBytes: maxHeader,
		ReadHeaderTimeout: g.cfg.Limits.ClientTimeout, IdleTimeout: idleTimeout,
		DisableGeneralOptionsHandler: true, // it would bypass limitKeepAlive
		ErrorLog:                     log.New(debugLog{g.cfg.Logger}, "", 0),
		BaseContext: func(net.Listener) context.Context {
			return context.WithValue(context.Background(), limiterKey{}, conns)
		},
		ConnContext: func(ctx context.Context, nc net.Conn) context.Context { return context.WithValue(ctx, connKey{}, nc) },
		ConnState: func(nc net.Conn, state http.ConnState) {
			closer.onState(nc, state)
			conns.evict(conns.update(nc, state))
			if state == http.StateNew {
				budget.Enforce()
			}
		},
	}
	served := make(chan error, 1)
	go func() {
		if tlsConfig != nil {
			served <- s.ServeTLS(l, "", "")
		} else {
			served <- s.Serve(l)
		}
	}()
	select {
	case err := <-served:
		return err
	case <-ctx.Done():
	}
	_ = l.Close()
	<-served
	g.shutdown(s)
	return nil
}

// limitKeepAlive closes an HTTP/1 connection after the response if the node is stopping, or if the
// request's framing may have been ambiguous. It also answers "OPTIONS *" itself.
//
// If a request has both Content-Length and Transfer-Encoding, an upstream proxy may disagree about
// where it ends, so the bytes after it may be a smuggled request (RFC 9112, section 6.1). net/http
// hides the conflict by removing Content-Length from chunked requests and Transfer-Encoding from
// HTTP/1.0 requests. Both kinds are therefore always the last on their connection.
func (g *Gateway) limitKeepAlive(next http.Handler, closer *connCloser) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		nc := r.Context().Value(connKey{})
		if _, closed := closer.marked.Load(nc); closed {
			panic(http.ErrAbortHandler) // net/http had buffered this request before the close
		}
		ambiguous := r.ProtoMajor == 1 && (len(r.TransferEncoding) > 0 || r.ProtoMinor == 0)
		if ambiguous {
			closer.marked.Store(nc, nil)
		}
		if ambiguous || r.ProtoMajor == 1 && g.stopping() {
			w.Header().Set("Connection", "close")
		}
		if r.RequestURI == "*" && r.Method == http.MethodOptions {
			w.Header().Set("Content-Length", "0")
			return
		}
		next.ServeHTTP(w, r)
	})
}

type (
	connKey    struct{}
	limiterKey struct{}
)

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

// shutdown drains and closes a server that no longer accepts, with the timeouts of Serve.
func (g *Gateway) shutdown(s *http.Server) {
	g.cancel()
	grace, cancel := context.WithCancel(context.Background())
	defer cancel()
	go func() {
		defer cancel()
		if g.stopping() {
			select {
			case <-g.node.Done():
			case <-grace.Done():
			}
		}
		pause.For(grace, shutdownTimeout)
	}()
	var moving sync.WaitGroup
	defer moving.Wait()
	moving.Go(func() { g.connected.move(grace) })
	pause.For(grace, shutdownDelay) // Shutdown drops requests whose handler has not started
	if s.Shutdown(grace) != nil {
		_ = s.Close()
	}
}

func (g *Gateway) stopping() bool {
	select {
	case <-g.node.Stopping():
		return true
	default:
		return false
	}
}

// debugLog redirects the error log of net/http, which reports misbehaving clients, to debug level.
type debugLog struct{ zerolog.Logger }

func (d debugLog) Write(line []byte) (int, error) {
	d.Debug().Str("problem", string(line)).Msg("http client")
	return len(line), nil
}

// connLimiter limits the open connections of a server. At the limit it evicts the longest-idle
// connection, or closes the new one if none is idle. Hijacked connections do not count.
//
// Invariant: lru holds every connection without a complete request, longest idle first, and idle
// maps each of them to its element in lru.
type connLimiter struct {
	limit int
	stats *stats

	mu   sync.Mutex
	open int
	lru  list.List
	idle map[net.Conn]*list.Element
}

// idleDuringUpload counts an HTTP/1 connection as idle until its request's body has arrived. Otherwise
// clients that stall their bodies could take all connections.
func (c *connLimiter) idleDuringUpload(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ProtoMajor == 1 && r.ContentLength != 0 {
			body := &uploadBody{r.Body, c, r.Context().Value(connKey{}).(net.Conn)}
			c.update(body.conn, http.StateIdle)
			r = new(*r) // net/http inspects the type of the original's body
			r.Body = body
		}
		next.ServeHTTP(w, r)
	})
}

// keepEvictable counts the hijacked connection of r as idle until release is called. So sockets without a hello
// are limited, and a new connection displaces the oldest.
func keepEvictable(r *http.Request) (release func()) {
	c, ok := r.Context().Value(limiterKey{}).(*connLimiter)
	if !ok { // another server, with its own limits
		return func() {}
	}
	nc := r.Context().Value(connKey{}).(net.Conn)
	c.mu.Lock()
	c.open++
	c.idle[nc] = c.lru.PushBack(nc)
	excess := c.open > c.limit // another connection has taken its place since the hijack
	c.mu.Unlock()
	if excess {
		c.EvictIdle()
	}
	return func() { c.update(nc, http.StateClosed) }
}

// uploadBody marks its connection as active at the end of the body.
type uploadBody struct {
	io.ReadCloser
	limiter *connLimiter
	conn    net.Conn
}

func (b *uploadBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err == io.EOF {
		b.limiter.update(b.conn, http.StateActive)
	}
	return n, err
}

func (c *connLimiter) Len() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.open
}

func (c *connLimiter) EvictIdle() bool {
	c.mu.Lock()
	idlest := c.takeIdlestLocked()
	c.mu.Unlock()
	c.evict(idlest)
	return idlest != nil
}

// takeIdlestLocked removes the longest-idle connection from lru. It returns nil if there is none.
func (c *connLimiter) takeIdlestLocked() net.Conn {
	if c.lru.Len() == 0 {
		return nil
	}
	nc := c.lru.Remove(c.lru.Front()).(net.Conn)
	delete(c.idle, nc)
	return nc
}

func (c *connLimiter) evict(nc net.Conn) {
	if nc != nil {
		c.stats.displaced.Add(1)
		_ = nc.Close()
	}
}

// update records a connection's new state. If the limit is exceeded, it returns the connection to
// close.
func (c *connLimiter) update(nc net.Conn, state http.ConnState) (displaced net.Conn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if at, ok := c.idle[nc]; ok {
		c.lru.Remove(at)
		delete(c.idle, nc)
	}
	switch state {
	case http.StateNew:
		c.stats.conns.Add(1)
		if c.open++; c.open > c.limit {
			displaced = cmp.Or(c.takeIdlestLocked(), nc)
		}
		if displaced != nc {
			c.idle[nc] = c.lru.PushBack(nc)
		}
	case http.StateIdle:
		c.idle[nc] = c.lru.PushBack(nc)
	case http.StateHijacked, http.StateClosed:
		c.open--
	}
	return displaced
}
