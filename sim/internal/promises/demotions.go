package promises

import (
	"slices"
	"time"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/router"
)

// checkDemotions checks each node's tables against its own members.
func (w *Workload) checkDemotions() {
	for i := range w.cfg.Cluster.Len() {
		n := w.cfg.Cluster.Node(i)
		if n == nil || time.Since(w.conditions.start)%time.Second >= sampleInterval { // Once a second is enough.
			continue
		}
		if ready, _ := n.Ready(); !ready {
			continue
		}
		for _, service := range []string{registerService, cacheService, counterService, feedService, replicaService} {
			changed := n.Changed()
			members, table := n.Members(), n.TableOf(service)
			select {
			case <-changed: // The two may be of different views.
			default:
				w.checkTable(n.Name(), service, members, table)
			}
		}
	}
}

func (w *Workload) checkTable(observer, service string, members *membership.Snapshot, table *router.Table) {
	demoted := len(slices.DeleteFunc(table.Members(), func(m router.Member) bool { return !table.IsDemoted(m.Name) }))
	w.cfg.Check(invServing, demoted <= max(table.Len()/3, min(table.Len()-1, 1)), "%s has demoted %d of the %d servers of %s", observer, demoted, table.Len(), service)
	self, _ := members.Find(observer)
	if from := time.Now().Add(-startupTime); self.Services.HasName(service) && w.conditions.hasWorkingLinks(w.conditions.indexOf(observer), from) {
		w.cfg.Check(invServing, table.Has(observer), "%s is not in its own table of %s: %v", observer, service, self.Reasons)
	}
}
