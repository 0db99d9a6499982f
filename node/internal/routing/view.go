package routing

import (
	"cmp"
	"context"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/meshnode/meshnode/internal/control/extension"
	"github.com/meshnode/meshnode/internal/traffic/placement"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/router"
)

// View is an immutable snapshot of the members and ownership tables that the node routes by.
//
// Invariant: Changed is closed once a newer view has been published. Peers has an entry for each
// other member in Members.
type View struct {
	placements
	Members *member.Snapshot
	Records placement.Set    // the plans and rollouts that the tables follow
	Peers   map[string]*Peer // all members but this node
	Ready   bool             // this node may route and serve keyed calls
	Joined  bool             // it has completed its join, so the tables are in effect
	Changed chan struct{}

	deduplicated []uint64 // the ids of the services whose calls a member deduplicates
	omitting     []uint64 // the ids of the services that omit exited members; empty if none has exited
	ownCertErr   *error   // why this node's certificate is invalid; nil if it is valid
	trustErr     error    // the result of checkTrust
	// orphaned has the services whose last member is gone, and since when.
	orphaned map[uint64]time.Time
}

// IsDeduplicated reports whether a service, given by its wire.ServiceID, needs an id with each call.
func (v *View) IsDeduplicated(service uint64) bool { return slices.Contains(v.deduplicated, service) }

// IsMember reports whether a live member has this address.
func (r *Router) IsMember(addr netip.Addr) bool {
	return slices.ContainsFunc(r.Members().Members, func(m member.Info) bool { return m.Addr.Addr() == addr })
}

// Update publishes a view of the members in s. Call it with each snapshot, in order.
func (r *Router) Update(s *member.Snapshot) {
	r.viewMu.Lock()
	defer r.viewMu.Unlock()
	if self, ok := s.Find(r.cfg.Name); ok {
		r.placer.self.Store(loadOf(r.Self(), &self))
	}
	old := r.view.Load()
	r.Journal.RecordMembers(old.Members.Members, s.Members)
	r.countTimeouts(old, s)
	r.replaceLocked(old, s, r.Links.peersOf(s, old))
}

// replaceLocked publishes a view of the members in s as the successor of old. The caller holds
// viewMu.
func (r *Router) replaceLocked(old *View, s *member.Snapshot, peers map[string]*Peer) {
	next := &View{
		placements: old.placements, Members: s, Records: r.records, Peers: peers,
		Joined: old.Joined, Changed: make(chan struct{}), deduplicated: deduplicatedServices(s), ownCertErr: r.Verifier.ownCertErr.Load(),
	}
	if r.Verifier.IsNeeded() {
		next.trustErr = checkTrust(next)
		r.Verifier.logTrust(old, next)
	}
	next.Ready = next.Joined && r.mayServe(next)
	if owners := next.servingMembers(); r.wantsTable(next, owners) {
		next.placements = r.placer.place(cmp.Or(r.placer.draft.Swap(nil), &old.placements), owners, next.limitedVersions())
		r.placer.placeAbsent(next)
		next.applyRecords(old)
		r.placer.omitExited(next, owners)
		r.noteChangesLocked(next, old)
		if !r.burst.isActive() {
			r.placer.computeOwners(&next.placements)
		}
	}
	next.orphaned = next.orphansSince(old)
	r.placer.fillSets(next)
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
	return self.State != membership.StateJoining && len(owners) >= r.expectedOwners(self.State) && r.Verifier.Settled(v)
}

// servingMembers returns the members that own partitions: those that are serving and verified.
// Suspected members are included, because the suspicion may be refuted.
func (v *View) servingMembers() []serviceMember {
	owners := make([]serviceMember, 0, len(v.Members.Members))
	level := v.Members.Level()
	for _, m := range v.Members.Members {
		if m.State == membership.StateServing && v.IsVerified(m.Name) {
			owners = append(owners, serviceMemberOf(&m, level))
		}
	}
	return owners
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

// InjectTable installs table for all services.
func (r *Router) InjectTable(table *router.Table) {
	r.inject(func(v *View) {
		v.placements = placements{Placement: &Placement{Table: table, members: table.Members(), Set: v.Set}}
	})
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

func deduplicatedServices(s *member.Snapshot) (ids []uint64) {
	for i := range s.Members {
		for id := range s.Members[i].Deduplicated.All() {
			if !slices.Contains(ids, id) {
				ids = append(ids, id)
			}
		}
	}
	return ids
}

// HasJoined reports whether a process has joined, and its verification is no longer pending.
func (v *View) HasJoined(name string, boot uint64) bool {
	p := v.Peers[name]
	return p != nil && p.boot == boot && p.state != membership.StateJoining && p.identity != identityPending
}

// rebuild publishes a new view of the same members, and returns it.
func (r *Router) rebuild() *View {
	r.viewMu.Lock()
	defer r.viewMu.Unlock()
	old := r.view.Load()
	r.replaceLocked(old, old.Members, old.Peers)
	return r.view.Load()
}

// editPeers publishes a view with the peers as edit leaves them, if it reports a change.
func (r *Router) editPeers(edit func(map[string]*Peer) bool) {
	r.viewMu.Lock()
	defer r.viewMu.Unlock()
	old := r.view.Load()
	if peers := maps.Clone(old.Peers); edit(peers) {
		r.replaceLocked(old, old.Members, peers)
	}
}

// sameTable reports whether two tables are equal. Nil equals only nil.
func sameTable(a, b *router.Table) bool {
	return a == b || a != nil && b != nil && a.Fingerprint() == b.Fingerprint()
}

// ViewOf implements extension.Routing.
func (r *Router) ViewOf(service uint64) extension.ServiceView {
	v := r.View()
	of := extension.ServiceView{Table: v.Announced(service), Ready: v.Ready, Changed: v.Changed}
	for _, m := range v.Members.Members {
		switch serves, _ := m.Services.Has(service); {
		case v.Omits(service, m.Name):
		case serves && m.State != membership.StateJoining && v.IsVerified(m.Name):
			of.Members = append(of.Members, m)
		case m.Name != r.cfg.Name && !v.HasJoined(m.Name, m.Boot):
			of.Joiners = append(of.Joiners, m.Name)
		}
	}
	return of
}
