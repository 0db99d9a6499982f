package routing

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/internal/traffic/placement"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/router"
)

// Apply updates the view of an External router from an event sent by its contact node. An error
// means that this event or an earlier one was invalid, and the client must request the full member
// list.
func (r *Router) Apply(e *adminrpc.WatchEvent) error {
	r.viewMu.Lock()
	defer r.viewMu.Unlock()
	old := *r.view.Load()
	params := router.Params{Partitions: e.Partitions, SlackPermille: e.Slack}
	if !old.Joined || old.Table.Params() != params {
		table, err := router.New(nil, params)
		if err != nil {
			return err
		}
		old.placements = placements{Placement: &Placement{Table: table}}
		r.placer.fillSets(&old)
	}
	members := map[string]member.Info{}
	records := placement.Set{}
	if !e.All {
		records = r.records
		for _, m := range old.Members.Members {
			members[m.Name] = m
		}
	}
	for _, name := range e.Gone {
		delete(members, name)
	}
	for _, m := range e.Changed {
		info, ok := infoOf(&m)
		if !ok {
			return fmt.Errorf("node: member %s sent an invalid entry for member %.128q", e.Node, m.Name)
		}
		members[m.Name] = info
	}
	records, err := records.Merge(e.Records...)
	if err != nil {
		return err
	}
	r.records = records
	s := &member.Snapshot{Members: slices.Collect(maps.Values(members))}
	slices.SortFunc(s.Members, func(a, b member.Info) int { return strings.Compare(a.Name, b.Name) })
	before := r.view.Load()
	r.Journal.RecordMembers(before.Members.Members, s.Members)
	old.Joined = true
	r.replaceLocked(&old, s, r.Links.peersOf(s, before))
	now := r.view.Load().watchFingerprint()
	if e.All || now == e.Fingerprint { // requesting the full list again would not help
		return nil
	}
	return fmt.Errorf("node: member %s has table %s, but its events produce table %s", e.Node, e.Fingerprint, now)
}

// Changes returns the watch event that leads from old to v. If old is nil, it lists all members.
func (v *View) Changes(sender string, old *View) *adminrpc.WatchEvent {
	e := &adminrpc.WatchEvent{
		Node: sender, All: old == nil, Partitions: v.Table.Params().Partitions, Slack: v.Table.Params().SlackPermille,
		Fingerprint: v.watchFingerprint(),
	}
	var before []member.Info
	var known []uint64
	if old != nil {
		before, known = old.clientMembers(), old.Records.Hashes()
	}
	e.Records = v.Records.Except(known)
	member.Diff(before, v.clientMembers(), func(was, now *member.Info) {
		if now == nil {
			e.Gone = append(e.Gone, was.Name)
			return
		}
		e.Changed = append(e.Changed, watchMemberOf(now))
	})
	return e
}

// clientMembers returns the members of v with only the fields that clients use. Unverified serving
// members are reported as joining, so that clients do not route to them.
func (v *View) clientMembers() []member.Info {
	list := make([]member.Info, len(v.Members.Members))
	for i, m := range v.Members.Members {
		if m.State == membership.StateServing && !v.IsVerified(m.Name) {
			m.State = membership.StateJoining
		}
		list[i] = member.Info{Name: m.Name, Addr: m.Addr, Zone: m.Zone, Weight: m.Weight, State: m.State, Boot: m.Boot, Services: m.Services}
		list[i].Deduplicated = m.Deduplicated
		list[i].Placement.Version = m.Placement.Version
		list[i].Demoted = v.grantedDemotions(&m)
		if v.Table.IsDemoted(m.Name) {
			list[i].Reasons = list[i].Reasons.With(member.Flapping)
		}
		if m.Reasons.Has(member.PacketLoss) {
			list[i].Reasons = list[i].Reasons.With(member.PacketLoss)
		}
	}
	return list
}

// IsDemoted reports whether any table has demoted a member.
func (v *View) IsDemoted(m *member.Info) bool {
	return v.Table.IsDemoted(m.Name) || v.grantedDemotions(m) != ""
}

// grantedDemotions returns the services whose tables have demoted a member.
func (v *View) grantedDemotions(m *member.Info) member.Services {
	return m.Demoted.Filter(func(id uint64) bool { return v.Announced(id).IsDemoted(m.Name) })
}

// watchMemberOf converts an element of clientMembers. The demoted services are also marked as down, and infoOf
// reverses that. The clients of the previous release expect this encoding.
func watchMemberOf(m *member.Info) adminrpc.WatchMember {
	one := adminrpc.WatchMember{
		Name: m.Name, Addr: m.Addr.String(), Zone: m.Zone, Weight: m.Weight, State: m.State.String(), Boot: m.Boot,
		Services: []byte(m.Services.WithAvailability(m.Demoted, false)), Deduplicated: []byte(m.Services.Mask(m.Deduplicated)),
		Version: m.Placement.Version, Flapping: m.Reasons.Has(member.Flapping),
	}
	if m.Demoted != "" {
		one.Demoted = []byte(m.Services.Mask(m.Demoted))
		one.Lossy = m.Reasons.Has(member.PacketLoss)
	}
	return one
}

// infoOf is the inverse of watchMemberOf.
func infoOf(m *adminrpc.WatchMember) (_ member.Info, isValid bool) {
	addr, err := netip.ParseAddrPort(m.Addr)
	state, known := member.ParseState(m.State)
	services := member.Services(m.Services)
	if err != nil || !known || m.Name == "" || !services.Valid() || !(m.Weight >= router.MinWeight && m.Weight <= router.MaxWeight) {
		return member.Info{}, false
	}
	demoted := services.Select(string(m.Demoted))
	info := member.Info{
		Name: m.Name, Addr: addr, Zone: m.Zone, Weight: m.Weight, State: state, Boot: m.Boot,
		Services: services.WithAvailability(demoted, true), Deduplicated: services.Select(string(m.Deduplicated)),
		Placement: member.Placement{Version: m.Version},
		Level:     member.DemotionLevel, // The sender has applied the members' real level, so no further demotion is denied.
		Demoted:   demoted,
	}
	if m.Flapping {
		info.Reasons = info.Reasons.With(member.Flapping)
	}
	if m.Lossy {
		info.Reasons = info.Reasons.With(member.PacketLoss)
	}
	return info, true
}

// watchFingerprint returns WatchEvent.Fingerprint. It omits the demotions, as the clients of the previous release do.
func (v *View) watchFingerprint() string {
	members := v.Table.Members()
	for i := range members {
		members[i].Demotion = router.NotDemoted
	}
	fingerprint, _ := router.FingerprintOf(members, v.Table.Params()) // Those of a table are valid.
	return fingerprint.String()
}
