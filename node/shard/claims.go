package shard

import (
	"maps"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/meshnode/meshnode/router"
)

// notServing is the id of the view of a node that may not serve.
const notServing = 0

// view is what a node knows about its group.
type view struct {
	id        uint64 // a hash of the table and of the members' processes, or notServing
	table     *router.Table
	peers     []string // the other members
	joiners   []string // the members that have not announced their services yet; set only if peers is empty
	hasQuorum bool
	quorum    int // how many members that takes
	// leaseExpiry is set while a process that the view lacks may still run keys on a lease from this node, or on one that
	// a restarted member has forgotten.
	leaseExpiry time.Time
}

func (v *view) awaitsLease() bool { return !v.leaseExpiry.IsZero() }

func (v *view) equals(other *view) bool {
	return v.id == other.id && v.hasQuorum == other.hasQuorum && slices.Equal(v.joiners, other.joiners) && v.awaitsLease() == other.awaitsLease()
}

// mayOpen reports whether the members' confirmations prove that a majority's keys run nowhere else. The answers of members that
// have left do not count, because those confirm nothing.
func (v *view) mayOpen() bool { return !v.awaitsLease() && len(v.peers)+1 >= v.quorum }

// claims decides which keys this node may run. It is pure. The rules are:
//
//  1. A node that loses a partition or its quorum closes the partition, and cancels its functions.
//  2. A node confirms the id of a view only while it has that id itself. It names the canceled keys that have not returned.
//  3. An owner opens a partition once all other members have confirmed its view. Without other members, the joiners must
//     confirm notServing instead, because two nodes that start together may each see the other as a joiner.
//  4. It starts the keys of its open partitions, except those that a member named in its latest confirmation.
//  5. While a process outside the view may hold a lease from this node, the node neither confirms the view nor opens a partition.
//  6. The same holds while the view has a quorum of members, but too few of them are older than the longest lease; see ages.
//
// Invariant: no node opens a partition that one of its members has open. A partition stays open through later views, so a
// silent member delays only the partitions that move.
type claims struct {
	self        string
	view        view
	open        []bool              // by partition
	unconfirmed map[string]bool     // the members that must confirm the view before more partitions open
	held        map[string][]uint64 // the sorted hashes of the keys that each member still runs; no list is empty
}

func newClaims(self string, first view) claims {
	return claims{self: self, view: first, open: make([]bool, first.table.Params().Partitions), held: map[string][]uint64{}}
}

func hashOf(key string) uint64 { return xxhash.Sum64String(key) }

func hasHash(sorted []uint64, hash uint64) bool {
	_, found := slices.BinarySearch(sorted, hash)
	return found
}

func (c *claims) setView(v view) {
	c.view = v
	hasGained := false
	for p := range c.open {
		wanted := c.wants(p)
		hasGained = hasGained || wanted && !c.open[p]
		c.open[p] = c.open[p] && wanted
	}
	maps.DeleteFunc(c.held, func(peer string, _ []uint64) bool { return !slices.Contains(v.peers, peer) })
	c.unconfirmed = map[string]bool{}
	if hasGained {
		for _, peer := range slices.Concat(v.peers, v.joiners) {
			c.unconfirmed[peer] = true
		}
	}
	c.openIfConfirmed()
}

// confirm applies a member's answer to a question that was asked after the last setView. It takes ownership of held. It reports
// whether more keys may start now, which most answers in a large group do not change.
func (c *claims) confirm(peer string, held []uint64) (hasChanged bool) {
	wasLast := c.unconfirmed[peer] && len(c.unconfirmed) == 1
	hasChanged = wasLast || c.held[peer] != nil
	delete(c.unconfirmed, peer)
	delete(c.held, peer)
	if len(held) > 0 {
		slices.Sort(held)
		c.held[peer] = held
	}
	if wasLast {
		c.openIfConfirmed()
	}
	return hasChanged
}

func (c *claims) openIfConfirmed() {
	if len(c.unconfirmed) > 0 || !c.view.mayOpen() {
		return
	}
	for p := range c.open {
		c.open[p] = c.wants(p)
	}
}

func (c *claims) wants(partition int) bool {
	return c.view.id != notServing && c.view.hasQuorum && c.view.table.Owner(uint32(partition)) == c.self
}

// awaits reports whether the member must be asked again. The end of a wait for a lease is a new view, which voids all confirmations.
func (c *claims) awaits(peer string) bool {
	return c.unconfirmed[peer] && !c.view.awaitsLease() || c.held[peer] != nil
}

func (c *claims) ownerOf(key string) string { return c.view.table.Owner(c.view.table.Partition(key)) }

func (c *claims) mayContinue(key string) bool { return c.open[c.view.table.Partition(key)] }

func (c *claims) mayStart(key string) bool {
	for _, hashes := range c.held {
		if hasHash(hashes, hashOf(key)) {
			return false
		}
	}
	return c.mayContinue(key)
}
