package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/meshnode/meshnode/cmd/meshnode/internal/proxy"
	"github.com/meshnode/meshnode/cmd/meshnode/internal/sidecar"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/outbox"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/telemetry"
	"github.com/meshnode/meshnode/transport"
)

const runLong = `Runs one node until it is told to stop.

The node listens on one port number, in TCP and UDP, for the mesh, the gossip and
the commands of this program. It looks for its seeds (--join) until one answers. Give
all nodes the same ones, the first too: a node passes over its own addresses. It is
ready, and says so in its log, once it has found its cluster and sees as many members
as --bootstrap-expect says.

A node that has nobody to ask, because it has no seeds but itself, listens for a few
seconds (lan 3 s, wan 10 s, local 0.75 s) before it begins a cluster. So it is found if
it was killed and is started again at its address; nothing finds it at another one.
Nodes that start together and find only each other listen for about as long.
--bootstrap is for the first start of the first of several seeds: it begins the cluster
if none of them answers, at once.

SIGINT and SIGTERM make it leave gracefully. It reports that it is not ready, serves
on for --shutdown-delay, gives up its keys, and waits up to --drain-timeout for
in-flight requests. A second signal makes it exit at once, with status 130.

With --tls-cert, --tls-key and --tls-ca all streams are TLS, and whoever has no
certificate of that CA is refused. The certificate must bear the node's name. New
files are noticed within a second; connections that are open stay.

With --data-dir the node keeps its name, its cluster and the peers it knew in a
directory of its own. Started again it needs no --join: it tries those peers, and
while none of them answers it goes on looking rather than begin a second cluster. If
they are gone for good, remove peers.json from the directory and start it once with
--bootstrap. Another --name or --cluster in the same directory is refused, and so is a
second process. The directory is the node's outbox as well: it takes durable calls
('meshnode call --durable'), and says at the start what it recovered. Start the first
nodes with --bootstrap-expect, so that they know each other before they decide who
holds which keys.

With --http the node serves HTTP as well, for programs in any language and for curl:

  curl -d '{"item":"tea"}' 'http://127.0.0.1:7180/v1/call/cart.Add?key=alice'

On loopback it is open to everybody on this machine. On other addresses it wants a
token (--http-token) or, with --tls-cert, certificates of its clients.

With --app a program beside the node serves methods of the mesh, in any language: a
call of cart.Add becomes POST /cart.Add with JSON. Behind -- stands the command that
starts it. Then the node starts it again when it ends, and ends it last. It finds the
port to listen on in PORT, the node in MESHNODE_ADDR and MESHNODE_HTTP, and its bearer
token for the latter in MESHNODE_APP_TOKEN:

  meshnode run --join 127.0.0.1:7101 --http 127.0.0.1:7180 --serve 'cart.*' -- python3 cart.py

Without --serve, the program says itself what it serves, by MessagePack-RPC
(docs/sidecar.md). With --proxy, any HTTP program is sharded as it is: each request goes
to the program beside the node that owns its key (docs/proxy.md):

  meshnode run --join 127.0.0.1:7101 --proxy 127.0.0.1:8080 --route header:X-User -- node app.js

A name can be given to one live process at a time: a second one is refused when
it starts. A process that crashed may come back with its name.`

const runExample = `  meshnode run --name a --join 127.0.0.1:7101
  meshnode run --name b --bind 127.0.0.1:7102 --join 127.0.0.1:7101
  meshnode run --bind 0.0.0.0:7101 --join mesh.internal:7101 --bootstrap-expect 3 --gossip-key @gossip.key
  meshnode run -n a -j m:7101 --gossip-key @gossip.key --tls-ca ca.crt --tls-cert a.crt --tls-key a.key
  meshnode run --name a --bind 127.0.0.1:7101 --join 127.0.0.1:7102 --data-dir /var/lib/meshnode/a
  meshnode run --name a --join 127.0.0.1:7101 --http 127.0.0.1:7180
  MESHNODE_NAME=c MESHNODE_BIND=127.0.0.1:7103 MESHNODE_JOIN=127.0.0.1:7101,127.0.0.1:7102 meshnode run`

// runFlags are the flags of run. Some of them are converted before they go into node.Config.
type runFlags struct {
	node      node.Config
	advertise string
	gossipKey string
	dataDir   string
	socket    string

	orphansAfter time.Duration
	giveUpAfter  time.Duration
	ephemeral    bool
	damping      time.Duration
	clustered    bool // --cluster was given
	tls          tlsFlags
	http         httpFlags
	trace        traceFlags
	app          appFlags
	log          logFlags
}

func newRun(a *app) *cobra.Command {
	f := &runFlags{}
	cmd := &cobra.Command{
		Use:     "run [-- COMMAND...]",
		Short:   "Run one node",
		Long:    runLong,
		Example: runExample,
		Args:    f.app.afterDash,
		RunE: action(func(ctx context.Context, cmd *cobra.Command, _ []string) error {
			f.clustered, f.http.child = cmd.Flags().Changed("cluster"), len(f.app.command) > 0
			return a.runNode(ctx, f)
		}),
	}
	c, flags := &f.node, cmd.Flags()
	flags.StringVarP(&c.Name, "name", "n", "", "`name` of the node, unique in its cluster; without it, that of --data-dir, else the host's name")
	flagOf(cmd, &c.Bind, "bind", "b", defaultAddr, "listen on `ip:port`, in TCP and UDP, or on a name of this host; port 0 takes a free one", parseBind)
	flagOf(cmd, &f.advertise, "advertise", "", "",
		"`host:port` where others reach this node; without it, the bound address or, if that is 0.0.0.0, the one by which it reaches its seeds", parseAdvertise)
	flags.VarP(&list{items: &c.Seeds, check: checkSeed, commas: true}, "join", "j",
		"join by the member at `host:port`, or by those at all addresses of a name; the same for all nodes; several with commas, or the flag again")
	flags.BoolVar(&c.Join.Bootstrap, "bootstrap", false, "begin a cluster if no seed answers at once: for the first start of the first node")
	flags.StringVarP(&c.Cluster, "cluster", "c", node.DefaultCluster, "`name` of the cluster; others are refused")
	flags.StringVarP(&f.dataDir, "data-dir", "d", "", "keep the node's identity, the peers it knew and durable calls in this `directory`, for its next start")
	flags.BoolVar(&f.ephemeral, "ephemeral", false, "the --data-dir does not outlive this process, as in a container without a volume: when it leaves, other nodes take its durable calls that are not due yet")
	flagOf(cmd, &f.orphansAfter, "orphans-after", "", "0s",
		"serve durable calls of keys whose holder is gone after this `time`, without what it alone knew; 0 waits for it", parseWait)
	flagOf(cmd, &f.giveUpAfter, "give-up-after", "", outbox.DefaultGiveUpAfter.String(),
		"a durable call whose method nobody serves becomes a dead letter after this `time`; allow for a rolling upgrade", parseTimeout)
	flags.StringVar(&f.gossipKey, "gossip-key", "", "encrypt gossip with this `key`: base64 as keygen prints it, or @file")
	f.tls.add(cmd)
	flags.BoolVar(&c.Gossip.Insecure, "insecure-gossip", false, "allow TLS without --gossip-key, though anyone can gossip then")
	flags.StringVarP(&c.Zone, "zone", "z", "", "`name` of what fails together with this node, such as a rack; replicas go to others")
	flagOf(cmd, &c.Weight, "weight", "w", "1", "this node's share of the keys relative to others, as a `number` from 0.1 to 100", parseWeight)
	profileFlag(cmd, &c.Profile)
	flagOf(cmd, &c.Join.MinMembers, "bootstrap-expect", "e", "1", "be ready only when `n` members are seen, this one included",
		parseCount(1, 1<<16))
	flags.SetNormalizeFunc(func(_ *pflag.FlagSet, name string) pflag.NormalizedName {
		if name == "expect" { // the short name still works
			name = "bootstrap-expect"
		}
		return pflag.NormalizedName(name)
	})
	flagOf(cmd, &f.damping, "damping", "", "5m",
		"let a node that crashes, or is cut off, again and again own nothing for up to this `time` when it comes back; 0: never", parseWait)
	flags.BoolVar(&c.Observer, "observer", false, "route calls and follow the members, but own no keys")
	flags.BoolVar(&c.Limits.Admission.Adaptive, "adaptive-admission", false, "refuse calls early beyond what the node can serve at a time, which it finds out by itself")
	flags.BoolVar(&c.NoMsgpackRPC, "no-msgpack-rpc", false, "refuse plain MessagePack-RPC clients on the node's port")
	flags.StringVar(&f.socket, "socket", "", "serve MessagePack-RPC at the Unix socket `path` too, for programs of this user, which may serve methods")
	addShutdownFlags(cmd, &c.Limits)
	f.http.add(cmd)
	f.trace.add(cmd)
	f.app.add(cmd)
	f.log.add(cmd)
	return cmd
}

func profileFlag(cmd *cobra.Command, to *membership.Profile) {
	choices := []string{membership.LAN.String(), membership.WAN.String(), membership.Local.String()}
	parse := func(text string) (membership.Profile, error) {
		p, err := membership.ParseProfile(text)
		if err != nil {
			return p, wantOneOf(choices)
		}
		return p, nil
	}
	flagOf(cmd, to, "profile", "", choices[0], "timing of failure detection, by the `kind` of network: lan, wan or local (one machine)", parse)
	completeChoices(cmd, "profile", choices)
}

func (a *app) runNode(ctx context.Context, f *runFlags) error {
	defer rareGarbageCollection()()
	defer sidecar.ReapZombies()()
	cfg, err := a.nodeConfig(ctx, f)
	if err != nil {
		return err
	}
	err = a.runConfig(ctx, f, &cfg)
	var usage *usageError
	if err != nil && f.log.json(a.stderr) && !errors.As(err, &usage) {
		cfg.Logger.Error().Err(err).Msg("the node ended")
		return &failure{err: err, logged: true}
	}
	return err
}

// runConfig runs the node with its data directory open. It frees the port only after it has closed
// the directory.
func (a *app) runConfig(ctx context.Context, f *runFlags, cfg *node.Config) (err error) {
	port := newLastPort()
	defer port.release()
	cfg.Network = port
	if f.dataDir != "" {
		dir, openErr := openDataDir(f.dataDir, cfg, f.clustered)
		if openErr != nil {
			return openErr
		}
		defer func() { err = errors.Join(err, dir.Close()) }()
	}
	traces, err := f.trace.open(ctx, cfg)
	if err != nil {
		return err
	}
	defer traces.close()
	f.http.traced, f.app.proxy.traced = traces.handler, traces.joins()
	n, err := node.New(*cfg)
	if err != nil {
		return badConfig(err)
	}
	cfg.Logger = n.Logger() // from here on, every line names the node
	addProcessMetrics(n)
	f.noteDefaultCluster(cfg)
	var queue rpc.Queue
	if f.dataDir != "" {
		box, openErr := f.openBox(n)
		if openErr != nil {
			n.Close()
			return openErr
		}
		defer func() { err = errors.Join(err, box.Close()) }()
		queue = box
	}
	program, err := f.app.open(ctx, a, n, cfg)
	if err != nil {
		n.Close()
		return err
	}
	ways, shut, err := f.openWays(ctx, a, n, queue, program, cfg)
	if err != nil {
		n.Close()
		shut()
		return err
	}
	defer shut()
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	program.start(ctx, n, port.listens, ways, stop)
	defer program.close()
	if err := badConfig(n.Run(ctx)); err != nil {
		return err
	}
	if err := context.Cause(ctx); !errors.Is(err, context.Canceled) {
		return err
	}
	return nil
}

// noteDefaultCluster says that the default name is shared, unless the user has chosen it.
func (f *runFlags) noteDefaultCluster(cfg *node.Config) {
	if cfg.Cluster == node.DefaultCluster && !f.clustered {
		cfg.Logger.Info().Str("cluster", cfg.Cluster).
			Msg("no --cluster given: whoever else gives none has the same name for theirs, and the two become one if they ever meet")
	}
}

// openWays opens the further ways to the node: HTTP, the proxy for its program, and the socket.
// ways are the variables by which the program finds them. shut closes what was opened, also after
// an error. It waits for the node to end.
func (f *runFlags) openWays(ctx context.Context, a *app, n *node.Node, queue rpc.Queue, program *appSide, cfg *node.Config) (ways map[string]string, shut func(), err error) {
	var server *httpServer
	stopProxy, awaitSocket := func() {}, func() {}
	shut = func() {
		awaitSocket()
		stopProxy()
		server.close()
	}
	if server, err = f.http.serve(ctx, a, n, queue, cfg); err != nil {
		return nil, shut, err
	}
	var front *proxy.Proxy
	if front, stopProxy, err = f.app.proxy.serve(ctx, a, n, program, cfg.Logger); err != nil {
		return nil, shut, err
	}
	n.OnDrain(func(ctx context.Context) { drain(ctx, front, program, server) })
	if awaitSocket, err = serveSocket(f.socket, n, cfg); err != nil {
		return nil, shut, err
	}
	ways = server.appEnv()
	ways["SOCKET"] = f.socket
	return ways, shut, nil
}

// openBox opens the outbox in the data directory and starts it on the node.
func (f *runFlags) openBox(n *node.Node) (*outbox.Box, error) {
	box, err := outbox.Open(filepath.Join(f.dataDir, outboxDir), outbox.Config{
		Logger: n.Logger(), GiveUpAfter: f.giveUpAfter,
		Orphans: outbox.Orphans{ServeAfter: f.orphansAfter}, Ephemeral: f.ephemeral, OnAdd: telemetry.Enqueue,
	})
	if err != nil {
		return nil, err
	}
	if err := box.Start(n); err != nil {
		return nil, errors.Join(err, box.Close())
	}
	return box, nil
}

// nodeConfig returns the node's configuration according to the flags.
func (a *app) nodeConfig(ctx context.Context, f *runFlags) (node.Config, error) {
	cfg := f.node
	cfg.Logger = f.log.logger(a.stderr)
	if cfg.Limits.Damping = f.damping; f.damping == 0 {
		cfg.Limits.Damping = -1
	}
	var err error
	if cfg.Gossip.Key, err = a.gossipKey(f.gossipKey); err != nil {
		return cfg, err
	}
	if cfg.TLS, err = f.tls.load(cfg.Logger); err != nil {
		return cfg, err
	}
	if f.advertise != "" {
		if cfg.Advertise, err = resolveAddr(ctx, f.advertise); err != nil {
			return cfg, err
		}
	}
	return cfg, nil
}

// badConfig turns errors of New or Run about a Config into usage errors. It returns other errors,
// and nil, unchanged.
func badConfig(err error) error {
	for _, known := range []error{node.ErrConfig, membership.ErrConfig, membership.ErrMetaTooLarge} {
		if errors.Is(err, known) {
			return usagef("%w", err)
		}
	}
	return err
}

// gossipKey reads --gossip-key. Errors never contain the key.
func (a *app) gossipKey(arg string) ([]byte, error) {
	if arg == "" {
		return nil, nil
	}
	if !strings.HasPrefix(arg, "@") && arg != "-" {
		arg = strings.TrimSpace(arg)
	}
	text, err := a.load(arg)
	if err != nil {
		return nil, fmt.Errorf("--gossip-key: %w", err)
	}
	key, err := membership.ParseKey(string(text))
	if err != nil {
		return nil, usagef("--gossip-key: %w; 'meshnode keygen' makes one", err)
	}
	return key, nil
}

// resolveAddr resolves "host:port" to "ip:port". It prefers IPv4.
func resolveAddr(ctx context.Context, addr string) (string, error) {
	host, portText, err := net.SplitHostPort(addr)
	if err != nil {
		return "", err
	}
	port, err := strconv.ParseUint(portText, 10, 16)
	if err != nil {
		return "", err
	}
	ips, err := transport.System().Resolve(ctx, host)
	if err != nil {
		return "", failf(rpc.Unavailable, "--advertise %s: %w", addr, err)
	}
	if len(ips) == 0 {
		return "", failf(rpc.NotFound, "--advertise %s: the name has no address", addr)
	}
	first := slices.IndexFunc(ips, netip.Addr.Is4)
	return netip.AddrPortFrom(ips[max(first, 0)], uint16(port)).String(), nil
}
