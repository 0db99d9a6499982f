package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/meshnode/meshnode/membership"
)

// MaxKnownPeers is how many peers are remembered, and tried at a start.
const MaxKnownPeers = membership.MaxKnownPeers

// KnownPeer is another member, as it is remembered.
type KnownPeer struct {
	Name string
	Addr netip.AddrPort // UDP and TCP
}

// PeerStore keeps the known peers of a node for its next start. With them the node finds its
// cluster again without seeds. See Join.PeerStore.
type PeerStore interface {
	// Load returns the peers as last remembered. Start or Run calls it once, and waits for it
	// until their context ends or the node is stopped. The node does not change the slice. It
	// ignores peers that cannot be tried, and those beyond MaxKnownPeers.
	Load() []KnownPeer
	// Save replaces everything that was remembered. peers has at most MaxKnownPeers, with those
	// most likely to be there first, and the slice is the callee's. The node calls Save after
	// the peers have changed, at most once a second and once at the end. All calls come from one
	// goroutine, and none begins after the node has stopped. Save may block. Stop waits for it
	// within its context and Limits.DrainTimeout, but for a second at least. After an error it is
	// called again.
	Save(peers []KnownPeer) error
	// String says where the peers are kept, such as a path. Messages use it.
	String() string
}

// Pauses between two calls of PeerStore.Save.
const (
	rememberPause = time.Second
	rememberRetry = 10 * time.Second // after an error
)

// knownPeers are the known peers of a node with a Memory: live ones, those that went without
// announcing it, and those of earlier runs that have not been seen yet.
//
// Invariant: neither a name nor an address of live is in gone, which has at most MaxKnownPeers.
type knownPeers struct {
	store PeerStore // nil: nothing is remembered
	where string    // the memory's String
	first int       // how many peers were known at the start

	mu    sync.Mutex
	live  []membership.Member // sorted by name, without this node
	gone  []KnownPeer         // the latest first
	saved []KnownPeer         // as Memory has them, or will soon
	poke  chan struct{}       // has room for one
}

// storedPeers is what a memory returned at the start.
type storedPeers struct {
	store PeerStore
	where string
	peers []KnownPeer
}

// readStore reads a memory.
func readStore(m PeerStore) storedPeers { return storedPeers{m, m.String(), m.Load()} }

// loadKnownPeers reads the peers of earlier runs from the memory, for membership. The memory may be
// on a disk that does not answer, so recall does not wait for it after the end of ctx.
func (r *routing) loadKnownPeers(ctx context.Context) ([]membership.KnownPeer, error) {
	if r.cfg.Join.PeerStore == nil {
		return nil, nil
	}
	given := make(chan storedPeers, 1)
	err := r.guardedUntil(ctx, "Config.Join.PeerStore", func() error { given <- readStore(r.cfg.Join.PeerStore); return nil })
	if err != nil {
		return nil, err
	}
	return r.known.begin(<-given), nil
}

// begin stores what the memory returned at the start, and returns the peers for membership.
func (a *knownPeers) begin(given storedPeers) []membership.KnownPeer {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.store, a.where, a.poke = given.store, given.where, make(chan struct{}, 1)
	a.gone = slices.Clone(given.peers[:min(len(given.peers), MaxKnownPeers)])
	a.saved, a.first = slices.Clone(a.gone), len(a.gone)
	out := make([]membership.KnownPeer, len(a.gone))
	for i, p := range a.gone {
		out[i] = membership.KnownPeer(p)
	}
	return out
}

// observe updates the peers from a snapshot. Members that left have announced it, and are
// forgotten. Others that are gone are remembered, because they may come back. Besides, a node that
// sees nobody must not conclude that it is the only one.
func (a *knownPeers) observe(s *membership.Snapshot) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.store == nil {
		return
	}
	var dead []KnownPeer
	eachChange(a.live, s.Members, func(was, now *membership.Member) {
		if now == nil && was.State != membership.StateDraining {
			dead = append(dead, KnownPeer{was.Name, was.Addr})
		}
	})
	a.live = slices.DeleteFunc(slices.Clone(s.Members), func(m membership.Member) bool { return m.Name == s.Self })
	names, addrs := make(map[string]bool, len(s.Members)), make(map[netip.AddrPort]bool, len(s.Members))
	for _, m := range s.Members {
		names[m.Name], addrs[m.Addr] = true, true
	}
	a.gone = slices.DeleteFunc(append(dead, a.gone...), func(p KnownPeer) bool { return names[p.Name] || addrs[p.Addr] })
	a.gone = a.gone[:min(len(a.gone), MaxKnownPeers)]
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
func (a *knownPeers) listLocked() []KnownPeer {
	live := slices.Clone(a.live)
	slices.SortStableFunc(live, func(x, y membership.Member) int { return x.Since.Compare(y.Since) })
	list := make([]KnownPeer, 0, min(len(live)+len(a.gone), MaxKnownPeers))
	for _, m := range live[:min(len(live), MaxKnownPeers)] {
		list = append(list, KnownPeer{m.Name, m.Addr})
	}
	return append(list, a.gone[:min(len(a.gone), MaxKnownPeers-len(list))]...)
}

// save writes the peers to the memory if they have changed.
func (a *knownPeers) save() error {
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

// storePeers saves changes until ctx ends, and then what is left.
func (r *routing) storePeers(ctx context.Context) {
	a, failing := &r.known, false
	timer := time.NewTimer(0)
	defer timer.Stop()
	save := func() time.Duration {
		err := r.guarded("Config.Join.PeerStore", a.save)
		if err != nil && !failing {
			r.log.Error().Err(err).Msg("the known peers could not be stored; trying again")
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

// looksFor says what a node that has not found its cluster is looking for.
func (r *routing) looksFor() string {
	c := r.cluster.Load()
	if c != nil && c.Listening() {
		return "it listens for members of its cluster before it founds one"
	}
	if c != nil && (errors.Is(c.JoinError(), membership.ErrUnreachable) || errors.Is(c.JoinError(), membership.ErrNameNotReleased)) {
		return fmt.Sprintf("its cluster does not let it in: %v", c.JoinError())
	}
	var options []string
	if len(r.cfg.Seeds) > 0 {
		options = append(options, "a seed")
	}
	if a := &r.known; a.first == 1 {
		options = append(options, "the peer in "+a.where)
	} else if a.first > 1 {
		options = append(options, fmt.Sprintf("one of the %d peers in %s", a.first, a.where))
	}
	wanted := "it looks for " + cmp.Or(strings.Join(options, ", or "), "a seed")
	if c != nil {
		if refusals := c.PermanentJoinError(); refusals != nil {
			return fmt.Sprintf("%s that lets it in; refused by %v", wanted, refusals)
		}
	}
	return wanted + " that answers"
}
