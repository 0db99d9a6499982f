package routing

import (
	"cmp"
	"context"
	"crypto/x509"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/meshnode/meshnode/internal/traffic/balance"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/transport/mesh"
)

// View is what the node routes by: the members and the table at one moment. It is immutable, and a
// newer one replaces it.
//
// Invariant: changed is closed exactly when a newer view is in place. peers has the other members,
// each as members describes it.
type View struct {
	placements
	Members *membership.Snapshot
	Peers   map[string]*Peer // all members but this node
	Ready   bool             // this node may route and serve keyed calls
	Joined  bool             // it was ready once, and owns what the tables say
	Changed chan struct{}
}

// Peer is one other member.
type Peer struct {
	*mesh.Peer
	boot  uint64
	state membership.State
	proof proof
	chain []*x509.Certificate // the certificates that prove it
	doubt string              // why it is not proven; empty: it was not asked yet
	link  *link
	Load  *balance.Node // for calls that may go to several nodes
}

// IsMember reports whether a live member has this address.
func (r *Router) IsMember(addr netip.Addr) bool {
	v := r.view.Load()
	return v != nil && slices.ContainsFunc(v.Members.Members, func(m membership.Member) bool { return m.Addr.Addr() == addr })
}

// onMembers handles a new snapshot. Membership calls it from one goroutine, in order.
func (r *Router) onMembers(s *membership.Snapshot) {
	if !r.Stopping() { // members that leave together must find each other again
		r.onSnapshot(s)
	}
	r.viewMu.Lock()
	defer r.viewMu.Unlock()
	old := r.view.Load()
	r.departed.note(old.Members, s)
	if r.cfg.Hooks.Accounts() {
		r.journal.members(old.Members.Members, s.Members)
	}
	r.replaceLocked(old, s, r.peersOf(s, old))
}

// replaceLocked replaces old by a view of these members. The caller holds viewMu.
func (r *Router) replaceLocked(old *View, s *membership.Snapshot, peers map[string]*Peer) {
	next := &View{
		placements: old.placements, Members: s, Peers: peers,
		Ready: old.Joined, Joined: old.Joined, Changed: make(chan struct{}),
	}
	next.Ready = next.Ready && r.mayServe()
	if owners := r.servingMembers(next); r.wantsTable(next, owners) && !r.staleOnPurpose(old, len(owners)) {
		next.placements = r.place(cmp.Or(r.draft.Swap(nil), &old.placements), owners)
		r.placeAbsent(next)
		r.noteLocked(next, old)
	}
	r.fillSets(next)
	r.publishLocked(old, next)
}

// publishLocked puts next in the place of old. The caller holds viewMu.
func (r *Router) publishLocked(old, next *View) {
	r.cfg.Hooks.Publish(old.Table, next.Table)
	r.view.Store(next)
	close(old.Changed)
	for _, notify := range r.subscribers {
		notify(old, next)
	}
}

// wantsTable reports whether a table of these owners is useful. A joining node routes and serves by
// no table until it is ready. It becomes ready only when it serves itself, all expected members
// serve, and all serving members have proved their identity. Otherwise, when many nodes join at
// once, each would make a table for every few of them and throw it away.
func (r *Router) wantsTable(v *View, owners []serviceMember) bool {
	if v.Joined {
		return true
	}
	self, _ := v.Members.Find(r.cfg.Name)
	return self.State != membership.StateJoining && len(owners) >= r.expectedOwners(self.State) && !r.halfProven(v)
}

// staleOnPurpose reports whether the table must keep an owner that is gone, which is a planted
// fault.
func (r *Router) staleOnPurpose(old *View, owners int) bool {
	return r.cfg.Hooks.Planted().StaleTable && old.Ready && owners < old.Table.Len()
}

// servingMembers returns the members that own partitions. They announce that they serve and, with
// TLS, have proved their identity. Suspects stay, because a suspicion is no fact.
func (r *Router) servingMembers(v *View) []serviceMember {
	owners := make([]serviceMember, 0, len(v.Members.Members))
	for _, m := range v.Members.Members {
		if m.State == membership.StateServing && r.isProven(v, m.Name) {
			owners = append(owners, serverOf(&m))
		}
	}
	return owners
}

// retireTimeout is how long calls to a member that has left may still take.
const retireTimeout = 5 * time.Second

// peersOf returns the handles of all other members. Members that did not change keep theirs.
func (r *Router) peersOf(s *membership.Snapshot, old *View) map[string]*Peer {
	peers := maps.Clone(old.Peers)
	DiffMembers(old.Members.Members, s.Members, func(was, now *membership.Member) {
		switch {
		case now == nil:
			delete(peers, was.Name)
			r.letGo(old.Peers[was.Name])
		case now.Name != r.cfg.Name:
			peers[now.Name] = r.peerOf(now, old.Peers[now.Name])
		}
	})
	return peers
}

// DiffMembers calls tell for each difference between two lists of members, both sorted by name. was
// is nil for a new member, now for one that is gone.
func DiffMembers(old, next []membership.Member, tell func(was, now *membership.Member)) {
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
func (r *Router) peerOf(m *membership.Member, old *Peer) *Peer {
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
	if old != nil && old.Addr() == addr && old.leadsTo(m.Boot) {
		r.health.Remove(old.link.health)
		old.link.spare.Close()
		p.Peer = old.Peer
	} else {
		p.Peer = r.Endpoint.Peer(m.Name, addr)
		defer r.letGo(old)
	}
	r.wantProof(p)
	return p
}

// leadsTo reports whether there is a connection to the process with the given boot id.
func (p *Peer) leadsTo(boot uint64) bool {
	c := p.Current()
	return c != nil && c.Peer().Boot == boot
}

// letGo closes the connections to a member that is gone or was restarted. It does so at once, so
// that calls waiting for a dead process end. If the member had announced that it leaves, calls may
// finish first.
func (r *Router) letGo(p *Peer) {
	if p == nil {
		return
	}
	r.health.Remove(p.link.health)
	p.link.spare.Close()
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

// WaitView waits until a view satisfies want, or ctx ends.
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
