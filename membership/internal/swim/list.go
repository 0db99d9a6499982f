// Package swim is the adapter for hashicorp/memberlist, and the only package that imports it.
//
// Besides memberlist's API, it relies on internals that memberlist does not promise to keep:
//
//   - the text of log lines, the only report of failed probes (log.go);
//   - the wire format, to read member state with a push/pull, to forge suspect, dead and alive
//     messages, and to drop duplicates (wire.go, pushpull.go, forge.go, dedup.go);
//   - unexported fields: the broadcast queue, the incarnation counter and a member's state (layout.go, memberlist.go).
//
// contract_test.go checks each of these against the real library, so an incompatible upgrade fails
// the tests of this package. An application may link another version, so New also checks the fields.
package swim

import (
	"bytes"
	"context"
	"errors"
	"log"
	"net"
	"net/netip"
	"reflect"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/membership/internal/timing"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/transport"
	"github.com/meshnode/meshnode/transport/connlimit"
)

var (
	// ErrStopped is returned by operations on a List that has been shut down.
	ErrStopped = errors.New("membership: not running")
	// ErrTombstone is what Delegate.Admit returns for a process that has left. Such rejections are
	// routine and are logged at debug level.
	ErrTombstone = errors.New("membership: the process has left the cluster")

	errBadState = errors.New("membership: bad state exchange")
)

// Node is memberlist's state for one member.
type Node struct {
	Name        string
	Addr        netip.AddrPort
	Meta        []byte // see member.DecodeMeta
	Incarnation uint32 // set only by LocalState, RemoteState and Lookup
	Health      member.Health
}

func (n *Node) Live() bool {
	return n.Health == member.HealthAlive || n.Health == member.HealthSuspect
}

// Config configures a List. Fields that gossip.Config also has mean the same here.
type Config struct {
	Name      string
	Cluster   string
	Boot      uint64 // determines the first incarnation
	Advertise netip.AddrPort
	Key       []byte // nil disables encryption
	Network   transport.Network
	Packets   net.PacketConn
	Timing    *timing.Config
	Logger    zerolog.Logger
	Delegate  Delegate
	Budget    *connlimit.Budget
}

// List is a memberlist on the node's shared port. Apart from MuteLog, its methods may be called
// only after Start has succeeded, and are then safe for concurrent use.
type List struct {
	cfg       Config
	layout    layout
	codec     codec
	log       *logWriter
	transport *netTransport

	// Set by Start.
	ml    gossiper
	queue *broadcasts
}

// gossiper is a *memberlist.Memberlist, whose B-tree the packages that reach a List need not compile.
type gossiper interface {
	Join(existing []string) (int, error)
	Ping(node string, addr net.Addr) (time.Duration, error)
	UpdateNode(timeout time.Duration) error
	LocalNode() *memberlist.Node
	GetHealthScore() int
	Leave(timeout time.Duration) error
	Shutdown() error
}

// New returns a List that has not started. Canceling ctx aborts its network operations. The error
// is ErrKey, or that of CheckMemberlist.
func New(ctx context.Context, cfg Config) (*List, error) {
	layout, err := layoutOf(reflect.TypeFor[memberlist.Memberlist]())
	if err != nil {
		return nil, err
	}
	codec, err := newCodec(cfg.Cluster, cfg.Key)
	if err != nil {
		return nil, err
	}
	l := &List{cfg: cfg, layout: layout, codec: codec, log: newLogWriter(cfg.Logger), transport: newTransport(ctx, &cfg)}
	l.log.onTCPOnly = cfg.Delegate.OnTCPOnly
	l.log.onSuspect = cfg.Delegate.OnSuspect
	l.log.onRefute = cfg.Delegate.OnRefute
	cfg.Budget.Add(l.transport.inbound)
	return l, nil
}

// Start starts memberlist with this node as its only member. If it succeeds, the caller must call
// Shutdown.
func (l *List) Start() error {
	conf := l.memberlistConfig()
	ml, err := memberlist.Create(conf)
	if err != nil {
		_ = l.transport.Shutdown()
		return err
	}
	l.ml, l.queue = ml, l.layout.broadcastsOf(ml, conf.UDPBufferSize)
	if err := l.layout.setIncarnation(ml, firstIncarnation(l.cfg.Boot)); err != nil {
		return errors.Join(err, ml.Shutdown())
	}
	// Read packets only now that memberlist has its own state. Otherwise it would adopt stale gossip
	// about a previous process with this name as that state.
	l.transport.reader.Go(l.transport.readPackets)
	return nil
}

// memberlistConfig returns memberlist's LAN defaults with this node's settings.
func (l *List) memberlistConfig() *memberlist.Config {
	cfg := &l.cfg
	t := l.cfg.Timing
	d := callbacks{l.cfg.Delegate, l}
	conf := memberlist.DefaultLANConfig()
	conf.Name = cfg.Name
	conf.Label = cfg.Cluster
	conf.Keyring = l.codec.keys
	conf.BindAddr = cfg.Advertise.Addr().String()
	conf.BindPort = int(cfg.Advertise.Port())
	conf.AdvertiseAddr = conf.BindAddr
	conf.AdvertisePort = conf.BindPort
	conf.Transport, conf.Logger = l.transport, log.New(l.log, "", 0)
	conf.Delegate = d
	conf.Events = d
	conf.Alive = d
	conf.Merge = d
	conf.Conflict = d
	conf.Ping = d
	conf.ProbeInterval = t.ProbeInterval
	conf.ProbeTimeout = t.ProbeTimeout
	conf.GossipInterval = t.GossipInterval
	conf.GossipNodes = t.GossipNodes
	conf.PushPullInterval = t.PushPullInterval
	conf.TCPTimeout = t.StreamTimeout
	conf.GossipToTheDeadTime = t.DeadRetention
	conf.IndirectChecks = t.IndirectChecks
	conf.RetransmitMult = t.RetransmitMult
	conf.SuspicionMult = t.SuspicionMult
	conf.SuspicionMaxTimeoutMult = t.SuspicionMaxMult
	conf.AwarenessMaxMultiplier = t.AwarenessMaxMult
	// A dead member's name can be reused at another address immediately: the new process has
	// already checked that the previous one does not answer. With a delay, nodes that learned of
	// the death at different times would disagree.
	conf.DeadNodeReclaimTime = time.Millisecond
	// Compression costs more time than it saves for a few small messages.
	conf.EnableCompression = false
	conf.HandoffQueueDepth = 4096
	conf.DelegateProtocolMin = delegateVersion
	conf.DelegateProtocolMax = delegateVersion
	conf.DelegateProtocolVersion = delegateVersion
	return conf
}

// ServeStream passes an inbound stream to memberlist, which closes it. It blocks only until
// memberlist has accepted the stream.
func (l *List) ServeStream(conn net.Conn) { l.transport.accept(conn) }

// PushPull exchanges full state with the process at addr, as a join: both sides call
// Delegate.AdmitMerge and exchange their Delegate.JoinState. The peer merges the state only after
// it has replied.
func (l *List) PushPull(name string, addr netip.AddrPort) error {
	if l.stopped() {
		return ErrStopped
	}
	// Given a name and a literal address, memberlist does no DNS lookup.
	_, err := l.ml.Join([]string{name + "/" + addr.String()})
	return err
}

// Ping sends one UDP ping and waits up to the probe timeout for the ack.
func (l *List) Ping(name string, addr netip.AddrPort) error {
	if l.stopped() {
		return ErrStopped
	}
	_, err := l.ml.Ping(name, net.UDPAddrFromAddrPort(addr))
	return err
}

// Measure is like Ping, but reports an ack to Delegate.OnAck.
func (l *List) Measure(name string, addr netip.AddrPort) {
	if l.stopped() {
		return
	}
	if roundTrip, err := l.ml.Ping(name, net.UDPAddrFromAddrPort(addr)); err == nil {
		l.cfg.Delegate.OnAck(name, roundTrip)
	}
}

// maxUpdateTries limits the retries of UpdateMeta. A peer can push this node's incarnation to its
// maximum, and memberlist then drops every update.
const maxUpdateTries = 100

// UpdateMeta queues Delegate.Meta for gossip with a new incarnation, and reports whether memberlist
// applied it. Calls must not overlap, and must not start after Leave.
func (l *List) UpdateMeta() bool {
	for i := 0; i < maxUpdateTries && !l.stopped(); i++ {
		// Do not wait for the broadcast. The error only says that it has not been sent yet.
		_ = l.ml.UpdateNode(time.Nanosecond)
		// memberlist picks the update's incarnation before it takes its lock. A refutation in
		// between repeats the old metadata with a higher one, and the update is silently dropped.
		if bytes.Equal(l.ml.LocalNode().Meta, l.cfg.Delegate.Meta()) {
			return true
		}
	}
	return false
}

// Leave broadcasts that this node is leaving, and waits up to timeout until the message is sent. It
// panics after Shutdown.
func (l *List) Leave(timeout time.Duration) error { return l.ml.Leave(timeout) }

// Shutdown stops memberlist and closes all streams. The packet socket stays open.
func (l *List) Shutdown() error { return l.ml.Shutdown() }

// MuteLog discards memberlist's further log lines. Its timers can still fire after Shutdown.
func (l *List) MuteLog() { l.log.muted.Store(true) }

func (l *List) stopped() bool { return l.transport.ctx.Err() != nil }

func (l *List) Stats() member.GossipStats {
	t := l.transport
	return member.GossipStats{
		PacketsSent: t.sent.Load(), PacketsReceived: t.received.Load(),
		BytesSent: t.sentBytes.Load(), BytesReceived: t.receivedBytes.Load(),
		HealthScore: l.ml.GetHealthScore(),
	}
}
