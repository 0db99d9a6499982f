package promises

import (
	"slices"
	"time"

	"github.com/meshnode/meshnode/internal/traffic/placement"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/transport/wire"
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
			records, _ := w.cfg.Control.Placement(n)
			select {
			case <-changed: // They may be of different views.
			default:
				w.checkTable(n.Name(), service, members, table)
				w.checkRollout(service, members, table, records.Get(placement.KindRollout, wire.ServiceID(service)).Rollout)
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

func (w *Workload) checkRollout(service string, members *membership.Snapshot, table *router.Table, rollout placement.Rollout) {
	if rollout.Version == "" {
		return
	}
	owned := 0
	hasOtherVersion := false
	for _, share := range table.Shares() {
		if m, _ := members.Find(share.Name); m.Placement.Version == placement.VersionID(rollout.Version) {
			owned += share.Partitions
		} else {
			hasOtherVersion = true
		}
	}
	limit := (rollout.Percent*int(table.Params().Partitions) + 99) / 100
	w.cfg.Check(invRollout, !hasOtherVersion || owned <= limit, "%s gives %d partitions of %s to %s, which is at %d%%", members.Self, owned, service, rollout.Version, rollout.Percent)
}
