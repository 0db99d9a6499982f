package routing

import (
	"slices"
	"strings"

	"github.com/meshnode/meshnode/internal/rpcspec"
	"github.com/meshnode/meshnode/internal/traffic/balance"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
)

// setOf returns the load statistics of the members with these names.
func (r *Router) setOf(v *View, names []string) *balance.Set {
	nodes := make([]*balance.Node, 0, len(names))
	for _, name := range names {
		if name == r.cfg.Name {
			nodes = append(nodes, r.Self)
		} else if p := v.Peers[name]; p != nil {
			nodes = append(nodes, p.Load)
		}
	}
	return balance.NewSet(nodes, r.cfg.Zone)
}

// Placement says which members serve some services, and which of them owns which keys.
//
// Invariant: serving has the names of the table's members, sorted, and set their load statistics.
type Placement struct {
	Table   *router.Table
	serving []string
	Set     *balance.Set // for calls to any node
}

// placements are the placements of all services.
//
// Invariant: services with the same members have the same placement. Usually all members serve the
// same, and there is one placement.
type placements struct {
	*Placement                       // of the mesh's own methods, which all members serve
	services   map[uint64]*Placement // by rpcspec.ServiceID
}

// of returns the placement of a service. The keys of a service that nobody has announced are those
// Of the mesh itself. So the owner of a key says that it does not serve the method, or serves it
// already.
func (p *placements) Of(service uint64) *Placement {
	if one := p.services[service]; one != nil {
		return one
	}
	return p.Placement
}

// Announced returns the table of a service, or an empty one if nobody has announced that it serves
// it.
func (p *placements) Announced(service uint64) *router.Table {
	if one := p.services[service]; one != nil {
		return one.Table
	}
	if service == MeshService() {
		return p.Table
	}
	none, _ := p.Table.With(nil) // a table without members can always be made
	return none
}

// MeshService is the id of the service that all members serve.
func MeshService() uint64 { return rpcspec.ServiceID(MeshName) }

const MeshName = "mesh"

// Named returns the id and the placement of a service that somebody asks about: "cart" or "cart.*".
// An empty name stands for the mesh. The error means that nobody serves it.
func (p *placements) Named(service string) (uint64, *Placement, error) {
	service = strings.TrimSuffix(service, ".*")
	if service == "" || service == MeshName {
		return MeshService(), p.Placement, nil
	}
	id := rpcspec.ServiceID(service)
	if one := p.services[id]; one != nil {
		return id, one, nil
	}
	return 0, nil, rpc.Errorf(rpc.NotFound, "no member serves %.128q; 'meshnode methods' lists what is served", service)
}

// tableOf returns the table of a service, or nil if nobody has announced that it serves it.
func (p *placements) tableOf(service uint64) *router.Table {
	if one := p.services[service]; one != nil {
		return one.Table
	}
	if p.Table.Len() == 0 {
		return p.Table // nobody serves anything
	}
	return nil
}

// Owners returns the first n owners of a partition.
func (p *Placement) Owners(partition uint32, n int) []string {
	return p.Table.Owners(partition, n, make([]string, 0, n))
}

// serviceMember is a member that owns keys, with the services that it has announced.
type serviceMember struct {
	router.Member
	services membership.Services
}

func serverOf(m *membership.Member) serviceMember {
	return serviceMember{router.Member{Name: m.Name, Zone: m.Zone, Weight: m.Weight}, m.Services}
}

// place deals out the keys of each service to the members that serve it. Tables whose members have
// not changed stay.
func (r *Router) place(old *placements, owners []serviceMember) placements {
	all := make([]router.Member, len(owners))
	groups := make(map[membership.Services][]int) // indices of the members that serve the same
	var kinds []membership.Services
	for i, m := range owners {
		all[i] = m.Member
		if groups[m.services] == nil {
			kinds = append(kinds, m.services)
		}
		groups[m.services] = append(groups[m.services], i)
	}
	next := placements{Placement: r.placementOf(old.Placement, all), services: make(map[uint64]*Placement)}
	made := map[string]*Placement{} // by the kinds of members
	for _, kind := range kinds {
		for id := range kind.All() {
			if next.services[id] != nil {
				continue
			}
			which := r.serving(id, kinds)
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
					made[string(which)] = r.placementOf(old.Of(id), members)
				}
			}
			next.services[id] = made[string(which)]
		}
	}
	return next
}

// placeAbsent adds an empty table for each service whose members own nothing now, but may soon:
// they join, say that they cannot serve, or have yet to prove who they are. Without one, callers
// would hear that nobody serves it.
func (r *Router) placeAbsent(v *View) {
	var nobody *Placement
	for i := range v.Members.Members {
		m := &v.Members.Members[i]
		if m.State == membership.StateDraining || m.State == membership.StateObserver {
			continue
		}
		for id := range m.Services.All() {
			if v.services[id] != nil {
				continue
			}
			if nobody == nil {
				nobody = r.placementOf(v.Placement, nil)
			}
			v.services[id] = nobody
		}
	}
}

// serving returns which kinds of members own the keys of a service, as a 1 at their places: those
// that can serve it or, if none can now, all that have handlers for it.
func (r *Router) serving(service uint64, kinds []membership.Services) []byte {
	up, all, any := make([]byte, len(kinds)), make([]byte, len(kinds)), false
	for k, kind := range kinds {
		there, can := kind.Has(service)
		if there || r.cfg.Hooks.Planted().OneTable {
			all[k] = 1
		}
		if can {
			up[k], any = 1, true
		}
	}
	if any && !r.cfg.Hooks.Planted().OneTable {
		return up
	}
	return all
}

// placementOf deals out keys to members, sorted by name. It begins with an earlier placement, and
// keeps its table if the members are the same.
func (r *Router) placementOf(old *Placement, members []router.Member) *Placement {
	if slices.Equal(members, old.Table.Members()) {
		return old
	}
	table, err := r.cfg.Hooks.With(old.Table, members)
	if err != nil {
		r.log.Error().Err(err).Msg("ownership table cannot be built; the old one stays")
		return old
	}
	next := &Placement{Table: table, serving: make([]string, len(members))}
	for i, m := range members {
		next.serving[i] = m.Name
	}
	return next
}

// fillSets adds the load statistics of the peers in v to each of its placements.
func (r *Router) fillSets(v *View) {
	fresh := make(map[*Placement]*Placement)
	filled := func(p *Placement) *Placement {
		if fresh[p] == nil {
			fresh[p] = &Placement{Table: p.Table, serving: p.serving, Set: r.setOf(v, p.serving)}
		}
		return fresh[p]
	}
	services := make(map[uint64]*Placement, len(v.services))
	for id, p := range v.services {
		services[id] = filled(p)
	}
	v.placements = placements{Placement: filled(v.Placement), services: services}
}

// MaxOwners is how many owners of a partition may serve its keys: the first one normally, the
// others if they take over.
const MaxOwners = 3
