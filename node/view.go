package node

import (
	"cmp"
	"context"
	"crypto/x509"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/mesh"
	"github.com/meshnode/meshnode/internal/traffic/balance"
	"github.com/meshnode/meshnode/internal/traffic/outlier"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/membership/gossip"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
)

// view is what the node routes by: the members and the table at one moment. It is immutable, and a
// newer one replaces it.
//
// Invariant: changed is closed exactly when a newer view is in place. peers has the other members,
// each as members describes it.
type view struct {
	placements
	members *membership.Snapshot
	peers   map[string]*peer // all members but this node
	ready   bool             // this node may route and serve keyed calls
	joined  bool             // it was ready once, and owns what the tables say
	changed chan struct{}
}

// peer is one other member.
type peer struct {
	*mesh.Peer
	boot  uint64
	state membership.State
	proof proof
	chain []*x509.Certificate // the certificates that prove it
	doubt string              // why it is not proven; empty: it was not asked yet
	link  *link
	load  *balance.Node // for calls that may go to several nodes
}

// isMember reports whether a live member has this address.
func (r *routing) isMember(addr netip.Addr) bool {
	v := r.view.Load()
	return v != nil && slices.ContainsFunc(v.members.Members, func(m membership.Member) bool { return m.Addr.Addr() == addr })
}

// onMembers handles a new snapshot. Membership calls it from one goroutine, in order.
func (r *routing) onMembers(s *membership.Snapshot) {
	if !r.life.isStopping() { // members that leave together must find each other again
		r.known.observe(s)
	}
	r.viewMu.Lock()
	defer r.viewMu.Unlock()
	old := r.view.Load()
	r.departed.note(old.members, s)
	if r.cfg.Sim.Hooks.Accounts() {
		r.journal.members(old.members.Members, s.Members)
	}
	r.replaceLocked(old, s, r.peersOf(s, old))
}

// replaceLocked replaces old by a view of these members. The caller holds viewMu.
func (r *routing) replaceLocked(old *view, s *membership.Snapshot, peers map[string]*peer) {
	next := &view{
		placements: old.placements, members: s, peers: peers,
		ready: old.joined, joined: old.joined, changed: make(chan struct{}),
	}
	next.ready = next.ready && r.mayServe()
	if owners := r.servingMembers(next); r.wantsTable(next, owners) && !r.staleOnPurpose(old, len(owners)) {
		next.placements = r.place(cmp.Or(r.draft.Swap(nil), &old.placements), owners)
		r.placeAbsent(next)
		r.noteLocked(next, old)
	}
	r.fillSets(next)
	r.publishLocked(old, next)
}

// publishLocked puts next in the place of old. The caller holds viewMu.
func (r *routing) publishLocked(old, next *view) {
	r.cfg.Sim.Hooks.Publish(old.table, next.table)
	r.view.Store(next)
	close(old.changed)
	for _, h := range r.followers.hooks {
		r.notifyLocked(h)
	}
}

// wantsTable reports whether a table of these owners is useful. A joining node routes and serves by
// no table until it is ready. It becomes ready only when it serves itself, all expected members
// serve, and all serving members have proved their identity. Otherwise, when many nodes join at
// once, each would make a table for every few of them and throw it away.
func (r *routing) wantsTable(v *view, owners []server) bool {
	if v.joined {
		return true
	}
	self, _ := v.members.Find(r.cfg.Name)
	return self.State != membership.StateJoining && len(owners) >= r.expectedOwners(self.State) && !r.halfProven(v)
}

// staleOnPurpose reports whether the table must keep an owner that is gone, which is a planted
// fault.
func (r *routing) staleOnPurpose(old *view, owners int) bool {
	return r.cfg.Sim.Hooks.Planted().StaleTable && old.ready && owners < old.table.Len()
}

// servingMembers returns the members that own partitions. They announce that they serve and, with
// TLS, have proved their identity. Suspects stay, because a suspicion is no fact.
func (r *routing) servingMembers(v *view) []server {
	owners := make([]server, 0, len(v.members.Members))
	for _, m := range v.members.Members {
		if m.State == membership.StateServing && r.isProven(v, m.Name) {
			owners = append(owners, serverOf(&m))
		}
	}
	return owners
}

// retireTimeout is how long calls to a member that has left may still take.
const retireTimeout = 5 * time.Second

// peersOf returns the handles of all other members. Members that did not change keep theirs.
func (r *routing) peersOf(s *membership.Snapshot, old *view) map[string]*peer {
	peers := maps.Clone(old.peers)
	eachChange(old.members.Members, s.Members, func(was, now *membership.Member) {
		switch {
		case now == nil:
			delete(peers, was.Name)
			r.letGo(old.peers[was.Name])
		case now.Name != r.cfg.Name:
			peers[now.Name] = r.peerOf(now, old.peers[now.Name])
		}
	})
	return peers
}

// eachChange calls tell for each difference between two lists of members, both sorted by name. was
// is nil for a new member, now for one that is gone.
func eachChange(old, next []membership.Member, tell func(was, now *membership.Member)) {
	for len(old) > 0 || len(next) > 0 {
		switch {
		case len(next) == 0 || len(old) > 0 && old[0].Name < next[0].Name:
			tell(&old[0], nil)
			old = old[1:]
		case len(old) == 0 || next[0].Name < old[0].Name:
			tell(nil, &next[0])
			next = next[1:]
		default:
			if old[0] != next[0] {
				tell(&old[0], &next[0])
			}
			old, next = old[1:], next[1:]
		}
	}
}

// peerOf returns the handle of a member: the old one if it is the same process at the same address,
// or else a new one. Calls notice a restart sooner than gossip does. So a new handle keeps a
// connection that already leads to the new process. Otherwise the old connection is let go.
func (r *routing) peerOf(m *membership.Member, old *peer) *peer {
	addr := m.Addr.String()
	if old != nil && old.boot == m.Boot && old.Addr() == addr {
		next := *old
		next.state, next.load = m.State, loadOf(old.load, m)
		return &next
	}
	p := &peer{
		boot: m.Boot, state: m.State,
		link: &link{health: r.health.Peer()}, load: loadOf(nil, m),
	}
	if old != nil && old.Addr() == addr && old.leadsTo(m.Boot) {
		r.health.Remove(old.link.health)
		p.Peer = old.Peer
	} else {
		p.Peer = r.endpoint.Peer(m.Name, addr)
		defer r.letGo(old)
	}
	r.wantProof(p)
	return p
}

// leadsTo reports whether there is a connection to the process with the given boot id.
func (p *peer) leadsTo(boot uint64) bool {
	c := p.Current()
	return c != nil && c.Peer().Boot == boot
}

// letGo closes the connections to a member that is gone or was restarted. It does so at once, so
// that calls waiting for a dead process end. If the member had announced that it leaves, calls may
// finish first.
func (r *routing) letGo(p *peer) {
	if p == nil {
		return
	}
	r.health.Remove(p.link.health)
	if p.state != membership.StateDraining {
		p.Close()
		return
	}
	r.tasks.Go(func() {
		ctx, cancel := context.WithTimeout(r.ctx, retireTimeout)
		defer cancel()
		p.Retire(ctx)
	})
}

// loadOf returns the load statistics of a member. They start anew if its zone or weight has
// changed.
func loadOf(old *balance.Node, m *membership.Member) *balance.Node {
	if old != nil && old.Zone == m.Zone && old.Weight == m.Weight {
		return old
	}
	return balance.NewNode(m.Name, m.Zone, m.Weight)
}

// waitView waits until a view satisfies want, or ctx ends.
func (r *routing) waitView(ctx context.Context, want func(*view) bool) error {
	for {
		v := r.view.Load()
		if want(v) {
			return nil
		}
		select {
		case <-v.changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// routing is the room that knows the members, what each of them owns, and how to reach them. It
// tells the application's hooks what this node gains and loses.
//
// Invariant: view is never nil. Every change of it is made under viewMu, from the view before.
type routing struct {
	*base
	mesh caller // the node, for calls among members

	cluster atomic.Pointer[gossip.Cluster] // nil before open
	chosen  atomic.Pointer[chosen]         // the advertised address; nil before open
	known   knownPeers

	announcedMu sync.Mutex
	announced   announcement
	app         atomic.Pointer[AppStatus] // written under announcedMu; nil: the node has no app

	viewMu  sync.Mutex // serialises changes of view
	view    atomic.Pointer[view]
	draft   atomic.Pointer[placements] // what the next tables are made from; nil: those of view
	history []TableChange              // under viewMu: the latest last

	departed  departures
	journal   journal
	watchers  watchers
	followers followers
	prover    prover

	self   *balance.Node     // this node's own load, for calls that may go to several
	health *outlier.Detector // finds outliers among the peers by the results of calls
}

// followers are the parts of a node that follow its tables. They are added under routing.viewMu.
type followers struct {
	hooks    []*ownershipHook
	handoffs atomic.Pointer[map[uint64]*serviceHandoff] // by service
	running  sync.WaitGroup                             // their goroutines, and those of Stop that run the application's code
}

// caller makes calls and opens streams.
type caller interface {
	rpc.Caller
	rpc.StreamCaller
}

func newRouting(b *base, mesh caller) (*routing, error) {
	cfg := &b.cfg
	table, err := router.New(nil, cfg.Table)
	if err != nil {
		return nil, err
	}
	r := &routing{
		base: b, mesh: mesh, self: balance.NewNode(cfg.Name, cfg.Zone, cfg.Weight), health: outlier.New(outlier.Config(cfg.Limits.Outliers)),
	}
	r.health.OnEject(r.ejected)
	r.view.Store(&view{
		placements: placements{placement: &placement{table: table, set: balance.NewSet(nil, cfg.Zone)}},
		members:    &membership.Snapshot{}, peers: map[string]*peer{}, changed: make(chan struct{}),
	})
	r.prover.init()
	return r, nil
}
