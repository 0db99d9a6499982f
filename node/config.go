package node

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"strings"
	"time"

	"github.com/meshnode/meshnode/node/internal/caller"
	"github.com/meshnode/meshnode/node/internal/routing"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node/internal/advertise"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport"
)

// Defaults of Config.
const (
	DefaultCluster      = "meshnode"
	DefaultBind         = "127.0.0.1:0"
	DefaultCallTimeout  = caller.DefaultTimeout
	DefaultDrainTimeout = 10 * time.Second
)

// ErrConfig means that New cannot use a Config. The message names the field and how to mend it.
var ErrConfig = errors.New("node: bad configuration")

// Config describes a node and the cluster that it joins. The zero value is a node on a free
// loopback port, named after the host, that joins nobody.
type Config struct {
	// Name is unique in the cluster: 1 to 128 printable ASCII characters without spaces and
	// slashes. Empty: the host's name.
	Name string
	// Cluster keeps apart clusters that can reach each other. Empty: DefaultCluster.
	Cluster string
	// Bind is the "ip:port" to listen on with TCP and UDP, or "host:port" with a name of this host.
	// Port 0 takes any free port. Empty: DefaultBind.
	Bind string
	// Advertise is the "ip:port" where others reach this node. Empty: the bound address. If that is
	// 0.0.0.0 or ::, it is the address of this host from which packets go to the first seed or
	// remembered peer on another host. Without any, it is the host's first address that is not
	// loopback. The log says which address was chosen, and why.
	Advertise string
	// Seeds are members to join by: "ip:port", or "host:port" for every address of a name. Give all
	// nodes the same seeds, including the first node: a node skips its own addresses. A node
	// without other seeds listens for its cluster before it founds one: 3 s with the profile LAN,
	// 10 s with WAN and 0.75 s with Local. It is not ready meanwhile. A node on a free port does
	// not listen, because no member can know that port. Nodes that start together and find only
	// each other listen for about as long.
	Seeds []string
	// Join says when the node is ready, and when it may found a cluster.
	Join Join
	// Observer makes a node that routes calls and follows the members, but owns no keys and serves
	// no calls to rpc.Any. It is meant for gateways and load generators.
	Observer bool
	// Zone names the failure domain of this node: at most membership.MaxZone bytes of printable
	// text. May be empty.
	Zone string
	// Weight is this node's share relative to others, 0.1 to 100. 0 means 1.
	Weight float64
	// Profile tunes failure detection to the network. Zero: LAN.
	Profile membership.Profile
	// Gossip protects what the members tell each other.
	Gossip Gossip
	// TLS encrypts every stream of the mesh and of gossip, with certificates on both sides. This
	// node's certificate must bear its name. Either all members use TLS or none. Gossip.Key alone
	// protects gossip over UDP. Nil: plain streams.
	TLS *transport.TLS
	// Table holds the parameters of the ownership table, which must be the same on all members.
	Table router.Params
	// NoMsgpackRPC refuses plain MessagePack-RPC clients. Otherwise they may call every method of
	// the mesh through this node's port.
	NoMsgpackRPC bool
	// Calls is the policy for this node's calls where their methods say nothing.
	Calls rpc.CallPolicy
	// Limits bound what peers can do to this node: timeouts, admission, outliers, bytes.
	Limits Limits
	// Interceptors run around the calls that the node makes and serves.
	Interceptors Interceptors
	// Network provides the sockets. Nil: the operating system.
	Network transport.Network
	// Logger receives the node's log. Zero: nothing is logged.
	Logger zerolog.Logger
}

// Join says when a node is ready, and when it may found a cluster.
type Join struct {
	// Bootstrap makes a node found a cluster at once if none of its seeds answers in the first
	// round. It is for the first start of the first node. It has no effect on a node that remembers
	// peers. Otherwise such a node, restarted where it cannot reach the others, would own all keys
	// a second time.
	Bootstrap bool
	// MinMembers is how many members, this one included, the node must see before it is ready. 0
	// means 1.
	MinMembers int
	// PeerStore keeps the peers of this node for its next start. A node with known peers joins by
	// them as well as by its seeds. It does not found a cluster while none of them answers. Nil:
	// nothing is kept.
	PeerStore PeerStore
}

// Gossip protects what the members tell each other.
type Gossip struct {
	// Key encrypts gossip: 16, 24 or 32 bytes, the same on all members. membership.GenerateKey
	// makes one, and ParseKey reads what "meshnode keygen" prints. Empty: no encryption.
	Key []byte
	// Insecure allows TLS without a Key.
	Insecure bool
}

// Interceptors run around calls. The first of each list is the outermost.
type Interceptors struct {
	Client []rpc.ClientInterceptor // around the calls that the node makes
	Server []rpc.ServerInterceptor // around those that it serves
	// Skip reports whether a call needs none of the client interceptors, so that it is made without
	// them. It is for interceptors that care for few calls, such as that of package telemetry. Nil:
	// all calls go through them.
	Skip func(ctx context.Context, call *rpc.Call) bool
}

// Limits bound time and memory. Zero fields mean the defaults.
type Limits struct {
	DrainTimeout time.Duration // how long Stop and Run let a leaving node finish; default 10 s
	// ShutdownDelay is how long a stopping node reports that it is not ready while it still owns
	// and serves its keys, so that load balancers can take it out of rotation. DrainTimeout starts
	// after it. Default 0.
	ShutdownDelay time.Duration
	// ProbeTimeout is how long a node may take to answer before another owner of the key is asked.
	// That owner takes over if it gets no answer for as long either. Default 50 ms with the
	// profiles LAN and Local, 500 ms with WAN. Negative: no other owner is ever asked.
	ProbeTimeout time.Duration
	// Damping is the longest time for which a node owns nothing because it has crashed, or was cut
	// off, and come back repeatedly. The time begins with ten probe intervals at the second return
	// within 600 intervals, and doubles with each further one. After 600 intervals without a crash,
	// earlier ones are forgotten. Default 5 min. Negative: no damping.
	Damping time.Duration
	// Admission limits the calls that the node serves at the same time.
	Admission Admission
	// Outliers says when calls to any node avoid peers that answer badly.
	Outliers Outliers
	// Transport bounds what peers can cost: sizes, in-flight calls, windows, timeouts. Its defaults
	// are those of package transport.
	Transport transport.Limits
}

func bad(format string, args ...any) error {
	return fmt.Errorf("%w: %w", ErrConfig, fmt.Errorf(format, args...))
}

// withDefaults fills in empty fields and checks what this package alone can check.
func (c Config) withDefaults() (Config, error) {
	if c.Name == "" {
		host, err := os.Hostname()
		if err != nil {
			return c, bad("no name given and the host has none: %w", err)
		}
		c.Name = host
	}
	if strings.Contains(c.Name, "/") {
		return c, bad("node name %q; want printable ASCII without spaces and slashes", c.Name)
	}
	if c.Cluster == "" {
		c.Cluster = DefaultCluster
	}
	if err := membership.CheckZone(c.Zone); err != nil {
		return c, bad("%w", err)
	}
	if c.Bind == "" {
		c.Bind = DefaultBind
	}
	if c.Network == nil {
		c.Network = transport.System()
	}
	if c.Weight == 0 {
		c.Weight = 1
	}
	// The table keeps thousandths, and gossip must announce the same weight.
	c.Weight = math.Round(c.Weight*1000) / 1000
	if !(c.Weight >= router.MinWeight && c.Weight <= router.MaxWeight) {
		return c, bad("weight %v; want %v to %v", c.Weight, router.MinWeight, router.MaxWeight)
	}
	if c.TLS != nil && len(c.Gossip.Key) == 0 && !c.Gossip.Insecure {
		return c, bad("TLS without a gossip key, which leaves gossip over UDP open to anyone; " +
			"set Gossip.Key (--gossip-key), or Gossip.Insecure (--insecure-gossip) if that is meant")
	}
	if c.Join.MinMembers < 0 {
		return c, bad("expect %d members; want 0 or more", c.Join.MinMembers)
	}
	if c.Limits.DrainTimeout <= 0 {
		c.Limits.DrainTimeout = DefaultDrainTimeout
	}
	if c.Limits.ProbeTimeout == 0 {
		c.Limits.ProbeTimeout = routing.DefaultProbeTimeout(c.Profile)
	}
	if err := c.Table.Validate(); err != nil {
		return c, bad("%w", err)
	}
	c.Table = c.Table.WithDefaults()
	if c.Advertise != "" {
		if _, err := advertise.Parse(c.Advertise); err != nil {
			return c, bad("%w", err)
		}
	}
	return c, nil
}

// Outliers says when a peer is ejected: for a while it gets no calls to any node. Zero fields mean
// the defaults.
type Outliers struct {
	Failures int           // failures in a row that eject a peer; default 5
	Interval time.Duration // time between comparisons; default 5 s
	Volume   uint64        // calls in an interval that a peer needs to be compared; default 50
	Sigmas   float64       // standard deviations below the mean success rate that eject a peer; default 1.9
	Slower   float64       // multiple of the median latency that ejects a peer; default 5
	Base     time.Duration // length of the first ejection; default 5 s
	Most     time.Duration // length of the longest ejection; default 5 min
	Share    float64       // largest share of the peers that may be ejected at a time; default a third
}

// Admission configures adaptive admission: for each service, the node finds how many calls it can
// serve at a time. It refuses calls beyond that limit at once, with ResourceExhausted and a time
// after which to try again. Refused calls are never executed. Sheddable calls are refused first,
// critical ones last. Inline methods, streams, rpc.Unlimited methods and the mesh's own methods are
// not limited.
type Admission struct {
	Adaptive bool
	// Min and Max bound the limit, which starts at Initial. Zeros mean 4, 64 and 8192.
	Min, Initial, Max int
}

// KnownPeer is another member, as it is remembered.
type KnownPeer = membership.KnownPeer

// PeerStore keeps the known peers of a node for its next start. With them the node finds its
// cluster again without seeds. See Join.PeerStore.
type PeerStore interface {
	// Load returns the peers as last remembered. Start or Run calls it once, and waits for it
	// until their context ends or the node is stopped. The node does not change the slice. It
	// ignores peers that cannot be tried, and those beyond membership.MaxKnownPeers.
	Load() []KnownPeer
	// Save replaces everything that was remembered. peers has at most membership.MaxKnownPeers, with those
	// most likely to be there first, and the slice is the callee's. The node calls Save after
	// the peers have changed, at most once a second and once at the end. All calls come from one
	// goroutine, and none begins after the node has stopped. Save may block. Stop waits for it
	// within its context and Limits.DrainTimeout, but for a second at least. After an error it is
	// called again.
	Save(peers []KnownPeer) error
	// String says where the peers are kept, such as a path. Messages use it.
	String() string
}
