package routing

import (
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/router"
)

// The methods in this file let tests give a node a view that gossip would not. The next membership
// change replaces it.

// InjectMembers applies s as if gossip had delivered it.
func (r *Router) InjectMembers(s *membership.Snapshot) { r.onMembers(s) }

// InjectTable makes table that of all services.
func (r *Router) InjectTable(table *router.Table) {
	r.inject(func(v *View) { v.placements = placements{Placement: &Placement{Table: table, Set: v.Set}} })
}

// InjectPeer makes the process the only peer, without a connection. A boot id of 0 leaves no peer.
func (r *Router) InjectPeer(name string, boot uint64, verified bool) {
	r.inject(func(v *View) {
		if v.Peers = map[string]*Peer{}; boot == 0 {
			return
		}
		if v.Peers[name] = (&Peer{boot: boot}); verified {
			v.Peers[name].proof = proven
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
