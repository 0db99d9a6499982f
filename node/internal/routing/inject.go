package routing

import (
	"github.com/meshnode/meshnode/router"
)

// The Inject methods let tests install a view that gossip would not produce. The next membership
// change replaces it.

// InjectTable installs table for all services.
func (r *Router) InjectTable(table *router.Table) {
	r.inject(func(v *View) { v.placements = placements{Placement: &Placement{Table: table, Set: v.Set}} })
}

// InjectPeer replaces all peers with a single one that has no connection. If boot is 0, it removes
// all peers.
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
