package runner

import (
	"slices"
	"time"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/sim/scenario"
)

// seedName is the DNS name that all nodes use as their seed with scenario.JoinName.
const seedName = "mesh.internal"

// seeds sets the seeds of a node that is about to start, as Scenario.Join says.
func (r *run) seeds(i int, cfg *node.Config) {
	switch {
	case r.scenario.Join == scenario.JoinFirst && i == 0:
		cfg.Seeds = nil
	case r.scenario.Join == scenario.JoinName:
		all := make([]int, r.cluster.Len())
		for k := range all {
			all[k] = k
		}
		r.cluster.SetDNS(seedName, time.Millisecond, all...)
		cfg.Seeds, cfg.Join.Bootstrap = []string{seedName + ":7101"}, false
	}
}

// cannotJoin reports whether node i is legitimately not ready: it has seeds, has not joined yet,
// and all other nodes are down, which it cannot distinguish from a partition.
func (r *run) cannotJoin(i int) bool {
	for j := range r.cluster.Len() {
		if j != i && r.alive(j) {
			return false
		}
	}
	joined, _ := r.control.Ready(i)
	return !joined && r.cluster.Len() > 1 && (r.scenario.Join != scenario.JoinFirst || i > 0)
}

// checkFirstTable checks that a starting node does not form a cluster of its own: if there are no
// link faults and other nodes have served for over a second, its first table must contain one of
// them.
func (r *run) checkFirstTable(i int, old, next *router.Table) {
	if old.Len() > 0 || next.Len() == 0 || !onlyProcessesFail(r.scenario) {
		return
	}
	now, missed := time.Now(), ""
	for j := range r.cluster.Len() {
		n := r.cluster.Node(j)
		if j == i || n == nil || r.isClient(j) || r.truth.stopped(j, time.Second, now) {
			continue
		}
		// Nodes that start together may each serve for a moment before they learn of each other.
		_, since := r.control.Ready(j)
		if ready, _ := n.Ready(); !ready || since.IsZero() || now.Sub(since) <= time.Second {
			continue
		}
		if next.Len() > 1 && !n.Table().Has(n.Name()) { // it is a standby
			continue
		}
		if missed = n.Name(); next.Has(missed) {
			missed = ""
			break
		}
	}
	r.check.check(invFirstTable, missed == "", "the first table of %s has %d members, and none of those that already serve, such as %s",
		r.cluster.Member(i).Name, next.Len(), missed)
}

// onlyProcessesFail reports whether all links are good throughout the run.
func onlyProcessesFail(s *scenario.Scenario) bool {
	return !hasDegradedLinks(s) && !slices.ContainsFunc(s.Timeline, func(f scenario.Fault) bool { return !isProcessFault(f.Do) })
}
