package node

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/meshnode/meshnode/internal/mesh"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/membership/gossip"
)

// Errors of the lifecycle.
var (
	// ErrStarted means that Start or Run was called a second time.
	ErrStarted = errors.New("node: started already")
	// ErrStopped means that the node was stopped.
	ErrStopped = errors.New("node: stopped")
)

// lifecycle is new, running, stopping and stopped, in this order only.
type lifecycle struct {
	opening sync.Mutex // held while the node opens what shut will close

	mu       sync.Mutex
	started  bool
	stopping bool
	cause    error         // why the node stops, if it was not asked to
	leaving  chan struct{} // closed when stopping is set
	stopped  chan struct{} // closed when stopped
	drains   []func(context.Context)

	drainErr error // the result of Stop; set before stopped is closed

	paused atomic.Bool // the process did not run for a while, and checks that it is still a member
}

func (l *lifecycle) init() { l.leaving, l.stopped = make(chan struct{}), make(chan struct{}) }

// start moves from new to running. If it succeeds, it locks opening.
func (l *lifecycle) start() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.stopping {
		return ErrStopped
	}
	if l.started {
		return ErrStarted
	}
	l.started = true
	l.opening.Lock()
	return nil
}

// stop moves to stopping. Only the first caller gets first as true. running reports whether there
// is something to stop.
func (l *lifecycle) stop() (first, running bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	first, l.stopping = !l.stopping, true
	if first {
		close(l.leaving)
	}
	return first, l.started
}

// fail records why the node stops, if it was not asked to.
func (l *lifecycle) fail(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.cause = err
}

// reason returns why the node stopped: the error that fail recorded, or else err.
func (l *lifecycle) reason(err error) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.cause != nil {
		return l.cause
	}
	return err
}

func (l *lifecycle) isStopping() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.stopping
}

func (l *lifecycle) isStopped() bool {
	select {
	case <-l.stopped:
		return true
	default:
		return false
	}
}

// Start listens, joins the cluster, and returns when the node is ready. A ready node has found a
// seed, if it was given any, and has seen as many members as it expects. Start stops the node again
// if the cluster refuses it (its name is taken, or it has another cluster or key), or if ctx ends
// first. The error says why. ctx does not bound the node's life. Stop ends it, or an older process
// of the same name that turns up later: see Done.
//
// When Start returns, the other members route to the node: all of them in a cluster of up to 64,
// and the seed in a larger one, where the rest follow by gossip. Start skips a member that does not
// accept a connection within ten times Limits.ProbeTimeout, and waits at most 2 s for all of them.
func (n *Node) Start(ctx context.Context) error {
	if err := n.open(ctx); err != nil {
		return err
	}
	if err := n.join(ctx); err != nil {
		return n.giveUp(ctx, err)
	}
	n.routing.awaitRouted(ctx)
	return nil
}

// giveUp ends a start that has failed with err, and returns the reason. That is ErrStopped if the
// start failed because the node was stopped.
func (n *Node) giveUp(ctx context.Context, err error) error {
	if n.life.isStopping() && ctx.Err() == nil {
		<-n.life.stopped // not Close, which would cut a Stop short
		return n.life.reason(ErrStopped)
	}
	n.Close()
	return n.life.reason(err)
}

// Run starts the node and serves until ctx ends, a Leave arrives, or the cluster refuses the node.
// Unlike Start, it looks for its seeds as long as it takes. Meanwhile the node answers that it is
// not ready. When ctx ends, the node leaves gracefully, as Stop describes. Run returns nil if the
// drain completes in time.
func (n *Node) Run(ctx context.Context) error {
	if err := n.open(ctx); err != nil {
		return err
	}
	joining, cancel := context.WithCancel(ctx)
	var join sync.WaitGroup
	defer join.Wait()
	defer cancel()
	refused := make(chan error, 1)
	join.Go(func() {
		if err := n.join(joining); err != nil && joining.Err() == nil && !n.life.isStopping() {
			refused <- err
		}
	})
	select {
	case <-ctx.Done():
	case <-n.life.stopped:
		return n.life.reason(n.life.drainErr)
	case err := <-refused:
		n.Close()
		return n.life.reason(err)
	}
	return n.Stop(context.WithoutCancel(ctx))
}

// Done returns a channel that is closed when the node has stopped, for whatever reason.
func (n *Node) Done() <-chan struct{} { return n.life.stopped }

// Stopping returns a channel that is closed when the node begins to stop, for whatever reason.
func (n *Node) Stopping() <-chan struct{} { return n.life.leaving }

// open opens the port and starts to answer. On an error it closes what it has opened.
func (n *Node) open(ctx context.Context) error {
	if err := n.life.start(); err != nil {
		return err
	}
	bounded, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(n.ctx, cancel)() // Stop waits for what is being opened
	err := n.openLocked(bounded)
	n.life.opening.Unlock()
	if err != nil {
		return n.giveUp(ctx, err)
	}
	return nil
}

// openLocked runs with life.opening held, which keeps shut waiting. So it returns soon after the
// end of ctx, whatever the program's own code does.
func (n *Node) openLocked(ctx context.Context) error {
	port, err := mesh.OpenPort(ctx, n.cfg.Network, n.cfg.Bind)
	if err != nil {
		return err
	}
	n.port.Store(port)
	cluster, err := n.newCluster(ctx, port)
	if err != nil {
		return err
	}
	n.routing.cluster.Store(cluster)
	if err := cluster.Start(); err != nil {
		return err
	}
	n.tasks.Go(func() {
		if err := port.Serve(mesh.StreamHandlers{
			Mesh: n.endpoint.ServeConn, Gossip: cluster.ServeStream,
			MsgpackRPC: n.serving.msgpackRPCStreams(), Refused: n.endpoint.Refused, Member: n.routing.isMember,
			TLS: (*mesh.TLS)(n.cfg.TLS),
		}); err != nil {
			n.log.Error().Err(err).Msg("listener failed")
		}
	})
	n.tasks.Go(func() { n.watch(cluster.Failed()) })
	if n.cfg.TLS != nil {
		n.tasks.Go(n.routing.watchCertificates)
	}
	if n.cfg.Join.PeerStore != nil {
		n.tasks.Go(func() { n.routing.storePeers(n.ctx) })
	}
	n.log.Info().Stringer("addr", n.Addr()).Str("bind", n.cfg.Bind).Str("cluster", n.cfg.Cluster).Msg("listening")
	if n.routing.known.first > 0 {
		n.log.Info().Int("peers", n.routing.known.first).Str("kept_in", n.routing.known.where).
			Msg("joining by the peers that this node knew; it founds no cluster while they are remembered")
	}
	return nil
}

// watch stops the node when membership finds that it must not go on.
func (n *Node) watch(failed <-chan error) {
	select {
	case err := <-failed:
		n.life.fail(fmt.Errorf("node %s must stop: %w", n.cfg.Name, err))
		go n.Close() // in a goroutine, because Close waits for this task
	case <-n.ctx.Done():
	}
}

func (n *Node) newCluster(ctx context.Context, port *mesh.Port) (*gossip.Cluster, error) {
	known, err := n.routing.loadKnownPeers(ctx)
	if err != nil {
		return nil, fmt.Errorf("node %s cannot start: %w", n.cfg.Name, err)
	}
	at, err := n.cfg.chooseAddr(ctx, port.Addr(), known)
	if err != nil {
		return nil, err
	}
	n.routing.chosen.Store(&at)
	if at.why != "" {
		n.log.Info().Stringer("addr", at.addr).Str("why", at.why).Msg("advertising an address of this host; set Advertise (--advertise) for another")
	}
	return gossip.New(gossip.Config{
		Name: n.cfg.Name, Cluster: n.cfg.Cluster, Network: n.gossipNetwork(),
		Packets: port.Packets(), Advertise: at.addr, Profile: n.cfg.Profile, GossipKey: n.cfg.Gossip.Key,
		Meta: membership.Meta{
			Boot: n.boot, Zone: n.cfg.Zone, Weight: n.cfg.Weight,
			State: membership.StateJoining, Protocol: Protocol,
			Params: membership.TableParams{
				Partitions:    n.cfg.Table.Partitions,
				SlackPermille: uint16(n.cfg.Table.SlackPermille),
			},
		},
		Join: membership.JoinConfig{
			Seeds: n.cfg.Seeds, KnownPeers: known,
			Bootstrap: n.cfg.Join.Bootstrap, FreePort: n.cfg.freePort(), OnHost: n.cfg.onHost(),
		},
		Identify: n.routing.identify, Reach: n.routing.askReach, Damping: n.cfg.Limits.Damping,
		Events: gossip.Events{
			OnChange: n.routing.onMembers, OnSuspect: n.routing.onSuspect, OnRejoin: n.joinAgain, OnDamped: n.routing.onDamped, OnPaused: n.routing.onPaused,
		},
		Logger: n.log, RandSeed: n.cfg.Sim.Seed, Planted: n.cfg.Sim.Hooks.Planted(),
	})
}

// join finds a seed, waits for the expected members, and makes the node ready.
func (n *Node) join(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(n.ctx, cancel)() // Stop ends it too
	for {
		if err := n.joinOnce(ctx); err != nil {
			return err
		}
		if n.routing.setReady() {
			break
		}
	}
	n.routing.onDamped() // in case damping was announced meanwhile
	v := n.routing.view.Load()
	n.log.Info().Int("members", len(v.members.Members)).
		Stringer("fingerprint", v.table.Fingerprint()).Msg("ready")
	return nil
}

// joinOnce does everything that must happen before a node is ready.
func (n *Node) joinOnce(ctx context.Context) error {
	cluster := n.routing.cluster.Load()
	if err := cluster.Join(ctx); err != nil {
		return fmt.Errorf("node %s cannot join: %w", n.cfg.Name, err)
	}
	enough := func(v *view) bool { return len(v.members.Members) >= n.cfg.Join.MinMembers }
	if err := n.routing.waitView(ctx, enough); err != nil {
		return fmt.Errorf("node %s: %s: %w", n.cfg.Name, n.routing.why(n.routing.view.Load()), err)
	}
	// A node that announces that it serves gets calls, so it must know the other nodes that serve.
	if err := n.routing.waitProofs(ctx, cluster); err != nil {
		return fmt.Errorf("node %s: %s: %w", n.cfg.Name, n.routing.why(n.routing.view.Load()), err)
	}
	if err := n.routing.waitDamped(ctx, cluster); err != nil {
		return fmt.Errorf("node %s: %s: %w", n.cfg.Name, n.routing.why(n.routing.view.Load()), err)
	}
	if err := n.routing.announce(cluster); err != nil {
		return err
	}
	// The members seen first may not serve yet. A table without the others would give their keys to
	// the few.
	complete := func(v *view) bool {
		return n.routing.placed(v) && (v.pending() == "" || n.routing.prover.late.Load()) || !cluster.Joined()
	}
	if err := n.routing.waitView(ctx, complete); err != nil {
		return fmt.Errorf("node %s: %s: %w", n.cfg.Name, n.routing.why(n.routing.view.Load()), err)
	}
	return nil
}

// fail stops the node because of an error that no caller waits for.
func (n *Node) fail(err error) {
	n.life.fail(err)
	n.log.Error().Err(err).Msg("this node must stop")
	go n.Close() // in a goroutine, because Close waits for the task that calls fail
}
