package mux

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
	"github.com/meshnode/meshnode/transport/internal/rawconn"
	"github.com/meshnode/meshnode/transport/mtls"
	"github.com/meshnode/meshnode/transport/portmux"
	"github.com/meshnode/meshnode/transport/sockets"
	"github.com/meshnode/meshnode/transport/wire"
)

// Config configures an Endpoint. The zero value is a client without TLS.
type Config struct {
	// Name is the name by which peers know this process: 1 to 128 printable ASCII characters
	// without spaces. A client has none.
	Name string
	// Cluster makes the endpoint reject peers that name another cluster. Empty matches any.
	Cluster string
	// Handler serves inbound calls. If it is nil, they are rejected.
	Handler Handler
	// TLS requires mutual TLS on every connection. If it is nil, they are plaintext.
	TLS *mtls.TLS
	// Network opens the sockets. The default is System.
	Network sockets.Network
	// Logger reports rejected connections and failed handlers. The zero value logs nothing.
	Logger zerolog.Logger

	Limits

	// Unstable: the remaining fields serve packages membership and node.

	// Boot distinguishes successive processes with the same name.
	Boot uint64
	// KeyIDs identifies the current gossip keys, the primary first. Nil: there are none.
	KeyIDs func() []uint64
	// IsMember reports whether an address belongs to a cluster member. Part of each connection
	// limit is reserved for members. It must not block, and may be nil.
	IsMember func(netip.Addr) bool
	// AllowExpired reports whether an inbound connection may carry new calls after the peer's
	// certificate has expired, because the caller has other proof of the peer's identity. It must
	// not block. If it is nil or returns false, the peer is sent a goaway.
	AllowExpired func(Identity) bool
	// OnOrderlyClose runs when a peer has closed a direct connection in order (FIN) without a goaway, as the kernel does for a
	// process that exits. It runs before the connection's calls fail, must not block, and may be nil.
	OnOrderlyClose func(Identity)
	Liveness       Liveness
	// Relays lets the endpoint use relays, and be one. It may be nil.
	Relays Relays
	// Budget limits inbound connections across a node's listeners. It may be nil.
	Budget *connlimit.Budget
	// RandSeed seeds the jitter of the dial backoff.
	RandSeed uint64
}

func (c *Config) setDefaults() error {
	if c.Network == nil {
		c.Network = sockets.System()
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
	stats stats
	drops dropReporter

	handshaking *connlimit.Limiter // inbound connections that have not sent a valid hello yet
	inbound     *connlimit.Limiter // inbound connections
	dispatcher  dispatcher
	pools
	remotes      remotes
	syscallGuard rawconn.Guard
	leased       leasedConns

	start time.Time    // the deadlines of calls are relative to it
	tick  atomic.Int64 // coarse clock: the number of maintenance rounds so far
	load

	mu          sync.Mutex
	conns       map[*Conn]struct{}
	peers       map[*Peer]struct{}
	ports       []*portmux.Port // opened by Listen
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
}

// load is the current resource usage of inbound calls, over all connections.
type load struct {
	served        atomic.Int64 // calls being served, except inline ones
	clientTunnels atomic.Int64 // connections being relayed for non-members
	incomplete    atomic.Int64 // declared bytes of multi-part requests being received or served
}

// pools hold reusable objects. They are per endpoint, so that simulated nodes share no state.
type pools struct {
	replies sync.Pool // of *Reply
	calls   sync.Pool // of *Incoming

	handlerOwnsCalls bool // the handler is an OwningFunc, so calls stays empty
}

type endpointState uint8

const (
	stateServing endpointState = iota
	stateDraining
	stateClosed
)

// NewEndpoint returns an endpoint that can dial at once, and accepts connections after Listen. It
// fails if a name or a limit is invalid. The caller must call Close.
func NewEndpoint(cfg Config) (*Endpoint, error) {
	if err := cfg.setDefaults(); err != nil {
		return nil, err
	}
	ep := &Endpoint{
		cfg:   cfg,
		conns: make(map[*Conn]struct{}),
		peers: make(map[*Peer]struct{}),

		remotes: remotes{byName: make(map[string]*remote)},
		loggers: loggers{
			log:      ratelog.Limit(cfg.Logger, 20),
			evictLog: ratelog.Limit(cfg.Logger, 1),
		},
		handshaking: connlimit.NewUnauthenticated(connlimit.MaxUnauthenticated, cfg.IsMember),
		inbound:     connlimit.NewEstablished("connections", cfg.MaxConns, cfg.IsMember),
		start:       time.Now(),
	}
	ep.drops = dropReporter{stats: &ep.stats, log: ratelog.Limit(cfg.Logger, 5)}
	ep.dispatcher = dispatcher{handler: cfg.Handler, workers: new(workerpool.Pool), log: ep.log}
	ep.dispatcher.inliner, _ = cfg.Handler.(Inliner)
	if cfg.Relays != nil {
		ep.dispatcher.serveTunnel = ep.serveTunnel
	}
	_, ep.handlerOwnsCalls = cfg.Handler.(OwningFunc)
	ep.tick.Store(1)
	cfg.Budget.Add(ep.handshaking, ep.inbound)
	return ep, nil
}

func (ep *Endpoint) Stats() map[string]uint64 {
	all := ep.stats.snapshot()
	if n := ep.dispatcher.panics.Load(); n > 0 {
		all["handlers_panicked"] = n
	}
	return all
}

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
		ep.closeRejected(nc, err)
		return
	}
	c.run()
}

// closeRejected closes, counts and logs a connection whose handshake has failed. It is separate to keep the stack frame
// of ServeConn small; see Conn.run.
func (ep *Endpoint) closeRejected(nc net.Conn, why error) {
	_ = nc.Close()
	ep.stats.add(connsRefused, 1)
	if errors.Is(why, connlimit.ErrEvicted) {
		ep.logEviction(why)
		return
	}
	ep.log.Warn().Err(why).Stringer("remote", nc.RemoteAddr()).Msg("rejected connection: handshake failed")
}

func (ep *Endpoint) Dial(ctx context.Context, addr, want string) (*Conn, error) {
	connect := func(ctx context.Context) (net.Conn, error) {
		nc, err := ep.cfg.Network.Dial(ctx, addr)
		return ep.withRawSyscalls(nc), err
	}
	return ep.dialWith(ctx, connect, addr, want)
}

// withRawSyscalls makes the system calls of a socket cheaper. It returns any other connection, and nil, unchanged.
func (ep *Endpoint) withRawSyscalls(nc net.Conn) net.Conn {
	return rawconn.Wrap(nc, &ep.syscallGuard)
}

func (ep *Endpoint) dialWith(ctx context.Context, connect connector, addr, want string) (*Conn, error) {
	if !ep.acquire() {
		return nil, ErrClosed
	}
	limited, cancel := context.WithTimeout(ctx, ep.cfg.DialTimeout)
	defer cancel()
	c, err := ep.dial(limited, connect, addr, want)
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
		ep.closeAbruptly(c.nc)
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
	if !c.dialled {
		if err := ep.admitLocked(c); err != nil {
			return err
		}
	}
	ep.conns[c] = struct{}{}
	ep.remotes.addConn(c)
	if ep.maintaining == nil {
		ep.maintaining = make(chan struct{})
		ep.active.Add(1)
		go ep.maintain(ep.maintaining)
	}
	c.begin()
	return nil
}

func (ep *Endpoint) remove(c *Conn) {
	ep.stats.add(connsClosed, 1)
	ep.remotes.removeConn(c)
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

func (ep *Endpoint) Close() {
	ep.closeOnce.Do(func() {
		for _, c := range ep.advance(stateClosed) {
			c.Close()
		}
		ep.handshaking.Close()
		ep.mu.Lock()
		peers := ep.peers
		ports := ep.ports
		maintaining := ep.maintaining
		ep.peers = nil
		ep.mu.Unlock()
		for p := range peers {
			p.Close()
		}
		for _, port := range ports {
			if err := port.Close(); err != nil {
				ep.log.Warn().Err(err).Msg("closing the port")
			}
		}
		if maintaining != nil {
			close(maintaining)
		}
		ep.active.Wait()
		ep.dispatcher.workers.Close()
		ep.dispatcher.workers.Wait()
	})
}
