package routing

import (
	"cmp"
	"context"
	"crypto/x509"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/membership/member"
	"github.com/meshnode/meshnode/internal/traffic/balance"
	"github.com/meshnode/meshnode/internal/transport/mesh"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/router"
)

// View is an immutable snapshot of the members and ownership tables that the node routes by.
//
// Invariant: Changed is closed once a newer view has been published. Peers has an entry for each
// other member in Members.
type View struct {
	placements
	Members *member.Snapshot
	Public  func() *membership.Snapshot // returns Members as apps see them
	Peers   map[string]*Peer            // all members but this node
	Ready   bool                        // this node may route and serve keyed calls
	Joined  bool                        // it has completed its join, so the tables are in effect
	Changed chan struct{}

	durable []uint64 // the ids of the services that a member keeps in the store
}

// IsDurable reports whether a service, given by its wire.ServiceID, is a durable kind.
func (v *View) IsDurable(service uint64) bool { return slices.Contains(v.durable, service) }

// Peer is a view's handle for another member.
type Peer struct {
	*mesh.Peer
	boot      uint64
	state     membership.State
	identity  identityState
	chain     []*x509.Certificate // the chain that verified it
	verifyErr string              // why verification failed; empty if pending or verified
	link      *link
	Load      *balance.Node // for calls that may go to several nodes
}

// IsMember reports whether a live member has this address.
func (r *Router) IsMember(addr netip.Addr) bool {
	v := r.view.Load()
	return v != nil && slices.ContainsFunc(v.Members.Members, func(m member.Info) bool { return m.Addr.Addr() == addr })
}

// onMembers handles a new snapshot. Membership calls it from one goroutine, in order.
func (r *Router) onMembers(s *member.Snapshot) {
	if !r.Stopping() { // members that leave together must find each other again
		r.onSnapshot(s)
	}
	r.reviewStorage()
	r.viewMu.Lock()
	defer r.viewMu.Unlock()
	old := r.view.Load()
	r.departed.record(old.Members, s)
	if r.cfg.Hooks.Accounts() {
		r.journal.recordMembers(old.Members.Members, s.Members)
	}
	r.replaceLocked(old, s, r.peersOf(s, old))
}

// replaceLocked publishes a view of the members in s as the successor of old. The caller holds
// viewMu.
func (r *Router) replaceLocked(old *View, s *member.Snapshot, peers map[string]*Peer) {
	next := &View{
		placements: old.placements, Members: s, Public: old.Public, Peers: peers,
		Ready: old.Joined, Joined: old.Joined, Changed: make(chan struct{}), durable: durableServices(s),
	}
	if s != old.Members {
		next.Public = sync.OnceValue(s.Public)
	}
	next.Ready = next.Ready && r.mayServe()
	if owners := r.servingMembers(next); r.wantsTable(next, owners) {
		next.placements = r.place(cmp.Or(r.draft.Swap(nil), &old.placements), owners)
		r.placeAbsent(next)
		r.recordChangesLocked(next, old)
	}
	r.fillSets(next)
	r.publishLocked(old, next)
}

// publishLocked makes next the current view and notifies subscribers. The caller holds viewMu.
func (r *Router) publishLocked(old, next *View) {
	r.cfg.Hooks.Publish(old.Table, next.Table)
	r.notePeakLocked(next.Table.Len())
	r.view.Store(next)
	close(old.Changed)
	for _, notify := range r.subscribers {
		notify(old, next)
	}
}

// wantsTable reports whether to build tables for these owners. A joining node uses no table until
// it is ready, which requires that it has announced itself, that the expected members serve, and
// that they are verified. Without this check, nodes that join together would each build and discard
// a table for every few arrivals.
func (r *Router) wantsTable(v *View, owners []serviceMember) bool {
	if v.Joined {
		return true
	}
	self, _ := v.Members.Find(r.cfg.Name)
	return self.State != membership.StateJoining && len(owners) >= r.expectedOwners(self.State) && !r.partlyVerified(v)
}

// servingMembers returns the members that own partitions: those that are serving and verified.
// Suspected members are included, because the suspicion may be refuted.
func (r *Router) servingMembers(v *View) []serviceMember {
	owners := make([]serviceMember, 0, len(v.Members.Members))
	for _, m := range v.Members.Members {
		if m.State == membership.StateServing && r.isVerified(v, m.Name) {
			owners = append(owners, serviceMemberOf(&m))
		}
	}
	return owners
}

// retireTimeout is how long in-flight calls to a member that left gracefully may take to complete.
const retireTimeout = 5 * time.Second

// peersOf returns the handles of all other members. Members that did not change keep theirs.
func (r *Router) peersOf(s *member.Snapshot, old *View) map[string]*Peer {
	peers := maps.Clone(old.Peers)
	DiffMembers(old.Members.Members, s.Members, func(was, now *member.Info) {
		switch {
		case now == nil:
			delete(peers, was.Name)
			r.closePeer(old.Peers[was.Name])
		case now.Name != r.cfg.Name:
			peers[now.Name] = r.peerOf(now, old.Peers[now.Name])
		}
	})
	return peers
}

// DiffMembers calls visit for each difference between two member lists, both sorted by name. was is
// nil for an added member, and now is nil for a removed one.
func DiffMembers(old, next []member.Info, visit func(was, now *member.Info)) {
	for len(old) > 0 || len(next) > 0 {
		switch {
		case len(next) == 0 || len(old) > 0 && old[0].Name < next[0].Name:
			visit(&old[0], nil)
			old = old[1:]
		case len(old) == 0 || next[0].Name < old[0].Name:
			visit(nil, &next[0])
			next = next[1:]
		default:
			if old[0] != next[0] {
				visit(&old[0], &next[0])
			}
			old, next = old[1:], next[1:]
		}
	}
}

// peerOf returns the handle for m. It copies old if the process and address are unchanged, and
// creates a new handle otherwise. Calls notice a restart before gossip does, so a new handle keeps
// those of old's connections that already lead to the new process. The others are closed.
func (r *Router) peerOf(m *member.Info, old *Peer) *Peer {
	addr := m.Addr.String()
	if old != nil && old.boot == m.Boot && old.Addr() == addr {
		next := *old
		next.state, next.Load = m.State, loadOf(old.Load, m)
		return &next
	}
	p := &Peer{
		boot: m.Boot, state: m.State,
		link: &link{health: r.health.Peer(), spare: r.Endpoint.Peer(m.Name, addr)}, Load: loadOf(nil, m),
	}
	for i := range max(r.cfg.Connections, 1) {
		if old != nil && old.Addr() == addr && connectedTo(old.link.conns[i], m.Boot) {
			p.link.conns = append(p.link.conns, old.link.conns[i])
		} else {
			p.link.conns = append(p.link.conns, r.Endpoint.Peer(m.Name, addr))
		}
	}
	p.Peer = p.link.conns[0]
	r.startVerify(p)
	r.closePeer(old, p.link.conns...)
	return p
}

// connectedTo reports whether p has an open connection to the process with the given boot id.
func connectedTo(p *mesh.Peer, boot uint64) bool {
	c := p.Current()
	return c != nil && c.Peer().Boot == boot
}

// closePeer closes the connections to a member that was removed or has restarted, except those in
// keep, so that calls to a dead process fail fast. If the member was draining, in-flight calls
// first get retireTimeout to complete.
func (r *Router) closePeer(p *Peer, keep ...*mesh.Peer) {
	if p == nil {
		return
	}
	r.health.Remove(p.link.health)
	p.link.spare.Close()
	for _, conn := range p.link.conns {
		switch {
		case slices.Contains(keep, conn):
		case p.state != membership.StateDraining:
			conn.Close()
		default:
			r.tasks.Go(func() {
				ctx, cancel := context.WithTimeout(r.ctx, retireTimeout)
				defer cancel()
				conn.Retire(ctx)
			})
		}
	}
}

// loadOf returns the load statistics of a member. They are reset if its zone or weight has changed.
func loadOf(old *balance.Node, m *member.Info) *balance.Node {
	if old != nil && old.Zone == m.Zone && old.Weight == m.Weight {
		return old
	}
	return balance.NewNode(m.Name, m.Zone, m.Weight)
}

// WaitView waits until a view satisfies want, or ctx is done.
func (r *Router) WaitView(ctx context.Context, want func(*View) bool) error {
	for {
		v := r.view.Load()
		if want(v) {
			return nil
		}
		select {
		case <-v.Changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// The Inject methods let tests install a view that gossip would not produce. The next membership
// change replaces it.

// InjectMembers applies s as if gossip had delivered it. It is for tests.
func (r *Router) InjectMembers(s *member.Snapshot) { r.onMembers(s) }

// InjectTable installs table for all services.
func (r *Router) InjectTable(table *router.Table) {
	r.inject(func(v *View) { v.placements = placements{Placement: &Placement{Table: table, Set: v.Set}} })
}

// InjectPeer replaces all peers with a single one that has no connection, and is verified or
// pending. If boot is 0, it removes all peers.
func (r *Router) InjectPeer(name string, boot uint64, verified bool) {
	r.inject(func(v *View) {
		if v.Peers = map[string]*Peer{}; boot == 0 {
			return
		}
		if v.Peers[name] = (&Peer{boot: boot}); verified {
			v.Peers[name].identity = identityVerified
		}
	})
}

func (r *Router) inject(edit func(*View)) {
	r.viewMu.Lock()
	defer r.viewMu.Unlock()
	old := r.view.Load()
	next := *old
	next.Changed = make(chan struct{})
	edit(&next)
	r.publishLocked(old, &next)
}
