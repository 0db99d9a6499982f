package transport

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/base/workerpool"
	"github.com/meshnode/meshnode/internal/observability/ratelog"
	"github.com/meshnode/meshnode/transport/connlimit"
	"github.com/meshnode/meshnode/transport/internal/connerr"
	"github.com/meshnode/meshnode/transport/mtls"
	"github.com/meshnode/meshnode/transport/wire"
)

// Config configures an Endpoint. Zero limits use their defaults. A nil Handler rejects every call.
type Config struct {
	Network Network
	Name    string // empty: a client, which other nodes never call
	Cluster string // empty: matches any cluster
	Boot    uint64 // distinguishes successive processes with the same name
	// KeyIDs identifies the current gossip keys, the primary first. Nil: there are none.
	KeyIDs  func() []uint64
	Handler Handler
	TLS     *TLS // nil: plaintext
	// IsMember reports whether an address belongs to a cluster member. Part of each connection
	// limit is reserved for members. It must not block, and may be nil.
	IsMember func(netip.Addr) bool
	// AllowExpired reports whether an inbound connection may carry new calls after the peer's
	// certificate has expired, because the caller has other proof of the peer's identity. It must
	// not block. If it is nil or returns false, the peer is sent a goaway.
	AllowExpired func(Identity) bool
	Logger       zerolog.Logger

	Limits
	Liveness Liveness
	Budget   *connlimit.Budget // limits inbound connections across a node's listeners; may be nil
	RandSeed uint64            // seeds the jitter of the dial backoff
}

func (c *Config) setDefaults() error {
	if c.Network == nil {
		c.Network = System()
	}
	if c.Handler == nil {
		c.Handler = rejectAll{}
	}
	if err := setDefaultLimits(&c.Limits); err != nil {
		return err
	}
	for what, name := range map[string]string{"node name": c.Name, "cluster name": c.Cluster} {
		if name != "" && !wire.ValidName(name) {
			return errors.New("transport: the " + what + " must be 1 to 128 printable ASCII characters without spaces")
		}
	}
	if c.TLS != nil {
		return mtls.RequireName(c.TLS, c.Name)
	}
	return nil
}

// rejectAll is the Handler of endpoints that serve no methods.
type rejectAll struct{}

func (rejectAll) ServeCall(in *Incoming) {
	_ = in.Reply(codeUnimplemented, refusalMeta("this process serves no methods"), nil)
}

// Endpoint owns all inbound and outbound connections of a process. Its state goes from serving to
// draining to closed.
type Endpoint struct {
	cfg Config
	loggers
	stats   stats
	inliner Inliner // the handler, if it implements Inliner

	handshaking *connlimit.Limiter // inbound connections that have not sent a valid hello yet
	inbound     *connlimit.Limiter // inbound connections
	workers     *workerpool.Pool[*Incoming]
	pools

	start time.Time    // the deadlines of calls are relative to it
	tick  atomic.Int64 // coarse clock: the number of maintenance rounds so far
	load

	mu          sync.Mutex
	conns       map[*Conn]struct{}
	peers       map[*Peer]struct{}
	state       endpointState
	peerSeq     uint64         // number of Peers created; seeds each one's jitter
	active      sync.WaitGroup // handshakes, dials, connections, and maintain
	maintaining chan struct{}  // closed to stop maintain; nil: it is not running

	closeOnce sync.Once
}

// loggers are rate-limited separately, so that one kind of message cannot suppress another.
type loggers struct {
	log      zerolog.Logger // for messages that unauthenticated peers can trigger
	evictLog zerolog.Logger // for evictions; one line every 10 s
	dropLog  zerolog.Logger // for dropped one-way calls
}

// load is the current resource usage of inbound calls, over all connections.
type load struct {
	served     atomic.Int64 // calls being served, except inline ones
	incomplete atomic.Int64 // declared bytes of multi-part requests being received or served
}

// pools hold reusable objects. They are per endpoint, so that simulated nodes share no state.
type pools struct {
	replies sync.Pool // of *Reply
	calls   sync.Pool // of *Incoming
	buffers bufferPool
}

type endpointState uint8

const (
	stateServing endpointState = iota
	stateDraining
	stateClosed
)

func NewEndpoint(cfg Config) (*Endpoint, error) {
	if err := cfg.setDefaults(); err != nil {
		return nil, err
	}
	ep := &Endpoint{
		cfg:   cfg,
		conns: make(map[*Conn]struct{}),
		peers: make(map[*Peer]struct{}),

		loggers: loggers{
			log:      ratelog.Limit(cfg.Logger, 20),
			evictLog: ratelog.Limit(cfg.Logger, 1),
			dropLog:  ratelog.Limit(cfg.Logger, 5),
		},
		handshaking: connlimit.NewUnauthenticated(connlimit.MaxUnauthenticated, cfg.IsMember),
		inbound:     connlimit.NewEstablished("connections", cfg.MaxConns, cfg.IsMember),
		start:       time.Now(),
	}
	ep.inliner, _ = cfg.Handler.(Inliner)
	ep.tick.Store(1)
	ep.workers = workerpool.New(func(in *Incoming) { in.conn.serve(in) })
	cfg.Budget.Add(ep.handshaking, ep.inbound)
	return ep, nil
}

func (ep *Endpoint) Stats() map[string]uint64 { return ep.stats.snapshot() }

// Limits returns the limits in effect, including defaults.
func (ep *Endpoint) Limits() Limits { return ep.cfg.Limits }

// ServeConn performs the server side of the handshake on nc and serves the connection until it
// closes. It takes ownership of nc.
func (ep *Endpoint) ServeConn(nc net.Conn) {
	if !ep.acquire() {
		_ = nc.Close()
		return
	}
	defer ep.active.Done()
	ep.stats.add(connsAccepted, 1)
	c, err := ep.accept(nc)
	if err == nil {
		if err = ep.add(c); err != nil {
			connerr.Send(nc, err)
		}
	}
	if err != nil {
		_ = nc.Close()
		ep.stats.add(connsRefused, 1)
		if errors.Is(err, connlimit.ErrEvicted) {
			ep.logEviction(err)
			return
		}
		ep.log.Warn().Err(err).Stringer("remote", nc.RemoteAddr()).Msg("rejected connection: handshake failed")
		return
	}
	c.run()
}

// Dial opens a connection to addr ("ip:port"). If want is not empty, the peer must have that name.
// It returns a network, context or handshake error (see package transport), or ErrClosed.
func (ep *Endpoint) Dial(ctx context.Context, addr, want string) (*Conn, error) {
	if !ep.acquire() {
		return nil, ErrClosed
	}
	limited, cancel := context.WithTimeout(ctx, ep.cfg.DialTimeout)
	defer cancel()
	c, err := ep.dial(limited, addr, want)
	if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
		// DialTimeout expired. The error must not look like the caller's own deadline.
		err = fmt.Errorf("%w: no response within %v: %v", connerr.ErrHandshakeTimeout, ep.cfg.DialTimeout, err)
	}
	if err != nil {
		ep.active.Done()
		ep.stats.add(dialsFailed, 1)
		return nil, err
	}
	ep.stats.add(connsDialled, 1)
	if ep.add(c) != nil {
		_ = c.nc.Close()
		ep.active.Done()
		return nil, ErrClosed
	}
	go func() {
		defer ep.active.Done()
		c.run()
	}()
	return c, nil
}

// acquire registers a goroutine that Close must wait for. It returns false if the endpoint is no
// longer serving.
func (ep *Endpoint) acquire() bool {
	ep.mu.Lock()
	defer ep.mu.Unlock()
	if ep.state != stateServing {
		return false
	}
	ep.active.Add(1)
	return true
}

func (ep *Endpoint) isServing() bool {
	ep.mu.Lock()
	defer ep.mu.Unlock()
	return ep.state == stateServing
}

// add registers a connection after its handshake. On success the caller must call c.run. It returns
// ErrShutdown if the endpoint is draining or closed, and ErrTooManyConns at the connection limit.
func (ep *Endpoint) add(c *Conn) error {
	ep.mu.Lock()
	defer ep.mu.Unlock()
	if ep.state != stateServing {
		return connerr.ErrShutdown
	}
	if !c.activity.dialled {
		if err := ep.admitLocked(c); err != nil {
			return err
		}
	}
	ep.conns[c] = struct{}{}
	if ep.maintaining == nil {
		ep.maintaining = make(chan struct{})
		ep.active.Add(1)
		go ep.maintain(ep.maintaining)
	}
	c.activity.lastReadTick.Store(ep.tick.Load())
	c.activity.active.Store(ep.tick.Load())
	c.begin()
	return nil
}

func (ep *Endpoint) remove(c *Conn) {
	ep.stats.add(connsClosed, 1)
	if c.limiterEntry != nil {
		_ = c.limiterEntry.Leave()
	}
	ep.mu.Lock()
	defer ep.mu.Unlock()
	delete(ep.conns, c)
}

func (ep *Endpoint) Conns() int { return len(ep.openConns()) }

// Serving returns the number of calls being served over all connections, except inline ones.
func (ep *Endpoint) Serving() int { return int(ep.served.Load()) }

// Drain rejects new connections, sends a goaway on each open one, and waits until the peers have
// closed them after their in-flight calls. If ctx is done first, Drain aborts the remaining calls.
func (ep *Endpoint) Drain(ctx context.Context) {
	var wg sync.WaitGroup
	for _, c := range ep.advance(stateDraining) {
		wg.Go(func() { c.drain(ctx) })
	}
	wg.Wait()
}

// advance moves the endpoint to a later state and returns the open connections.
func (ep *Endpoint) advance(to endpointState) []*Conn {
	ep.mu.Lock()
	defer ep.mu.Unlock()
	ep.state = max(ep.state, to)
	return slices.Collect(maps.Keys(ep.conns))
}

// Close closes all connections immediately and waits for every goroutine, including handlers. It is
// idempotent.
func (ep *Endpoint) Close() {
	ep.closeOnce.Do(func() {
		for _, c := range ep.advance(stateClosed) {
			c.Close()
		}
		ep.handshaking.Close()
		ep.mu.Lock()
		peers, maintaining := ep.peers, ep.maintaining
		ep.peers = nil
		ep.mu.Unlock()
		for p := range peers {
			p.Close()
		}
		if maintaining != nil {
			close(maintaining)
		}
		ep.active.Wait()
		ep.workers.Close()
		ep.workers.Wait()
	})
}
