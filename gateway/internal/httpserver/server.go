// Package httpserver runs an HTTP server for untrusted clients. It limits and evicts connections, guards against
// request smuggling, and drains with its node.
package httpserver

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

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/observability/metrics"
	"github.com/meshnode/meshnode/transport/connlimit"
)

const (
	maxHeader = 80 << 10 // enough for a key and all metadata
	// idleTimeout exceeds the 10 minutes for which Google's load balancers reuse a connection. They answer 502 if it closes meanwhile.
	idleTimeout = 11 * time.Minute
	// shutdownTimeout is how long in-flight requests may run during shutdown, after the node has stopped.
	shutdownTimeout = 5 * time.Second
	// shutdownDelay is how long open connections may start a request after the listener closes.
	shutdownDelay = 100 * time.Millisecond
)

// Node is the lifecycle of the node that the server drains with.
type Node interface {
	Stopping() <-chan struct{}
	Done() <-chan struct{}
}

// Server holds the settings of the servers that Serve runs.
//
// Invariant: its fields do not change, so Serve may run on several net.Listeners, each with its own MaxConns.
type Server struct {
	Node          Node
	MaxConns      int
	ClientTimeout time.Duration     // for a request's header
	Budget        *connlimit.Budget // of all the node's listeners
	Logger        zerolog.Logger

	Accepted  *metrics.Counter // connections
	Displaced *metrics.Counter // connections that were closed at the limit

	// CloseStreams runs when the shutdown starts. It ends the requests that would never finish.
	CloseStreams func()
	// DrainHijacked runs next. It waits for the connections that net/http no longer tracks, until ctx is done.
	DrainHijacked func(ctx context.Context)
}

// Serve serves handler on l until ctx is done, as gateway.Gateway.Serve documents.
func (s *Server) Serve(ctx context.Context, l net.Listener, handler http.Handler, tlsConfig *tls.Config) error {
	server := s.newHTTPServer(handler, tlsConfig)
	served := make(chan error, 1)
	go func() {
		if tlsConfig != nil {
			served <- server.ServeTLS(l, "", "")
		} else {
			served <- server.Serve(l)
		}
	}()
	select {
	case err := <-served:
		return err
	case <-ctx.Done():
	}
	_ = l.Close()
	<-served
	s.shutdown(server)
	return nil
}

func (s *Server) newHTTPServer(handler http.Handler, tlsConfig *tls.Config) *http.Server {
	conns := &connLimiter{limit: s.MaxConns, displaced: s.Displaced, open: make(map[net.Conn]*list.Element)}
	s.Budget.Add(conns)
	closer := new(connCloser)
	protocols := new(http.Protocols)
	protocols.SetHTTP1(true)
	protocols.SetHTTP2(true)
	protocols.SetUnencryptedHTTP2(true)
	return &http.Server{
		Handler:                      s.limitKeepAlive(conns.idleDuringUpload(handler), closer),
		TLSConfig:                    tlsConfig.Clone(),
		Protocols:                    protocols,
		MaxHeaderBytes:               maxHeader,
		ReadHeaderTimeout:            s.ClientTimeout,
		IdleTimeout:                  idleTimeout,
		DisableGeneralOptionsHandler: true, // it would bypass limitKeepAlive
		ErrorLog:                     log.New(debugLog{s.Logger}, "", 0),
		BaseContext: func(net.Listener) context.Context {
			return context.WithValue(context.Background(), limiterKey{}, conns)
		},
		ConnContext: func(ctx context.Context, nc net.Conn) context.Context {
			return context.WithValue(ctx, connKey{}, nc)
		},
		ConnState: func(nc net.Conn, state http.ConnState) {
			closer.onState(nc, state)
			conns.evict(conns.update(nc, state))
			if state == http.StateNew {
				s.Accepted.Add(1)
				s.Budget.Enforce()
			}
		},
	}
}

// Contexts are the only way in which net/http tells a handler about its connection.
type (
	connKey    struct{}
	limiterKey struct{}
)

// ConnOf returns the connection of a request, or nil if another server has received it.
func ConnOf(r *http.Request) net.Conn {
	nc, _ := r.Context().Value(connKey{}).(net.Conn)
	return nc
}

// shutdown drains and closes a server that no longer accepts.
func (s *Server) shutdown(server *http.Server) {
	s.CloseStreams()
	grace, cancel := context.WithCancel(context.Background())
	defer cancel()
	go func() {
		defer cancel()
		if s.stopping() {
			select {
			case <-s.Node.Done():
			case <-grace.Done():
			}
		}
		pause.Sleep(grace, shutdownTimeout)
	}()
	var hijacked sync.WaitGroup
	defer hijacked.Wait()
	hijacked.Go(func() { s.DrainHijacked(grace) })
	pause.Sleep(grace, shutdownDelay) // Shutdown drops requests whose handler has not started
	if server.Shutdown(grace) != nil {
		_ = server.Close()
	}
}

func (s *Server) stopping() bool {
	select {
	case <-s.Node.Stopping():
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
