package mesh

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/codec/wire"
	"github.com/meshnode/meshnode/internal/ratelog"
)

// Defaults of Config.
const (
	DefaultMaxBody          = 4 << 20 // bytes
	DefaultMaxCalls         = 16384   // in flight on one connection
	DefaultMaxConns         = 32768
	DefaultMaxServed        = 65536              // in flight over all connections
	DefaultWindow           = wire.DefaultWindow // bytes, for one stream
	DefaultConnWindow       = 256 << 10          // bytes, for one connection
	DefaultMaxUnread        = 64 << 20           // bytes, for one connection
	DefaultMaxQueued        = 16 << 20           // bytes, for one connection
	DefaultMaxIncomplete    = 1 << 30            // bytes, over all connections
	DefaultKeepalive        = 15 * time.Second   // of silence before a ping
	DefaultKeepaliveTimeout = 10 * time.Second   // for the answer
	DefaultIdleTimeout      = 10 * time.Minute
	DefaultStallTimeout     = 60 * time.Second
	DefaultWriteTimeout     = 10 * time.Second // a write that takes longer ends the connection
	DefaultHandshakeTimeout = 5 * time.Second
	DefaultDialTimeout      = 3 * time.Second // connect and handshake
	// MaxMaxBody is the largest MaxBody that Config accepts, in bytes.
	MaxMaxBody = 1 << 30
)

// Config configures an Endpoint. Each limit that is zero has its default. A nil Handler refuses
// every call.
type Config struct {
	Network Network
	Name    string // empty: a client, which other nodes never call
	Cluster string // empty: a client that accepts any cluster
	Boot    uint64 // distinguishes successive processes with the same name
	KeyID   uint64 // identifies the gossip key; 0: none
	Handler Handler
	TLS     *TLS // nil: plain streams
	// Member reports whether an address belongs to a member. A flood of strangers from other
	// addresses cannot keep members out. Member must not block. It may be nil.
	Member func(netip.Addr) bool
	// Vouched reports whether a peer's connection stays open although the certificate that it was
	// opened with has expired. It is for a Handler that has other evidence of the peer's identity.
	// It must not block. Nil: no connection stays open.
	Vouched func(Identity) bool
	Logger  zerolog.Logger

	Limits
	Liveness Liveness
	RandSeed uint64 // for the jitter between dials
}

// Limits bound the memory and time that peers can cost.
type Limits struct {
	MaxBody       int // bytes of one request, reply or message, 1 KiB to MaxMaxBody
	MaxCalls      int // calls in flight on one connection, in each direction
	MaxConns      int // inbound connections; for one more, the longest idle one is closed
	MaxServed     int // calls being served, over all connections
	MaxIncomplete int // bytes of partly received requests, over all connections
	MaxQueued     int // bytes queued for writing; beyond that replies wait, and beyond four times that calls are refused
	MaxUnread     int // bytes of one connection's streams that arrived and were not read yet, beyond 4 KiB of each
	Window        int // bytes in transit on one stream, 1 KiB or more
	ConnWindow    int // bytes in transit on one connection, in all streams and long bodies, 1 KiB or more

	WriteTimeout     time.Duration // for one write; then the connection ends
	HandshakeTimeout time.Duration
	DialTimeout      time.Duration
	Keepalive        time.Duration // of silence before a ping
	KeepaliveTimeout time.Duration // for the answer; then the connection ends
	IdleTimeout      time.Duration // without calls; then the connection ends. Negative: never
	StallTimeout     time.Duration // for the other side to accept or send more of a stream or body
}

func (c *Config) setDefaults() error {
	if c.Network == nil {
		c.Network = System()
	}
	if c.Handler == nil {
		c.Handler = refuser{}
	}
	if err := c.Limits.setDefaults(); err != nil {
		return err
	}
	for what, name := range map[string]string{"node name": c.Name, "cluster name": c.Cluster} {
		if name != "" && !wire.ValidName(name) {
			return errors.New("transport: the " + what + " must be 1 to 128 printable ASCII characters without spaces")
		}
	}
	if c.TLS != nil {
		return c.TLS.bind(c.Name)
	}
	return nil
}

// refuser is the handler of processes that serve no methods.
type refuser struct{}

func (refuser) ServeCall(in *Incoming) {
	_ = in.Reply(codeUnimplemented, refusal("this process serves no methods"), nil)
}

const codeUnimplemented = 12

// Endpoint is this process as its peers see it: all its connections, inbound and outbound. It is
// first serving, then draining, then closed.
type Endpoint struct {
	cfg Config
	loggers
	stats   Stats
	inliner Inliner // the handler, if it implements Inliner

	strangers *Strangers // streams without a valid hello so far
	guests    *Strangers // inbound connections
	workers   workers
	pools

	start time.Time    // the deadlines of calls are relative to it
	tick  atomic.Int64 // number of rounds of maintain so far
	load

	mu          sync.Mutex
	conns       map[*Conn]struct{}
	peers       map[*Peer]struct{}
	state       endpointState
	dialN       uint64         // number of dials so far; seeds each peer's jitter
	active      sync.WaitGroup // handshakes, dials, connections, and maintain
	maintaining chan struct{}  // closed to stop maintain; nil: it is not running

	closeOnce sync.Once
}

// loggers are rate-limited separately, so that one kind of line cannot hide another.
type loggers struct {
	log     zerolog.Logger // for messages that strangers can trigger; limits bursts
	crowd   zerolog.Logger // for floods; one line every 10 s
	dropped zerolog.Logger // for dropped one-way calls
}

// load is what the peers cost now.
type load struct {
	served     atomic.Int64 // calls being served
	incomplete atomic.Int64 // declared bytes of partly received requests
}

// pools hold what calls use again. They belong to an endpoint, so that a simulation shares none.
type pools struct {
	replies sync.Pool // of *Reply
	calls   sync.Pool // of *Incoming
	buffers buffers
}

type endpointState uint8

const (
	serving_ endpointState = iota
	draining
	closed
)

// NewEndpoint checks cfg and returns an endpoint that is ready to accept and to dial. Errors say
// which field is wrong.
func NewEndpoint(cfg Config) (*Endpoint, error) {
	if err := cfg.setDefaults(); err != nil {
		return nil, err
	}
	ep := &Endpoint{
		cfg:   cfg,
		conns: make(map[*Conn]struct{}),
		peers: make(map[*Peer]struct{}),

		loggers:   loggers{log: ratelog.Limit(cfg.Logger, 20), crowd: ratelog.Limit(cfg.Logger, 1), dropped: ratelog.Limit(cfg.Logger, 5)},
		strangers: NewStrangers(maxStrangers, cfg.Member),
		guests:    NewGuests("connections", cfg.MaxConns, cfg.Member),
		start:     time.Now(),
	}
	ep.inliner, _ = cfg.Handler.(Inliner)
	ep.tick.Store(1)
	ep.workers.init()
	return ep, nil
}

// Stats returns the endpoint's counters since its start.
func (ep *Endpoint) Stats() *Stats { return &ep.stats }

// Limits returns the limits in effect, including defaults.
func (ep *Endpoint) Limits() Limits { return ep.cfg.Limits }

// ServeConn performs the handshake with the process that opened nc, and serves it until the
// connection ends. It takes ownership of nc.
func (ep *Endpoint) ServeConn(nc net.Conn) {
	if !ep.enter() {
		_ = nc.Close()
		return
	}
	defer ep.active.Done()
	ep.stats.add(ConnsAccepted, 1)
	c, err := ep.receive(nc)
	if err == nil {
		if err = ep.add(c); err != nil {
			refuse(nc, err)
		}
	}
	if err != nil {
		_ = nc.Close()
		ep.stats.add(ConnsRefused, 1)
		if errors.Is(err, ErrCrowded) {
			ep.crowded(err)
			return
		}
		ep.log.Warn().Err(err).Stringer("remote", nc.RemoteAddr()).Msg("refused a connection")
		return
	}
	c.run()
}

// Dial opens a connection to addr ("ip:port"). If want is not empty, the process there must have
// that name. Errors are those of the network, of ctx and of TLS, and ErrVersion, ErrCluster,
// ErrGossipKey, ErrWrongPeer, ErrHandshakeTimeout and ErrClosed.
func (ep *Endpoint) Dial(ctx context.Context, addr, want string) (*Conn, error) {
	if !ep.enter() {
		return nil, ErrClosed
	}
	bounded, cancel := context.WithTimeout(ctx, ep.cfg.DialTimeout)
	defer cancel()
	c, err := ep.dial(bounded, addr, want)
	if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
		// This is the endpoint's own limit, which must not look like the caller's deadline.
		err = fmt.Errorf("%w: no answer within %v: %v", ErrHandshakeTimeout, ep.cfg.DialTimeout, err)
	}
	if err != nil {
		ep.active.Done()
		ep.stats.add(DialsFailed, 1)
		return nil, err
	}
	ep.stats.add(ConnsDialled, 1)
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

// enter adds one to the goroutines that Close waits for. It returns false if the endpoint is not
// serving.
func (ep *Endpoint) enter() bool {
	ep.mu.Lock()
	defer ep.mu.Unlock()
	if ep.state != serving_ {
		return false
	}
	ep.active.Add(1)
	return true
}

func (ep *Endpoint) isServing() bool {
	ep.mu.Lock()
	defer ep.mu.Unlock()
	return ep.state == serving_
}

// add makes a connection known after its handshake. The caller must run it then. It returns
// ErrShutdown if the endpoint is ending, and ErrTooManyConns if there are too many connections.
func (ep *Endpoint) add(c *Conn) error {
	ep.mu.Lock()
	defer ep.mu.Unlock()
	if ep.state != serving_ {
		return ErrShutdown
	}
	if !c.life.dialled {
		if err := ep.placeLocked(c); err != nil {
			return err
		}
	}
	ep.conns[c] = struct{}{}
	if ep.maintaining == nil {
		ep.maintaining = make(chan struct{})
		ep.active.Add(1)
		go ep.maintain(ep.maintaining)
	}
	c.life.heard.Store(ep.tick.Load())
	c.life.active.Store(ep.tick.Load())
	c.begin()
	return nil
}

func (ep *Endpoint) forget(c *Conn) {
	ep.stats.add(ConnsClosed, 1)
	c.leave()
	ep.mu.Lock()
	defer ep.mu.Unlock()
	delete(ep.conns, c)
}

// Serving returns the number of calls being served, over all connections.
func (ep *Endpoint) Serving() int { return int(ep.served.Load()) }

// Conns returns the number of open connections.
func (ep *Endpoint) Conns() int {
	ep.mu.Lock()
	defer ep.mu.Unlock()
	return len(ep.conns)
}

// Drain tells every peer that this endpoint accepts no new calls, waits for the calls in flight,
// and closes the connections. When ctx ends, it cuts off the rest. New connections are refused from
// the start of Drain.
func (ep *Endpoint) Drain(ctx context.Context) {
	var wg sync.WaitGroup
	for _, c := range ep.leave(draining) {
		wg.Go(func() { c.drain(ctx) })
	}
	wg.Wait()
}

// leave moves to a later state and returns the open connections.
func (ep *Endpoint) leave(to endpointState) []*Conn {
	ep.mu.Lock()
	defer ep.mu.Unlock()
	ep.state = max(ep.state, to)
	return ep.openLocked()
}

func (ep *Endpoint) stopMaintaining() {
	ep.mu.Lock()
	defer ep.mu.Unlock()
	if ep.maintaining != nil {
		close(ep.maintaining)
	}
}

// Close ends all connections at once and waits for every goroutine, including handlers. Further
// calls do nothing.
func (ep *Endpoint) Close() {
	ep.closeOnce.Do(func() {
		for _, c := range ep.leave(closed) {
			c.Close()
		}
		ep.strangers.Close()
		ep.closePeers()
		ep.stopMaintaining()
		ep.active.Wait()
		ep.workers.stop()
	})
}

func (ep *Endpoint) closePeers() {
	ep.mu.Lock()
	peers := ep.peers
	ep.peers = nil
	ep.mu.Unlock()
	for p := range peers {
		p.Close()
	}
}
