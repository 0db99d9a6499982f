package gateway

import (
	"container/list"
	"context"
	"crypto/tls"
	"log"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/pause"
)

const (
	maxHeader   = 80 << 10 // enough for a key and all metadata
	idleTimeout = 2 * time.Minute
	// graceful is how long in-flight requests may take after the context of Serve is done.
	graceful = 5 * time.Second
	// lastRequest is how long open connections may start a request after the listener has closed.
	lastRequest = 100 * time.Millisecond
)

// Serve serves handler at l until ctx ends, within the limits of the gateway. handler is the
// gateway itself if it is nil. Clients speak HTTP/1.1 or HTTP/2. If security is nil, they do so
// without TLS. Serve closes l.
//
// When ctx is done, Serve stops accepting, closes idle connections, WebSockets and event streams
// that answer a GET, and waits for the other requests. It aborts them after 5 s or, if the node is
// stopping, 5 s after the node has stopped. Then it returns nil. To drain the gateway with its
// node, cancel ctx in a function given to node.Node.OnDrain, and wait there for Serve to return.
func (g *Gateway) Serve(ctx context.Context, l net.Listener, handler http.Handler, security *tls.Config) error {
	if handler == nil {
		handler = g
	}
	conns := &connections{most: g.cfg.Limits.MaxConns, stats: &g.stats, idle: make(map[net.Conn]*list.Element)}
	protocols := new(http.Protocols)
	protocols.SetHTTP1(true)
	protocols.SetHTTP2(true)
	protocols.SetUnencryptedHTTP2(true)
	s := &http.Server{
		Handler: g.oneEnd(handler), TLSConfig: security, Protocols: protocols, MaxHeaderBytes: maxHeader,
		ReadHeaderTimeout: g.cfg.Limits.Patience, IdleTimeout: idleTimeout,
		DisableGeneralOptionsHandler: true, // it would take requests that are counted
		ConnContext:                  withConn, ConnState: conns.changed, ErrorLog: log.New(debugLog{g.cfg.Logger}, "", 0),
	}
	ended := make(chan error, 1)
	go func() {
		if security != nil {
			ended <- s.ServeTLS(l, "", "")
		} else {
			ended <- s.Serve(framedListener{l})
		}
	}()
	select {
	case err := <-ended:
		return err
	case <-ctx.Done():
	}
	_ = l.Close()
	<-ended
	g.shutdown(s)
	return nil
}

// shutdown waits for the in-flight requests of a server that no longer accepts, and closes it.
func (g *Gateway) shutdown(s *http.Server) {
	g.end()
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
		pause.For(grace, graceful)
	}()
	pause.For(grace, lastRequest) // Shutdown drops a request that it has not begun to serve
	if s.Shutdown(grace) != nil {
		_ = s.Close()
	}
}

// stopping reports whether the node has begun to stop.
func (g *Gateway) stopping() bool {
	select {
	case <-g.node.Stopping():
		return true
	default:
		return false
	}
}

// debugLog writes the complaints of net/http about clients to the log, for those who look for them.
type debugLog struct{ zerolog.Logger }

func (d debugLog) Write(line []byte) (int, error) {
	d.Debug().Str("problem", string(line)).Msg("http client")
	return len(line), nil
}

// connections bounds the connections of a server. At the limit, the one that has waited longest for
// a request makes room, so that silent clients displace each other and not those at work.
//
// Invariant: waiting has each connection without a request under way, the longest-waiting first,
// and idle has their places.
type connections struct {
	most  int
	stats *stats

	mu      sync.Mutex
	open    int
	waiting list.List
	idle    map[net.Conn]*list.Element
}

// changed implements http.Server.ConnState.
func (c *connections) changed(nc net.Conn, state http.ConnState) {
	if gone := c.note(nc, state); gone != nil {
		c.stats.displaced.Add(1)
		_ = gone.Close()
	}
}

// note records the new state of a connection. It returns the one to close, if there are too many.
func (c *connections) note(nc net.Conn, state http.ConnState) (displaced net.Conn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if at, waits := c.idle[nc]; waits {
		c.waiting.Remove(at)
		delete(c.idle, nc)
	}
	switch state {
	case http.StateNew:
		c.stats.conns.Add(1)
		if c.open++; c.open > c.most {
			displaced = nc // unless another one waits
			if first := c.waiting.Front(); first != nil {
				displaced = first.Value.(net.Conn)
				c.waiting.Remove(first)
				delete(c.idle, displaced)
			}
		}
		if displaced != nc {
			c.idle[nc] = c.waiting.PushBack(nc)
		}
	case http.StateIdle:
		c.idle[nc] = c.waiting.PushBack(nc)
	case http.StateHijacked, http.StateClosed:
		c.open--
	}
	return displaced
}
