package routing

import (
	"maps"
	"slices"

	"github.com/meshnode/meshnode/internal/traffic/placement"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/node/internal/stats"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/transport/wire"
)

// Omit publishes a view whose tables lack a process, for this node's services with a handoff or a shard group. It also reports
// the process to gossip as suspect. Call it once its exit is proved. It does nothing unless the process is a member.
func (r *Router) Omit(process member.Identity) {
	if p := r.setExited(process, true); p != nil {
		r.cfg.Stats.Add(stats.ProvedExits)
		r.Links.repeats.Warn().Str("member", process.Name).Msg("a member's process has exited; not waiting for gossip to declare it dead")
		r.Links.suspect(p)
	}
}

// Restore undoes Omit, if the process is still a member.
func (r *Router) Restore(process member.Identity) {
	if r.setExited(process, false) != nil {
		r.cfg.Stats.Add(stats.RefutedExits)
		r.Links.repeats.Error().Str("member", process.Name).Msg("a member that seemed to have exited has answered, or gossip still lists it; returning its keys")
	}
}

// setExited returns the peer that it has changed, or nil.
func (r *Router) setExited(process member.Identity, hasExited bool) (changed *Peer) {
	r.editPeers(func(peers map[string]*Peer) bool {
		p := peers[process.Name]
		if p == nil || p.boot != process.Boot || p.isProvedExited == hasExited {
			return false
		}
		changed = new(*p)
		changed.isProvedExited = hasExited
		peers[process.Name] = changed
		r.Journal.RecordExit(process, hasExited)
		return true
	})
	return changed
}

// countTimeouts counts the members of old that s lacks, without a leave or a proof of their exit.
func (r *Router) countTimeouts(old *View, s *member.Snapshot) {
	member.Diff(old.Members.Members, s.Members, func(was, now *member.Info) {
		if now == nil && was.State != member.StateDraining && was.Name != r.cfg.Name && !old.HasProvedExit(was.Name) {
			r.cfg.Stats.Add(stats.MemberTimeouts)
		}
	})
}

// HasProvedExit implements extension.Routing.
func (r *Router) HasProvedExit(name string) bool { return r.View().HasProvedExit(name) }

// HasProvedExit reports whether this node has proved the exit of a member.
func (v *View) HasProvedExit(name string) bool {
	p := v.Peers[name]
	return p != nil && p.isProvedExited
}

// Omits reports whether a member has exited, and this node has a service that does not wait for gossip to say so.
func (v *View) Omits(service uint64, name string) bool {
	return slices.Contains(v.omitting, service) && v.HasProvedExit(name)
}

// omitExited replaces the placements of this node's stateful services, in a view that is not published yet.
func (pl *placer) omitExited(v *View, owners []serviceMember) {
	hasExited := func(m member.Info) bool { return v.HasProvedExit(m.Name) }
	if pl.cfg.Stateful == nil || !slices.ContainsFunc(v.Members.Members, hasExited) || v.Members.Level() < member.DemotionLevel {
		return
	}
	remaining := slices.DeleteFunc(slices.Clone(owners), func(m serviceMember) bool { return v.HasProvedExit(m.Name) })
	final := pl.place(&v.placements, remaining, v.limitedVersions())
	for _, name := range pl.cfg.Stateful() {
		id := wire.ServiceID(name)
		v.omitting = append(v.omitting, id)
		complete, without := v.services[id], final.services[id]
		switch {
		case complete == nil:
		case without == nil:
			v.services[id] = &Placement{Table: pl.placementOf(complete, nil).Table, complete: complete}
		case !slices.Equal(without.members, complete.members):
			plan := v.Records.Get(placement.KindPlan, id).Plan.Router(v.Canaries(id))
			v.services[id] = &Placement{Table: keepPrimaries(without.Table, plan, complete.Table), members: without.members, complete: complete}
		}
	}
}

// keepPrimaries returns without under a plan, except that each of its members keeps the partitions that it has in complete.
//
// Bounded loads also move a few partitions between the remaining members. Those would be unavailable for as long as one of the
// two lacked the proof, so they move only once gossip has removed the process.
func keepPrimaries(without *router.Table, plan router.Plan, complete *router.Table) *router.Table {
	moves, _ := without.WithPlan(plan).Diff(complete) // All tables of a node have the same partitions.
	overrides := map[uint32]string{}
	maps.Copy(overrides, plan.Overrides)
	for _, move := range moves {
		if without.Has(move.From) {
			overrides[move.Partition] = move.From
		}
	}
	plan.Overrides = overrides
	return without.WithPlan(plan)
}
