// Package peerstore persists a node's peers, so that it can find its cluster after a restart.
package peerstore

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/node/internal/guard"
)

// Minimum intervals between calls of Store.Save.
const (
	saveInterval  = time.Second
	retryInterval = 10 * time.Second // after an error
)

// Tracker maintains the peer list in a Store: live members, members that disappeared without
// leaving, and peers from earlier runs that have not been seen yet.
//
// Invariant: gone shares no name or address with live, and has at most member.MaxKnownPeers
// entries.
type Tracker struct {
	store Store
	where string // the store's String

	mu      sync.Mutex
	live    []member.Info          // sorted by name, without this node
	gone    []membership.KnownPeer // most recent first
	saved   []membership.KnownPeer // the list that was last saved, or is being saved
	changed chan struct{}          // wakes Run; capacity 1
}

// Store is node.PeerStore.
type Store interface {
	Load() []membership.KnownPeer
	Save([]membership.KnownPeer) error
	String() string
}

// Load reads the peers of earlier runs, and returns them with a Tracker for the store. The store
// may block, for example on a hung disk, so Load returns when ctx is done.
func Load(ctx context.Context, g *guard.Guard, store Store) (*Tracker, []membership.KnownPeer, error) {
	t := &Tracker{store: store, changed: make(chan struct{}, 1)}
	err := g.RunUntil(ctx, "Config.Join.PeerStore", func() error {
		t.where = store.String()
		peers := store.Load()
		t.gone = slices.Clone(peers[:min(len(peers), member.MaxKnownPeers)])
		return nil
	})
	if err != nil {
		return nil, nil, err
	}
	t.saved = slices.Clone(t.gone)
	return t, slices.Clone(t.gone), nil
}

func (t *Tracker) Location() string { return t.where }

// Observe updates the peer list from a snapshot. Members that were draining are dropped. Others
// that disappeared are kept, because they may return and because an isolated node must not conclude
// that it is the only member.
func (t *Tracker) Observe(s *member.Snapshot) {
	t.mu.Lock()
	defer t.mu.Unlock()
	var dead []membership.KnownPeer
	member.Diff(t.live, s.Members, func(was, now *member.Info) {
		if now == nil && was.State != membership.StateDraining {
			dead = append(dead, membership.KnownPeer{Name: was.Name, Addr: was.Addr})
		}
	})
	t.live = slices.DeleteFunc(slices.Clone(s.Members), func(m member.Info) bool { return m.Name == s.Self })
	names := make(map[string]bool, len(s.Members))
	addrs := make(map[netip.AddrPort]bool, len(s.Members))
	for _, m := range s.Members {
		names[m.Name] = true
		addrs[m.Addr] = true
	}
	t.gone = slices.DeleteFunc(append(dead, t.gone...), func(p membership.KnownPeer) bool { return names[p.Name] || addrs[p.Addr] })
	t.gone = t.gone[:min(len(t.gone), member.MaxKnownPeers)]
	t.notifyLocked()
}

// Missing returns the names of the saved peers that are not live. t may be nil.
func (t *Tracker) Missing() (names []string) {
	if t == nil {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, p := range t.gone {
		names = append(names, p.Name)
	}
	return names
}

// Forget removes a peer that is not live, and reports whether it was known. t may be nil.
func (t *Tracker) Forget(name string) bool {
	if t == nil {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	before := len(t.gone)
	t.gone = slices.DeleteFunc(t.gone, func(p membership.KnownPeer) bool { return p.Name == name })
	t.notifyLocked()
	return len(t.gone) < before
}

func (t *Tracker) notifyLocked() {
	if !slices.Equal(t.listLocked(), t.saved) {
		pause.Wake(t.changed)
	}
}

// listLocked returns the peers to save. Live peers come first, oldest first, because a long-lived
// member is likely to stay. Peers that have disappeared follow.
func (t *Tracker) listLocked() []membership.KnownPeer {
	live := slices.Clone(t.live)
	slices.SortStableFunc(live, func(x, y member.Info) int { return x.Since.Compare(y.Since) })
	list := make([]membership.KnownPeer, 0, min(len(live)+len(t.gone), member.MaxKnownPeers))
	for _, m := range live[:min(len(live), member.MaxKnownPeers)] {
		list = append(list, membership.KnownPeer{Name: m.Name, Addr: m.Addr})
	}
	return append(list, t.gone[:min(len(t.gone), member.MaxKnownPeers-len(list))]...)
}

func (t *Tracker) save() error {
	t.mu.Lock()
	list := t.listLocked()
	before := t.saved
	t.saved = list
	t.mu.Unlock()
	saved := false
	defer func() { // roll back on an error or a panic in the store
		if !saved {
			t.mu.Lock()
			t.saved = before
			t.mu.Unlock()
		}
	}()
	if !slices.Equal(list, before) {
		if err := t.store.Save(slices.Clone(list)); err != nil {
			return fmt.Errorf("cannot save known peers to %s: %w", t.where, err)
		}
	}
	saved = true
	return nil
}

// Run saves changes until ctx is done, and then any that are still unsaved.
func (t *Tracker) Run(ctx context.Context, g *guard.Guard, log zerolog.Logger) {
	failing := false
	timer := time.NewTimer(0)
	defer timer.Stop()
	save := func() time.Duration {
		err := g.Run("Config.Join.PeerStore", t.save)
		if err != nil && !failing {
			log.Error().Err(err).Msg("failed to save the known peers; retrying")
		}
		if failing = err != nil; failing {
			return retryInterval
		}
		return saveInterval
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
			case <-t.changed:
			case <-ctx.Done():
				save()
				return
			}
		}
		timer.Reset(save())
	}
}
