package membership

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"strings"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/observability/slogbridge"
	"github.com/meshnode/meshnode/membership/gossip"
	"github.com/meshnode/meshnode/membership/internal/endpoint"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/transport"
	"github.com/meshnode/meshnode/transport/mtls"
	"github.com/meshnode/meshnode/transport/mux"
	"github.com/meshnode/meshnode/transport/portmux"
)

// Config configures a member for Join. Only Name is required.
type Config struct {
	// Name is unique in the cluster: 1 to 128 bytes of printable ASCII without spaces and slashes.
	Name string
	// Cluster is the cluster's name. Members with different names reject each other. The default is
	// "meshnode", but an Insecure member beyond loopback must set it.
	Cluster string
	// Zone is shown to the other members: at most 128 bytes of printable UTF-8.
	Zone string
	// Labels are shown to the other members; see Cluster.SetLabels.
	Labels map[string]string

	// Bind is the "ip:port" at which the member listens, in TCP and UDP. The default is
	// "127.0.0.1:0", a free port that only this machine can reach.
	Bind string
	// Advertise is the address at which the other members reach this one. The default is the bound
	// address, so it is required if Bind is on all interfaces, as ":7946" is.
	Advertise netip.AddrPort
	// Seeds are the "ip:port" or "host:port" of some members. All members can have the same list,
	// because each skips its own address. Join waits until another of them is up. A member that
	// lists no other seed starts a new cluster.
	Seeds []string
	// Bootstrap starts a new cluster if no seed answers at once. Use it only for the first start of
	// the first member: one that restarts with it during a network partition forms a second cluster.
	Bootstrap bool

	// Profile selects the timings. All members should have the same one. The default is LAN.
	Profile Profile
	// Secret authenticates and encrypts all traffic on the member's port. It is the text that "meshnode keygen" prints, or
	// FormatKey(GenerateKey()), and the same on all members. During a rotation, a second secret follows after white space: the
	// member presents the first, and accepts both; see Cluster.SetSecret. It excludes GossipKey, TLS and Insecure.
	//
	// A member whose Bind or Advertise is not on loopback needs Secret, TLS or Insecure.
	Secret string
	// Insecure lets a member listen beyond loopback without a Secret or TLS. Anyone who reaches its port can then call its
	// Handler, even with a GossipKey.
	Insecure bool
	// GossipKey encrypts and authenticates only gossip; see GenerateKey. All members must have the same one.
	GossipKey []byte
	// TLS requires mutual TLS on all connections. Its certificate must contain Name, unless it has Identities. It needs a
	// GossipKey, because TLS does not protect the packets of gossip.
	TLS *transport.TLS

	// OnChange is called with each new snapshot, in order and on one goroutine, possibly before Join
	// returns. While it blocks, snapshots are skipped, but never the latest. Stop does not wait for
	// it, and a panic is logged. Snapshot.EventsSince tells what has changed. It may be nil.
	OnChange func(*Snapshot)
	// Handler serves the calls and streams that others make to this member's address; see
	// Cluster.Endpoint. If it is nil, they are rejected.
	Handler transport.Handler

	// Network opens the sockets. The default is transport.System.
	Network transport.Network
	// Logger reports joins, failures and rejected peers.
	// The zero value writes warnings and errors to slog.Default(), and zerolog.Nop() is silent.
	Logger zerolog.Logger
}

// setDefaults also validates what it can without the network, and sets TLS to the credentials that Secret stands for. Its
// errors wrap ErrConfig.
func (cfg *Config) setDefaults() (err error) {
	cfg.Bind = cmp.Or(cfg.Bind, "127.0.0.1:0")
	if cfg.Network == nil {
		cfg.Network = transport.System()
	}
	if _, _, err := net.SplitHostPort(cfg.Bind); err != nil {
		return fmt.Errorf("%w: Bind is %q; want ip:port, such as 127.0.0.1:7946", ErrConfig, cfg.Bind)
	}
	if cfg.TLS != nil && len(cfg.GossipKey) == 0 {
		return fmt.Errorf("%w: TLS without a GossipKey would leave gossip over UDP open to anyone", ErrConfig)
	}
	if cfg.TLS, err = cfg.protection().Credentials(); err != nil {
		return fmt.Errorf("%w: %w", ErrConfig, err)
	}
	cfg.Cluster = cmp.Or(cfg.Cluster, "meshnode")
	cfg.GossipKey = bytes.Clone(cfg.GossipKey)
	return errors.Join(member.CheckNames(cfg.Name, cfg.Cluster), member.CheckZone(cfg.Zone))
}

func (cfg *Config) protection() *gossip.Protection {
	p := &gossip.Protection{
		Bind: cfg.Bind, Cluster: cfg.Cluster, Secret: cfg.Secret, TLS: cfg.TLS, HasGossipKey: len(cfg.GossipKey) > 0, Insecure: cfg.Insecure,
	}
	if cfg.Advertise.IsValid() {
		p.Advertise = cfg.Advertise.String()
	}
	return p
}

// gossipKeys returns the keys in use, the primary first. Call setDefaults first.
func (cfg *Config) gossipKeys() [][]byte {
	if len(cfg.GossipKey) == 0 {
		return mtls.GossipKeys(cfg.TLS)
	}
	return [][]byte{cfg.GossipKey}
}

// Join listens, and returns once a seed has admitted this member or it has started a new cluster.
// It retries seeds that do not answer until ctx is done. ctx does not limit how long the member
// runs: the caller must call Stop, after Leave for a graceful exit.
//
// The error wraps [ErrConfig] for an invalid cfg. It wraps [ErrNameTaken], [ErrClusterMismatch] or
// [ErrGossipKeyMismatch] if the cluster rejects this member, [transport.ErrSecret] if the seeds have another secret, and [ErrProtocolMismatch] if the seeds are
// nodes of package node, which admit only other nodes.
func Join(ctx context.Context, cfg Config) (*Cluster, error) {
	cfg.Logger = slogbridge.OrDefault(cfg.Logger)
	if err := cfg.setDefaults(); err != nil {
		return nil, err
	}

	seed := uint64(time.Now().UnixNano())
	boot := member.NewBootID(time.Now(), rand.New(rand.NewPCG(seed, 0)))
	l, err := openListener(ctx, &cfg, boot)
	if err != nil {
		return nil, err
	}
	c, err := newCluster(l, &cfg, boot, seed)
	if err != nil {
		l.close()
		return nil, err
	}

	if err = c.gossip.Start(); err == nil {
		l.serve(c.gossip.ServeStream)
		cfg.protection().WarnIfOpen(cfg.Logger)
		err = c.gossip.Join(ctx)
	}
	if err != nil {
		c.Stop()
		return nil, err
	}
	return c, nil
}

// newCluster returns the Cluster that gossips on the port of l. Its errors wrap ErrConfig.
func newCluster(l *listener, cfg *Config, boot, seed uint64) (*Cluster, error) {
	advertise := cmp.Or(cfg.Advertise, l.port.Addr())
	if advertise.Addr().IsUnspecified() {
		return nil, fmt.Errorf("%w: other members cannot reach %v; set Advertise to an address of this host", ErrConfig, advertise)
	}
	network := cfg.Network
	if cfg.TLS != nil {
		network = portmux.GossipNetwork(cfg.TLS, network)
	}
	changed := make(chan struct{}, 1)
	freePort := strings.HasSuffix(cfg.Bind, ":0") && !cfg.Advertise.IsValid()
	labels, err := member.NewLabels(cfg.Labels)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	var gossipKey []byte
	keys := cfg.gossipKeys()
	if len(keys) > 0 {
		gossipKey = keys[0]
	}
	inner, err := gossip.New(gossip.Config{
		Name:      cfg.Name,
		Cluster:   cfg.Cluster,
		Meta:      member.Meta{Boot: boot, Zone: cfg.Zone, Labels: labels},
		Network:   network,
		Packets:   l.port.Packets(),
		Advertise: advertise,
		Join:      member.JoinConfig{Seeds: cfg.Seeds, Bootstrap: cfg.Bootstrap, FreePort: freePort},
		Identify:  gossip.IdentifyThrough(l.endpoint),
		Profile:   gossip.Profile(cfg.Profile),
		GossipKey: gossipKey,
		Events:    gossip.Events{OnChange: func(*Snapshot) { pause.Wake(changed) }},
		Logger:    cfg.Logger,
		RandSeed:  seed,
	})
	if err == nil && len(keys) > 1 {
		err = inner.SetKeys(keys)
	}
	if errors.Is(err, ErrConfig) {
		return nil, err
	} else if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	c := &Cluster{gossip: inner, listener: l, tls: cfg.TLS, addr: endpoint.Unmap(advertise), stopping: make(chan struct{})}
	if cfg.OnChange != nil {
		go c.notify(changed, cfg.OnChange)
	}
	return c, nil
}

// listener is the port of a member that runs without a node. Its endpoint serves Config.Handler, and
// performs the handshakes by which members identify each other.
//
// Invariant: after close, no socket is open and none of its goroutines runs.
type listener struct {
	port     *portmux.Port
	endpoint *mux.Endpoint
	log      zerolog.Logger
	serving  sync.WaitGroup
}

func openListener(ctx context.Context, cfg *Config, boot uint64) (*listener, error) {
	var handler mux.Handler
	if serve := cfg.Handler; serve != nil {
		handler = mux.OwningFunc(func(in *mux.Incoming) { serve.ServeCall((*transport.Incoming)(in)) })
	}
	endpoint, err := mux.NewEndpoint(mux.Config{
		Name:    cfg.Name,
		Cluster: cfg.Cluster,
		Handler: handler,
		TLS:     cfg.TLS,
		Network: cfg.Network,
		Logger:  cfg.Logger,
		Boot:    boot,
		KeyIDs:  func() []uint64 { return gossip.KeyIDs(cfg.gossipKeys()) },
	})
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	port, err := portmux.Open(ctx, cfg.Network, cfg.Bind)
	if err != nil {
		endpoint.Close()
		return nil, fmt.Errorf("membership: %w", err)
	}
	return &listener{port: port, endpoint: endpoint, log: cfg.Logger}, nil
}

// serve accepts connections until close, and passes those of gossip to serveGossip.
func (l *listener) serve(serveGossip func(net.Conn)) {
	handlers := l.endpoint.PortHandlers()
	handlers.Gossip = serveGossip
	l.serving.Go(func() {
		if err := l.port.Serve(handlers); err != nil {
			l.log.Error().Err(err).Msg("listener failed")
		}
	})
}

func (l *listener) close() {
	l.endpoint.Close() // first, because the port waits for the endpoint's connections
	if err := l.port.Close(); err != nil {
		l.log.Warn().Err(err).Msg("closing the port")
	}
	l.serving.Wait()
}
