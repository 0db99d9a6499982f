package mprpc

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/observability/ratelog"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/connlimit"
)

const (
	DefaultMaxMessage  = 4 << 20 // bytes
	DefaultMaxCalls    = 4096    // in flight on one connection
	DefaultMaxAllCalls = 16384   // in flight on all connections
	DefaultMaxConns    = 1024
	DefaultMaxHeld     = 256 << 20 // bytes
)

const (
	// messageTimeout is how long each 256 KiB of a message may take to arrive, once it has begun.
	messageTimeout = 30 * time.Second
	// writeTimeout is how long a client may take to receive 256 KiB of responses.
	writeTimeout = 10 * time.Second
)

// Config configures a gateway. Limits that are zero have their default values.
type Config struct {
	// Invoke makes a call in the mesh. Its errors are those of rpc.Caller.
	Invoke func(ctx context.Context, call *rpc.Call) error
	// Served returns the spec of a method that this node serves itself, or nil.
	Served func(method string) *rpc.Spec
	// Untyped reports whether this node serves a method without knowing its types. If nil, all
	// methods are typed.
	Untyped func(method string) bool
	// Dropped is called for each notification that is rejected before Invoke. It may be nil.
	Dropped func(method, reason string)
	// Self is this node's name. A call without a destination goes to this node if it serves the
	// method.
	Self   string
	Logger zerolog.Logger
	Limits Limits
	Budget *connlimit.Budget // may be nil
}

// Client identifies the peer of a connection.
type Client struct {
	rpc.Identity
	// Until is when the client's certificate expires. The connection is then drained. Zero means
	// never.
	Until time.Time
}

// Limits bound the resources that each client, and all clients together, may use.
type Limits struct {
	MaxMessage  int // bytes of one message
	MaxCalls    int // in flight on one connection
	MaxAllCalls int // in flight on all connections
	MaxConns    int // at the limit, a new connection evicts an idle one
	// MaxHeld bounds the bytes held for all clients: partly received messages, requests in flight
	// and unsent responses. One client may use a quarter of it. It is at least 16 times MaxMessage.
	MaxHeld int
}

func (l *Limits) setDefaults() {
	l.MaxMessage = cmp.Or(l.MaxMessage, DefaultMaxMessage)
	l.MaxCalls = cmp.Or(l.MaxCalls, DefaultMaxCalls)
	l.MaxAllCalls = cmp.Or(l.MaxAllCalls, DefaultMaxAllCalls)
	l.MaxConns = cmp.Or(l.MaxConns, DefaultMaxConns)
	l.MaxHeld = max(cmp.Or(l.MaxHeld, DefaultMaxHeld), 16*l.MaxMessage)
}

// Gateway serves MessagePack-RPC clients. Its states are serving, draining and closed.
//
// Invariant: once stopping is set, no connection is added. conns holds the connections whose
// ServeConn is running, and every call runs within one of them.
type Gateway struct {
	cfg   Config
	log   zerolog.Logger // rate-limited, because unauthenticated clients can trigger it
	stats stats

	ctx    context.Context // for notifications, which outlive their client
	cancel context.CancelFunc

	clients *connlimit.Limiter // enforces MaxConns and chooses the connection to evict

	held     atomic.Int64 // bytes that count towards Limits.MaxHeld
	inFlight atomic.Int64 // calls

	mu       sync.Mutex
	changed  *sync.Cond // broadcast when conns shrinks
	conns    map[*conn]struct{}
	stopping bool
}

func New(cfg Config) *Gateway {
	cfg.Limits.setDefaults()
	g := &Gateway{
		cfg:   cfg,
		log:   ratelog.Limit(cfg.Logger, 20),
		conns: make(map[*conn]struct{}),

		clients: connlimit.NewEstablished("MessagePack-RPC clients", cfg.Limits.MaxConns, nil),
	}
	cfg.Budget.Add(g.clients)
	g.changed = sync.NewCond(&g.mu)
	g.ctx, g.cancel = context.WithCancel(context.Background())
	return g
}

// ServeConn serves a client until the connection is closed and all its requests have completed. It
// takes ownership of nc. Calls are made with the identity in who.
func (g *Gateway) ServeConn(nc net.Conn, who Client) {
	c, err := g.admit(nc, who)
	if err != nil {
		_ = nc.Close()
		g.stats.add(connsRefused)
		if err != errStopping {
			g.stats.add(overLimit)
			g.log.Warn().Err(err).Stringer("remote", nc.RemoteAddr()).Msg("MessagePack-RPC client rejected")
		}
		return
	}
	g.stats.add(conns)
	defer g.remove(c)
	if !who.Until.IsZero() {
		defer time.AfterFunc(time.Until(who.Until), func() { c.drain(errExpired) }).Stop()
	}
	c.run()
}

// admit registers nc. At MaxConns it evicts an idle connection, or fails if there is none.
func (g *Gateway) admit(nc net.Conn, who Client) (*conn, error) {
	c := newConn(g, nc, who)
	var err error
	if c.place, err = g.clients.TryAdd(evictable{nc, c}, c.used.Load); err != nil {
		return nil, fmt.Errorf("%w: %d, all with requests in flight", errTooManyConns, g.cfg.Limits.MaxConns)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.stopping {
		_ = c.place.Leave()
		return nil, errStopping
	}
	g.conns[c] = struct{}{}
	return c, nil
}

// evictable is the net.Conn given to the connection limiter. The limiter closes it to evict the
// client.
type evictable struct {
	net.Conn
	c *conn
}

func (g evictable) Close() error {
	g.c.fail(connlimit.ErrEvicted)
	return nil
}

func (g *Gateway) remove(c *conn) {
	_ = c.place.Leave()
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.conns, c)
	g.changed.Broadcast()
}

// Drain rejects new connections and requests, waits for the in-flight ones, and closes the
// connections. If ctx is done first, it leaves the rest to Close.
func (g *Gateway) Drain(ctx context.Context) {
	defer context.AfterFunc(ctx, func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.changed.Broadcast()
	})()
	for _, c := range g.stop() {
		c.drain(errStopping)
	}
	g.wait(ctx)
}

// Close closes all connections, cancels all calls and waits for every goroutine. It is idempotent.
func (g *Gateway) Close() {
	g.cancel()
	for _, c := range g.stop() {
		c.fail(errStopping)
	}
	g.wait(context.Background())
}

// stop makes the gateway reject new connections and returns the open ones.
func (g *Gateway) stop() []*conn {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.stopping = true
	return slices.Collect(maps.Keys(g.conns))
}

func (g *Gateway) wait(ctx context.Context) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for len(g.conns) > 0 && ctx.Err() == nil {
		g.changed.Wait()
	}
}
