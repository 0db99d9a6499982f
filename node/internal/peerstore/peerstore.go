// Package peerstore remembers a node's peers, so that it finds its cluster after a restart.
package peerstore

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node/internal/guard"
	"github.com/meshnode/meshnode/node/internal/routing"
)

// Pauses between two calls of PeerStore.Save.
const (
	rememberPause = time.Second
	rememberRetry = 10 * time.Second // after an error
)

// Tracker are the known peers of a node with a Memory: live ones, those that went without
// announcing it, and those of earlier runs that have not been seen yet.
//
// Invariant: neither a name nor an address of live is in gone, which has at most membership.MaxKnownPeers.
type Tracker struct {
	store Store
	where string // the store's String

	mu    sync.Mutex
	live  []membership.Member    // sorted by name, without this node
	gone  []membership.KnownPeer // the latest first
	saved []membership.KnownPeer // as Memory has them, or will soon
	poke  chan struct{}          // has room for one
}

// Store is node.PeerStore.
type Store interface {
	Load() []membership.KnownPeer
	Save([]membership.KnownPeer) error
	String() string
}

// Load reads the peers of earlier runs. The store may be on a disk that hangs, so Load gives up when
// ctx is done.
func Load(ctx context.Context, g *guard.Guard, store Store) (*Tracker, []membership.KnownPeer, error) {
	a := &Tracker{store: store, poke: make(chan struct{}, 1)}
	err := g.RunUntil(ctx, "Config.Join.PeerStore", func() error {
		a.where = store.String()
		peers := store.Load()
		a.gone = slices.Clone(peers[:min(len(peers), membership.MaxKnownPeers)])
		return nil
	})
	if err != nil {
		return nil, nil, err
	}
	a.saved = slices.Clone(a.gone)
	return a, slices.Clone(a.gone), nil
}

// Location returns where the peers are stored.
func (a *Tracker) Location() string { return a.where }

// Observe updates the peers from a snapshot. Members that left have announced it, and are
// forgotten. Others that are gone are remembered, because they may come back. Besides, a node that
// sees nobody must not conclude that it is the only one.
func (a *Tracker) Observe(s *membership.Snapshot) {
	a.mu.Lock()
	defer a.mu.Unlock()
	var dead []membership.KnownPeer
	routing.DiffMembers(a.live, s.Members, func(was, now *membership.Member) {
		if now == nil && was.State != membership.StateDraining {
			dead = append(dead, membership.KnownPeer{Name: was.Name, Addr: was.Addr})
		}
	})
	a.live = slices.DeleteFunc(slices.Clone(s.Members), func(m membership.Member) bool { return m.Name == s.Self })
	names, addrs := make(map[string]bool, len(s.Members)), make(map[netip.AddrPort]bool, len(s.Members))
	for _, m := range s.Members {
		names[m.Name], addrs[m.Addr] = true, true
	}
	a.gone = slices.DeleteFunc(append(dead, a.gone...), func(p membership.KnownPeer) bool { return names[p.Name] || addrs[p.Addr] })
	a.gone = a.gone[:min(len(a.gone), membership.MaxKnownPeers)]
	if slices.Equal(a.listLocked(), a.saved) {
		return
	}
	select {
	case a.poke <- struct{}{}:
	default:
	}
}

// listLocked returns the peers to remember. Live peers come first, in the order in which they were
// first seen, because a member that has lived long is likely to live on. Then come those that are
// gone.
func (a *Tracker) listLocked() []membership.KnownPeer {
	live := slices.Clone(a.live)
	slices.SortStableFunc(live, func(x, y membership.Member) int { return x.Since.Compare(y.Since) })
	list := make([]membership.KnownPeer, 0, min(len(live)+len(a.gone), membership.MaxKnownPeers))
	for _, m := range live[:min(len(live), membership.MaxKnownPeers)] {
		list = append(list, membership.KnownPeer{Name: m.Name, Addr: m.Addr})
	}
	return append(list, a.gone[:min(len(a.gone), membership.MaxKnownPeers-len(list))]...)
}

// save writes the peers to the memory if they have changed.
func (a *Tracker) save() error {
	a.mu.Lock()
	list, before := a.listLocked(), a.saved
	a.saved = list
	a.mu.Unlock()
	saved := false
	defer func() { // also if the memory panics
		if !saved {
			a.mu.Lock()
			a.saved = before
			a.mu.Unlock()
		}
	}()
	if !slices.Equal(list, before) {
		if err := a.store.Save(slices.Clone(list)); err != nil {
			return fmt.Errorf("peers for the next start cannot be kept in %s: %w", a.where, err)
		}
	}
	saved = true
	return nil
}

// Run saves changes until ctx ends, and then what is left.
func (a *Tracker) Run(ctx context.Context, g *guard.Guard, log zerolog.Logger) {
	failing := false
	timer := time.NewTimer(0)
	defer timer.Stop()
	save := func() time.Duration {
		err := g.Run("Config.Join.PeerStore", a.save)
		if err != nil && !failing {
			log.Error().Err(err).Msg("the known peers could not be stored; trying again")
		}
		if failing = err != nil; failing {
			return rememberRetry
		}
		return rememberPause
	}
	for {
		select {
		case <-timer.C:
		case <-ctx.Done():
			save()
			return
		}
		if !failing {
			select {
			case <-a.poke:
			case <-ctx.Done():
				save()
				return
			}
		}
		timer.Reset(save())
	}
}
