package routing

import (
	"slices"
	"strings"
	"sync/atomic"

	"github.com/meshnode/meshnode/internal/traffic/balance"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/wire"
)

// Placement holds the members that serve one or more services, and their ownership table.
//
// Invariant: serving lists the table's members in sorted order, and Set holds their load
// statistics.
type Placement struct {
	Table   *router.Table
	serving []string
	Set     *balance.Set // for calls to rpc.Any
}

// placements maps each service to its placement.
//
// Invariant: services with the same members and no plan share one Placement. Usually all members serve the
// same services, so there is only one.
type placements struct {
	*Placement                       // cluster-wide, for the built-in methods that all members serve
	services   map[uint64]*Placement // by wire.ServiceID
}

// Of returns the placement of a service. For a service that no member has announced, it returns the
// cluster-wide placement. The key's owner there either rejects the method or has just registered
// it.
func (p *placements) Of(service uint64) *Placement {
	if one := p.services[service]; one != nil {
		return one
	}
	return p.Placement
}

// Announced returns the table of a service, or an empty table if no member has announced it.
func (p *placements) Announced(service uint64) *router.Table {
	if one := p.services[service]; one != nil {
		return one.Table
	}
	if service == MeshService() {
		return p.Table
	}
	none, _ := p.Table.With(nil) // cannot fail for an empty table
	return none
}

// MeshService returns the id of the service that all members serve.
func MeshService() uint64 { return wire.ServiceID(MeshName) }

// MeshName is the name of the built-in service that all members serve.
const MeshName = "mesh"

// Named returns the id and placement of a service given as "cart" or "cart.*". An empty name
// selects the cluster-wide placement. It fails with NotFound if no member has announced it.
func (p *placements) Named(service string) (uint64, *Placement, error) {
	service = strings.TrimSuffix(service, ".*")
	if service == "" || service == MeshName {
		return MeshService(), p.Placement, nil
	}
	id := wire.ServiceID(service)
	if one := p.services[id]; one != nil {
		return id, one, nil
	}
	return 0, nil, rpc.Errorf(rpc.NotFound, "no member serves %.128q; 'meshnode methods' lists what is served", service)
}

// tableOf returns the table of a service. If no member has announced the service, it returns nil,
// or the cluster-wide table if that is empty.
func (p *placements) tableOf(service uint64) *router.Table {
	if one := p.services[service]; one != nil {
		return one.Table
	}
	if p.Table.Len() == 0 {
		return p.Table // no member serves anything
	}
	return nil
}

func (p *Placement) Owners(partition uint32, n int) []string {
	return p.Table.Owners(partition, n, make([]string, 0, n))
}

// serviceMember is a member that owns keys, with the services that it has announced.
type serviceMember struct {
	router.Member
	services member.Services
}

func serviceMemberOf(m *member.Info) serviceMember {
	return serviceMember{router.Member{Name: m.Name, Zone: m.Zone, Weight: m.Weight}, m.Services}
}

// placer derives the placements of a view from those of the previous one.
type placer struct {
	cfg   *Config
	self  atomic.Pointer[balance.Node] // this node's own load
	draft atomic.Pointer[placements]   // precomputed by DraftTables; nil: build on the view's tables
}

// place builds each service's table from the members that serve it. It reuses the tables of old
// whose members have not changed.
func (pl *placer) place(old *placements, owners []serviceMember) placements {
	all := make([]router.Member, len(owners))
	groups := make(map[member.Services][]int) // indices into owners, by set of services
	var kinds []member.Services
	for i, m := range owners {
		all[i] = m.Member
		if groups[m.services] == nil {
			kinds = append(kinds, m.services)
		}
		groups[m.services] = append(groups[m.services], i)
	}
	next := placements{Placement: pl.placementOf(old.Placement, all), services: make(map[uint64]*Placement)}
	made := map[string]*Placement{} // keyed by the result of servingGroups
	for _, kind := range kinds {
		for id := range kind.All() {
			if next.services[id] != nil {
				continue
			}
			which := servingGroups(id, kinds)
			if made[string(which)] == nil {
				var members []router.Member
				for k, other := range kinds {
					for _, i := range groups[other] {
						if which[k] == 1 {
							members = append(members, all[i])
						}
					}
				}
				slices.SortFunc(members, func(a, b router.Member) int { return strings.Compare(a.Name, b.Name) })
				made[string(which)] = next.Placement
				if len(members) < len(all) {
					made[string(which)] = pl.placementOf(old.Of(id), members)
				}
			}
			next.services[id] = made[string(which)]
		}
	}
	return next
}

// placeAbsent adds an empty table for each service whose members own no keys yet, because they are
// joining, on standby or unverified. Otherwise callers would get an error that the service does not
// exist.
func (pl *placer) placeAbsent(v *View) {
	var empty *Placement
	for i := range v.Members.Members {
		m := &v.Members.Members[i]
		if m.State == membership.StateDraining || m.State == membership.StateObserver {
			continue
		}
		for id := range m.Services.All() {
			if v.services[id] != nil {
				continue
			}
			if empty == nil {
				empty = pl.placementOf(v.Placement, nil)
			}
			v.services[id] = empty
		}
	}
}

// servingGroups returns a mask over kinds, with a 1 for each group of members that owns keys of the
// service: the groups that can serve it or, if none can, all that have handlers for it.
func servingGroups(service uint64, kinds []member.Services) []byte {
	up := make([]byte, len(kinds))
	all := make([]byte, len(kinds))
	any := false
	for k, kind := range kinds {
		there, can := kind.Has(service)
		if there {
			all[k] = 1
		}
		if can {
			up[k], any = 1, true
		}
	}
	if any {
		return up
	}
	return all
}

// placementOf derives the placement of members, which are sorted by name, from old. It returns old
// if the members are the same or the table cannot be built.
func (pl *placer) placementOf(old *Placement, members []router.Member) *Placement {
	if slices.Equal(members, old.Table.Members()) {
		return old
	}
	table, err := pl.cfg.Hooks.With(old.Table, members)
	if err != nil {
		pl.cfg.Log.Error().Err(err).Msg("failed to build the ownership table; keeping the previous one")
		return old
	}
	next := &Placement{Table: table, serving: make([]string, len(members))}
	for i, m := range members {
		next.serving[i] = m.Name
	}
	return next
}

// setOf returns the load-balancing set of the named members.
func (pl *placer) setOf(v *View, names []string) *balance.Set {
	nodes := make([]*balance.Node, 0, len(names))
	for _, name := range names {
		if name == pl.cfg.Name {
			nodes = append(nodes, pl.self.Load())
		} else if p := v.Peers[name]; p != nil {
			nodes = append(nodes, p.Load)
		}
	}
	return balance.NewSet(nodes, pl.cfg.Zone)
}

// fillSets adds the load statistics of the peers in v to each of its placements.
func (pl *placer) fillSets(v *View) {
	fresh := make(map[*Placement]*Placement)
	filled := func(p *Placement) *Placement {
		if fresh[p] == nil {
			fresh[p] = &Placement{Table: p.Table, serving: p.serving, Set: pl.setOf(v, p.serving)}
		}
		return fresh[p]
	}
	services := make(map[uint64]*Placement, len(v.services))
	for id, p := range v.services {
		services[id] = filled(p)
	}
	v.placements = placements{Placement: filled(v.Placement), services: services}
}

// MaxOwners is how many members may serve a partition: its owner and two fallback owners.
const MaxOwners = 3

// maxService is the maximum length of a service name, in bytes. Method names may be longer.
const maxService = 127

// ValidService reports whether name is a valid service name: 1 to 127 printable ASCII characters
// other than space.
func ValidService(name string) bool {
	return wire.ValidName(name) && len(name) <= maxService
}
