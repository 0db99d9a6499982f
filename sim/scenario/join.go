package scenario

import (
	"slices"
	"time"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/router"
)

// Values of Scenario.Join.
const (
	joinFirst = "first"
	joinName  = "name"
)

// seedName is the name that all nodes use as their seed with joinName.
const seedName = "mesh.internal"

// seeds sets the seeds of a node that is about to start, as Scenario.Join says.
func (r *run) seeds(i int, cfg *node.Config) {
	switch {
	case r.scenario.Join == joinFirst && i == 0:
		cfg.Seeds = nil
	case r.scenario.Join == joinName:
		all := make([]int, r.cluster.Len())
		for k := range all {
			all[k] = k
		}
		r.cluster.SetDNS(seedName, time.Millisecond, all...)
		cfg.Seeds, cfg.Join.Bootstrap = []string{seedName + ":7101"}, false
	}
}

// stranded reports whether a node is right not to be ready: it has seeds, has yet to join, and all
// other nodes are down. It cannot tell that from being cut off.
func (r *run) stranded(i int) bool {
	for j := range r.cluster.Len() {
		if j != i && r.cluster.Member(j).Alive() {
			return false
		}
	}
	joined, _ := r.cluster.Member(i).Ready()
	return !joined && r.cluster.Len() > 1 && (r.scenario.Join != joinFirst || i > 0)
}

// alone checks a node's first table before the node uses it. If only processes fail, and other
// nodes have been serving for a while, that table must contain one of them.
func (r *run) alone(i int, old, next *router.Table) {
	if old.Len() > 0 || next.Len() == 0 || !r.scenario.onlyProcessesFail() {
		return
	}
	now, missed := time.Now(), ""
	for j := range r.cluster.Len() {
		n := r.cluster.Node(j)
		if j == i || n == nil || r.isClient(j) || r.truth.stopped(j, time.Second, now) {
			continue
		}
		// Nodes that start together may each serve for a moment before they learn of each other.
		_, since := r.cluster.Member(j).Ready()
		if ready, _ := n.Ready(); !ready || since.IsZero() || now.Sub(since) <= time.Second {
			continue
		}
		if next.Len() > 1 && !n.Table().Has(n.Name()) { // it stands by
			continue
		}
		if missed = n.Name(); next.Has(missed) {
			missed = ""
			break
		}
	}
	r.check.check(InvAlone, missed == "", "the first table of %s has %d members, and none of those that already serve, such as %s",
		r.cluster.Member(i).Name, next.Len(), missed)
}

// onlyProcessesFail reports whether all links are good throughout the run.
func (s *Scenario) onlyProcessesFail() bool {
	return !s.badLinks() && !slices.ContainsFunc(s.Timeline, func(f Fault) bool { return !halts(f.Do) })
}
