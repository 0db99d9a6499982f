// Package join makes a node a member: it starts gossip, tests that the node is reachable, waits for the
// expected members, and announces that the node serves. It also rejoins, and holds down a node that flaps.
package join

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"sync/atomic"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/membership/gossip"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/node/internal/announce"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport"
	"github.com/meshnode/meshnode/transport/portmux"
)

type Events struct {
	OnFailure   func(error)  // the node had to rejoin its cluster, and was refused
	OnReconnect func()       // see gossip.Events
	OnDatagram  func([]byte) // see gossip.Events
	// BeforeServing runs before the node announces that it serves. It fails only if its context is done.
	BeforeServing func(context.Context) error
}

// Joiner connects gossip to a node's router and announcer.
//
// Invariant: the node announces that it serves only after it has seen the expected members, and has waited for
// their verification and for their votes on its hold-down.
type Joiner struct {
	ctx       context.Context
	cfg       *routing.Config
	events    Events
	router    *routing.Router
	announcer *announce.Announcer
	caller    rpc.Caller
	requested atomic.Int64 // the end of the latest hold-down that confirmHoldDown has seen, in Unix nanoseconds
	// gossiping is a lock whose wait can be canceled. It is held (empty) before Start and during Readvertise.
	gossiping chan struct{}

	// Start sets these. Read them only after the router has a Cluster.
	hasSeeds   bool
	knownPeers int    // number of peers stored by an earlier run
	storeName  string // location of the peer store, for messages
}

// New returns a Joiner whose background work stops when ctx is done.
func New(ctx context.Context, rt *routing.Router, a *announce.Announcer, caller rpc.Caller, events Events) *Joiner {
	return &Joiner{ctx: ctx, cfg: rt.Config(), events: events, router: rt, announcer: a, caller: caller, gossiping: make(chan struct{}, 1)}
}

// Start starts gossip, after adding the node's identity and callbacks to cfg. storeName is the
// location of the peer store, for messages. cfg.Events.OnChange, if set, is called until
// the node begins to stop.
func (j *Joiner) Start(cfg gossip.Config, storeName string) (*gossip.Cluster, error) {
	observe := cfg.Events.OnChange
	onChange := func(s *member.Snapshot) {
		if observe != nil && !j.router.Stopping() { // members that leave together must find each other again
			observe(s)
		}
		j.announcer.ReviewMembers()
		j.router.Update(s)
	}
	j.hasSeeds = len(cfg.Join.Seeds) > 0 || cfg.Join.FindSeeds != nil
	j.knownPeers = len(cfg.Join.KnownPeers)
	j.storeName = storeName
	cfg.Name = j.cfg.Name
	cfg.Profile = gossip.Profile(j.cfg.Profile)
	cfg.Logger = j.cfg.Log
	cfg.RandSeed = j.cfg.Seed
	cfg.Meta.Boot = j.cfg.Boot
	cfg.Meta.Zone = j.cfg.Zone
	cfg.Meta.Labels = j.announcer.Labels()
	cfg.Meta.Level = j.announcer.Level()
	cfg.Meta.Weight = j.cfg.Weight
	cfg.Meta.State = membership.StateJoining
	cfg.Meta.Params = member.TableParams{Partitions: j.cfg.Table.Partitions, SlackPermille: uint16(j.cfg.Table.SlackPermille)}
	cfg.Identify = gossip.IdentifyThrough(j.router.Endpoint)
	cfg.Reach = j.askReach
	cfg.Contact = j.contact
	cfg.Services = func() member.Services { return member.NewServices(j.announcer.Offered()...) }
	cfg.Events = gossip.Events{OnChange: onChange, OnSuspect: j.onSuspect, OnRejoin: j.rejoin, OnDamped: j.onDamped, OnPaused: j.router.SetPaused}
	cfg.Events.OnAck = j.router.Endpoint.ObserveRoundTrip
	cfg.Events.OnReconnect = j.events.OnReconnect
	cfg.Events.OnDatagram = j.events.OnDatagram
	cfg.Events.OnLoss = func(isLossy bool) { _ = j.announcer.Set(member.PacketLoss, isLossy) } // fails only after the node has left
	if j.cfg.TLS != nil {
		cfg.Network = portmux.GossipNetwork(j.cfg.TLS, cfg.Network)
	}
	cluster, err := gossip.New(cfg)
	if err != nil {
		return nil, err
	}
	j.router.SetCluster(cluster)
	if err := cluster.Start(); err != nil {
		return nil, err
	}
	if j.router.Verifier.IsNeeded() {
		j.router.Go(j.router.Verifier.Watch)
	}
	j.gossiping <- struct{}{}
	return cluster, nil
}

// Readvertise restarts gossip at another address, and joins again. The node must have had no other members. Readvertise
// calls setKeys before the new gossip starts.
func (j *Joiner) Readvertise(addr netip.AddrPort, setKeys func() error) (*gossip.Cluster, error) {
	<-j.gossiping
	defer func() { j.gossiping <- struct{}{} }()
	old := j.router.Cluster()
	next, err := old.Successor(addr)
	if err != nil {
		return nil, err
	}
	j.router.SetCluster(next)
	old.Stop()
	j.rejoin()
	if err := setKeys(); err != nil {
		return nil, err
	}
	return next, next.Start()
}

// runningCluster returns the router's Cluster, once that has started.
func (j *Joiner) runningCluster(ctx context.Context) (*gossip.Cluster, error) {
	select {
	case <-j.gossiping:
		defer func() { j.gossiping <- struct{}{} }()
		return j.router.Cluster(), nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// withCluster runs f with the running Cluster, and a context that ends with that Cluster. If Readvertise interrupts f, it runs f again.
func (j *Joiner) withCluster(ctx context.Context, f func(context.Context, *gossip.Cluster) error) error {
	for {
		cluster, err := j.runningCluster(ctx)
		if err != nil {
			return fmt.Errorf("node %s cannot join: %w", j.cfg.Name, err)
		}
		bounded, cancel := context.WithCancel(ctx)
		stop := context.AfterFunc(cluster.Lifetime(), cancel)
		err = f(bounded, cluster)
		stop()
		cancel()
		if j.router.Cluster() == cluster {
			return err
		}
	}
}

func (j *Joiner) onSuspect(name string) {
	if m, ok := j.router.View().Members.Find(name); ok && name != j.cfg.Name { // otherwise it has already been removed
		j.router.Journal.RecordSuspicion(name, m.Boot)
	}
}

// WhyWaiting returns why a started node has not found its cluster, or "".
func (j *Joiner) WhyWaiting() string {
	c := j.router.Cluster()
	if c.Joined() {
		return ""
	}
	if c.Listening() {
		return "it is listening for existing members before it bootstraps a cluster"
	}
	switch err := c.JoinError(); {
	case errors.Is(err, membership.ErrUnreachable), errors.Is(err, member.ErrNameNotReleased):
		return fmt.Sprintf("its cluster has not admitted it: %v", err)
	case errors.Is(err, transport.ErrUnknownCA) && !errors.Is(err, transport.ErrSecret):
		return fmt.Sprintf("it and the running members do not share a CA: %v", err)
	}
	var options []string
	if j.hasSeeds {
		options = append(options, "a seed")
	}
	if j.knownPeers == 1 {
		options = append(options, "the peer in "+j.storeName)
	} else if j.knownPeers > 1 {
		options = append(options, fmt.Sprintf("one of the %d peers in %s", j.knownPeers, j.storeName))
	}
	wanted := "it is looking for " + cmp.Or(strings.Join(options, ", or "), "a seed")
	if refusals := c.PermanentJoinError(); refusals != nil {
		return fmt.Sprintf("%s that admits it; refused by %v", wanted, refusals)
	}
	return wanted + " that answers"
}
