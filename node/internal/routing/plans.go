package routing

import (
	"fmt"

	"github.com/cespare/xxhash/v2"

	"github.com/meshnode/meshnode/internal/traffic/placement"
	"github.com/meshnode/meshnode/router"
)

// MergeRecords publishes a view with those plans and rollouts that are newer than the current ones.
func (r *Router) MergeRecords(records []placement.Record) (err error) {
	r.viewMu.Lock()
	defer r.viewMu.Unlock()
	old := r.view.Load()
	if r.records, err = r.records.Merge(records...); r.records.Digest() != old.Records.Digest() {
		r.replaceLocked(old, old.Members, old.Peers)
	}
	return err
}

// Digest identifies all that the tables follow from: the members, their demotions and the records.
func (v *View) Digest() router.Fingerprint {
	digest := v.Members.Digest ^ v.Records.Digest()
	for _, m := range v.servingMembers() {
		if m.Demotion != router.NotDemoted || m.demoted != "" {
			digest ^= xxhash.Sum64(fmt.Appendln(nil, m.Name, m.Demotion, m.serviceDemotion, m.demoted))
		}
	}
	return router.Fingerprint(digest)
}

// Canaries returns the members that have the version of a service's rollout, and its percentage.
func (v *View) Canaries(service uint64) (names []string, percent int) {
	rollout := v.Records.Get(placement.KindRollout, service).Rollout
	version := placement.VersionID(rollout.Version)
	for i := range v.Members.Members {
		if m := &v.Members.Members[i]; version != 0 && m.Placement.Version == version {
			names = append(names, m.Name)
		}
	}
	return names, rollout.Percent
}

// applyRecords gives the table of each service its own plan and rollout, in a view that is not published
// yet. It reuses the tables of old that are still right.
func (v *View) applyRecords(old *View) {
	if v.Records.Digest() == 0 && old.Records.Digest() == 0 {
		return
	}
	for id, p := range v.services {
		table := p.Table
		if was := old.Of(id).withoutOmissions().Table; sameTable(was.WithPlan(router.Plan{}), table.WithPlan(router.Plan{})) {
			table = was
		}
		if table = table.WithPlan(v.Records.Get(placement.KindPlan, id).Plan.Router(v.Canaries(id))); !sameTable(table, p.Table) {
			v.services[id] = &Placement{Table: table, members: p.members}
		}
	}
}

// causeSince says how a service's rollout or plan has changed since old, or returns "".
func (v *View) causeSince(old *View, service uint64) string {
	if now := v.Records.Get(placement.KindRollout, service).Rollout; now != old.Records.Get(placement.KindRollout, service).Rollout {
		if now.Version == "" {
			return "rollout cleared"
		}
		return fmt.Sprintf("rollout of %s at %d%%", now.Version, now.Percent)
	}
	switch now, was := v.Records.Get(placement.KindPlan, service), old.Records.Get(placement.KindPlan, service); {
	case now.Counter == was.Counter && now.Author == was.Author:
		return ""
	case len(now.Plan.Overrides)+len(now.Plan.Weights) == 0:
		return "plan cleared"
	}
	return "balancing by load"
}

// Placement returns the current records, and a digest of them and of the tables of all services.
func (r *Router) Placement() (records placement.Set, digest uint64) {
	v := r.View()
	for id, p := range v.services {
		digest += (id | 1) * uint64(p.Table.Fingerprint())
	}
	return v.Records, digest ^ v.Records.Digest()
}
