package node

import (
	"slices"
	"strings"

	"github.com/meshnode/meshnode/internal/rpcspec"
	"github.com/meshnode/meshnode/internal/traffic/balance"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
)

// placement says which members serve some services, and which of them owns which keys.
//
// Invariant: serving has the names of the table's members, sorted, and set their load statistics.
type placement struct {
	table   *router.Table
	serving []string
	set     *balance.Set // for calls to any node
}

// placements are the placements of all services.
//
// Invariant: services with the same members have the same placement. Usually all members serve the
// same, and there is one placement.
type placements struct {
	*placement                       // of the mesh's own methods, which all members serve
	services   map[uint64]*placement // by rpcspec.ServiceID
}

// of returns the placement of a service. The keys of a service that nobody has announced are those
// of the mesh itself. So the owner of a key says that it does not serve the method, or serves it
// already.
func (p *placements) of(service uint64) *placement {
	if one := p.services[service]; one != nil {
		return one
	}
	return p.placement
}

// announced returns the table of a service, or an empty one if nobody has announced that it serves
// it.
func (p *placements) announced(service uint64) *router.Table {
	if one := p.services[service]; one != nil {
		return one.table
	}
	if service == meshService() {
		return p.table
	}
	none, _ := p.table.With(nil) // a table without members can always be made
	return none
}

// meshService is the id of the service that all members serve.
func meshService() uint64 { return rpcspec.ServiceID(meshName) }

const meshName = "mesh"

// named returns the id and the placement of a service that somebody asks about: "cart" or "cart.*".
// An empty name stands for the mesh. The error means that nobody serves it.
func (p *placements) named(service string) (uint64, *placement, error) {
	service = strings.TrimSuffix(service, ".*")
	if service == "" || service == meshName {
		return meshService(), p.placement, nil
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
		return one.table
	}
	if p.table.Len() == 0 {
		return p.table // nobody serves anything
	}
	return nil
}

// ownersOf returns the first n owners of a partition.
func (p *placement) ownersOf(partition uint32, n int) []string {
	return p.table.Owners(partition, n, make([]string, 0, n))
}

// server is a member that owns keys, with the services that it has announced.
type server struct {
	router.Member
	services membership.Services
}

func serverOf(m *membership.Member) server {
	return server{router.Member{Name: m.Name, Zone: m.Zone, Weight: m.Weight}, m.Services}
}

// place deals out the keys of each service to the members that serve it. Tables whose members have
// not changed stay.
func (r *routing) place(old *placements, owners []server) placements {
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
	next := placements{placement: r.placementOf(old.placement, all), services: make(map[uint64]*placement)}
	made := map[string]*placement{} // by the kinds of members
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
				made[string(which)] = next.placement
				if len(members) < len(all) {
					made[string(which)] = r.placementOf(old.of(id), members)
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
func (r *routing) placeAbsent(v *view) {
	var nobody *placement
	for i := range v.members.Members {
		m := &v.members.Members[i]
		if m.State == membership.StateDraining || m.State == membership.StateObserver {
			continue
		}
		for id := range m.Services.All() {
			if v.services[id] != nil {
				continue
			}
			if nobody == nil {
				nobody = r.placementOf(v.placement, nil)
			}
			v.services[id] = nobody
		}
	}
}

// serving returns which kinds of members own the keys of a service, as a 1 at their places: those
// that can serve it or, if none can now, all that have handlers for it.
func (r *routing) serving(service uint64, kinds []membership.Services) []byte {
	up, all, any := make([]byte, len(kinds)), make([]byte, len(kinds)), false
	for k, kind := range kinds {
		there, can := kind.Has(service)
		if there || r.cfg.Sim.Hooks.Planted().OneTable {
			all[k] = 1
		}
		if can {
			up[k], any = 1, true
		}
	}
	if any && !r.cfg.Sim.Hooks.Planted().OneTable {
		return up
	}
	return all
}

// placementOf deals out keys to members, sorted by name. It begins with an earlier placement, and
// keeps its table if the members are the same.
func (r *routing) placementOf(old *placement, members []router.Member) *placement {
	if slices.Equal(members, old.table.Members()) {
		return old
	}
	table, err := r.cfg.Sim.Hooks.With(old.table, members)
	if err != nil {
		r.log.Error().Err(err).Msg("ownership table cannot be built; the old one stays")
		return old
	}
	next := &placement{table: table, serving: make([]string, len(members))}
	for i, m := range members {
		next.serving[i] = m.Name
	}
	return next
}

// fillSets adds the load statistics of the peers in v to each of its placements.
func (r *routing) fillSets(v *view) {
	fresh := make(map[*placement]*placement)
	filled := func(p *placement) *placement {
		if fresh[p] == nil {
			fresh[p] = &placement{table: p.table, serving: p.serving, set: r.setOf(v, p.serving)}
		}
		return fresh[p]
	}
	services := make(map[uint64]*placement, len(v.services))
	for id, p := range v.services {
		services[id] = filled(p)
	}
	v.placements = placements{placement: filled(v.placement), services: services}
}

// TableOf returns the ownership table of one service. Its members are those that serve the service,
// also if none of them can at present. It is immutable. The service "mesh" stands for the mesh
// itself, as Table does. The table is empty if nobody serves the service.
func (n *Node) TableOf(service string) *router.Table { return n.TableOfID(rpcspec.ServiceID(service)) }

// TableOfID is TableOf for the service with an rpcspec.ServiceID.
func (n *Node) TableOfID(service uint64) *router.Table {
	return n.routing.view.Load().announced(service)
}
