package mprpc

import (
	"context"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/connlimit"
	"github.com/meshnode/meshnode/internal/repeats"
	"github.com/meshnode/meshnode/rpc"
)

// Defaults of Config.
const (
	DefaultMaxMessage     = 4 << 20 // bytes
	DefaultMaxCalls       = 4096    // in flight on one stream
	DefaultMaxAllCalls    = 16384   // in flight on all streams
	DefaultMaxConns       = 1024
	DefaultMaxHeld        = 256 << 20 // bytes
	DefaultMessageTimeout = 30 * time.Second
	DefaultWriteTimeout   = 10 * time.Second
)

// Config configures a gateway. Limits that are zero have their default values.
type Config struct {
	// Invoke makes a call in the mesh. Its errors are those of rpc.Caller.
	Invoke func(ctx context.Context, call *rpc.Call) error
	// Served returns the spec of a method that this node serves itself, or nil.
	Served func(method string) *rpc.Spec
	// Untyped reports whether this node serves a method without knowing its types. Nil: it knows
	// those of all.
	Untyped func(method string) bool
	// MayOffer returns an error if a client may not serve the services. Nil: Client.MayServe alone
	// decides.
	MayOffer func(ctx context.Context, about rpc.Info, services []string) error
	// Offer makes this node serve services with a client's program, which do calls. The function
	// that it returns ends that. Nil: no client may serve.
	Offer func(services []string, do ServeFunc) (withdraw func(), err error)
	// Dropped is told of each notification that is not passed to Invoke. It may be nil.
	Dropped func(method, reason string)
	// Self is this node's name. A call without a destination goes to this node if it serves the
	// method.
	Self   string
	Logger zerolog.Logger
	Limits Limits
}

// ServeFunc carries one call to the program that serves its method. req and the reply are encoded.
type ServeFunc = func(ctx context.Context, method string, req []byte) (reply []byte, err error)

// Client is whom a stream belongs to.
type Client struct {
	rpc.Identity
	// Until is when its certificate expires. Then no new call starts, and the stream ends as in
	// Drain. Zero: never.
	Until time.Time
	// MayServe allows it to serve methods.
	MayServe bool
}

// Limits bound the resources that each client, and all clients together, may use.
type Limits struct {
	MaxMessage  int // bytes of one message
	MaxCalls    int // in flight on one stream
	MaxAllCalls int // in flight on all streams
	MaxConns    int // streams; for one more, the longest idle one is closed
	// MaxHeld bounds the bytes held for all clients: partly received messages, requests in flight
	// and unsent answers. One client may use a quarter of it. It is at least 16 times MaxMessage.
	MaxHeld int
	// MessageTimeout is how long each 256 KiB of a message may take to arrive, once the message has
	// begun.
	MessageTimeout time.Duration
	// WriteTimeout is how long a client may take to receive 256 KiB of answers.
	WriteTimeout time.Duration
}

func (l *Limits) setDefaults() {
	for _, n := range []struct {
		field *int
		value int
	}{
		{&l.MaxMessage, DefaultMaxMessage},
		{&l.MaxCalls, DefaultMaxCalls},
		{&l.MaxAllCalls, DefaultMaxAllCalls},
		{&l.MaxConns, DefaultMaxConns},
		{&l.MaxHeld, DefaultMaxHeld},
	} {
		if *n.field <= 0 {
			*n.field = n.value
		}
	}
	l.MaxHeld = max(l.MaxHeld, 16*l.MaxMessage)
	if l.MessageTimeout <= 0 {
		l.MessageTimeout = DefaultMessageTimeout
	}
	if l.WriteTimeout <= 0 {
		l.WriteTimeout = DefaultWriteTimeout
	}
}

// Gateway serves MessagePack-RPC clients. It is first serving, then draining, then closed.
//
// Invariant: once stopping is set, no stream is added. conns are the streams whose ServeConn is
// running. Every call runs within one of them.
type Gateway struct {
	cfg   Config
	log   zerolog.Logger // limits bursts, because strangers can trigger its messages
	stats stats

	ctx    context.Context // for notifications, which outlive their client
	cancel context.CancelFunc

	clients *connlimit.Limiter // the clients that have a stream, with their addresses

	held     atomic.Int64 // bytes that count towards Limits.MaxHeld
	inFlight atomic.Int64 // calls

	mu       sync.Mutex
	changed  *sync.Cond // broadcast when conns shrinks
	conns    map[*conn]struct{}
	stopping bool
}

// New returns a gateway that is ready for streams.
func New(cfg Config) *Gateway {
	cfg.Limits.setDefaults()
	if cfg.Served == nil {
		cfg.Served = func(string) *rpc.Spec { return nil }
	}
	g := &Gateway{
		cfg:   cfg,
		log:   repeats.Bound(cfg.Logger, 20),
		conns: make(map[*conn]struct{}),

		clients: connlimit.NewEstablished("MessagePack-RPC clients", cfg.Limits.MaxConns, nil),
	}
	g.changed = sync.NewCond(&g.mu)
	g.ctx, g.cancel = context.WithCancel(context.Background())
	return g
}

// ServeConn serves the client behind nc until the stream and all its requests have ended. It takes
// ownership of nc. The client's calls are made on its behalf.
func (g *Gateway) ServeConn(nc net.Conn, who Client) {
	c, err := g.admit(nc, who)
	if err != nil {
		_ = nc.Close()
		g.stats.add(connsRefused)
		if err != errStopping {
			g.stats.add(overLimit)
			g.log.Warn().Err(err).Stringer("remote", nc.RemoteAddr()).Msg("MessagePack-RPC client refused")
		}
		return
	}
	g.stats.add(conns)
	defer g.forget(c)
	if !who.Until.IsZero() {
		defer time.AfterFunc(time.Until(who.Until), func() { c.drain(errExpired) }).Stop()
	}
	c.run()
}

// admit accepts a client. It may have to disconnect another one.
func (g *Gateway) admit(nc net.Conn, who Client) (*conn, error) {
	c := newConn(g, nc, who)
	var err error
	if c.place, err = g.clients.TryAdd(guest{nc, c}, c.used.Load); err != nil {
		return nil, fmt.Errorf("%w: %d, all with requests under way", errTooManyConns, g.cfg.Limits.MaxConns)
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

// guest is a client's stream as clients stores it. Closing it disconnects the client to make room
// for another one.
type guest struct {
	net.Conn
	c *conn
}

// Close implements net.Conn.
func (g guest) Close() error {
	g.c.fail(connlimit.ErrEvicted)
	return nil
}

func (g *Gateway) forget(c *conn) {
	_ = c.place.Leave()
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.conns, c)
	g.changed.Broadcast()
}

// Drain refuses new streams and requests, waits for the answers to requests in flight, and ends the
// streams. If ctx ends first, Drain returns and leaves the rest to Close. Programs that serve
// methods stay, because calls may still need them: EndPrograms ends their streams.
func (g *Gateway) Drain(ctx context.Context) { g.drain(ctx, (*conn).serves) }

// EndPrograms is Drain for all streams that are left.
func (g *Gateway) EndPrograms(ctx context.Context) {
	g.drain(ctx, func(*conn) bool { return false })
}

func (g *Gateway) drain(ctx context.Context, stays func(*conn) bool) {
	defer context.AfterFunc(ctx, func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.changed.Broadcast()
	})()
	var ending []*conn
	for _, c := range g.stop() {
		if !stays(c) {
			c.drain(errStopping)
			ending = append(ending, c)
		}
	}
	g.wait(ctx, ending)
}

// Close ends all streams and calls at once and waits for every goroutine. Further calls do nothing.
func (g *Gateway) Close() {
	g.cancel()
	open := g.stop()
	for _, c := range open {
		c.fail(errStopping)
	}
	g.wait(context.Background(), open)
}

// stop makes the gateway refuse new streams and returns the open ones.
func (g *Gateway) stop() []*conn {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.stopping = true
	open := make([]*conn, 0, len(g.conns))
	for c := range g.conns {
		open = append(open, c)
	}
	return open
}

// wait returns when these streams have ended, or ctx has.
func (g *Gateway) wait(ctx context.Context, ending []*conn) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, c := range ending {
		for ctx.Err() == nil {
			if _, there := g.conns[c]; !there {
				break
			}
			g.changed.Wait()
		}
	}
}
