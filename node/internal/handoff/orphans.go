package handoff

import "github.com/meshnode/meshnode/node/internal/stats"

// orphans tells a lost partition from a new one. The first members of a service open all partitions empty. After that, a
// partition is missing only if its holder has departed. That holder need not be its owner in any recent table: it may have
// crashed during its leave.
//
// Invariant: lastDeparted is never cleared. A partition that opens empty is an orphan if its import began after that was set.
type orphans struct {
	// lastDeparted names the last member that has left this node's view. A node that has seen no departure copies the name
	// from a ConfirmReply, because it may be the successor of the departed process.
	lastDeparted string
	hasHadOwner  bool // Until then, the service has no state to lose.
	isLogged     bool // reset when the view changes
}

func (o *orphans) noteDeparture(member string) {
	if o.hasHadOwner {
		o.lastDeparted = member
	}
}

// reportOrphanLocked counts a partition that has opened without its state, and logs once per view.
func (d *Driver) reportOrphanLocked() {
	d.cfg.Stats.Add(stats.PartitionsOrphaned)
	if d.orphans.isLogged {
		return
	}
	d.orphans.isLogged = true
	count := 0
	for _, s := range d.machine.partitions {
		if s.phase == creating {
			count++
		}
	}
	d.cfg.Log.Error().Int("partitions", count).Str("last_departed", d.orphans.lastDeparted).
		Msg("partitions open without their state, because their owner was declared dead or has exited")
}
