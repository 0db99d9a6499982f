package node

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/meshnode/meshnode/internal/rpcspec"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/rpc"
)

// announcement is what the application has announced about itself.
type announcement struct {
	off    bool         // the application serves nothing
	damped bool         // the node has come and gone repeatedly, and owns nothing for a while
	served serviceNames // services with handlers
	down   serviceNames // those that the application cannot serve now

	appUnhealthy bool // see SetAppStatus
}

// serviceNames is a set of names, sorted and separated by spaces. It is comparable.
type serviceNames string

func (s serviceNames) all() []string { return strings.Fields(string(s)) }

// with returns the set with a name, or without it.
func (s serviceNames) with(name string, yes bool) serviceNames {
	names := slices.DeleteFunc(s.all(), func(one string) bool { return one == name })
	if yes {
		names = append(names, name)
		slices.Sort(names)
	}
	return serviceNames(strings.Join(names, " "))
}

// services returns what the member announces that it serves.
func (a *announcement) services() membership.Services {
	return membership.ServicesOf(a.served.all()...).WithDown(a.down.all()...)
}

// announceService announces that this node has handlers for a service. The error means that gossip
// has no room for so many.
func (r *routing) announceService(service string) error {
	if service == meshName {
		return nil // everybody serves it
	}
	err := r.setServing(func(s *announcement) { s.served = s.served.with(service, true) })
	if errors.Is(err, membership.ErrMetaTooLarge) {
		return fmt.Errorf("node: too many services: gossip has room for 69; give methods that belong together the same service, as in %s.Add and %s.Get", service, service)
	}
	return err
}

// SetServing says whether the application can serve. Use it when the process is well but its
// database, for example, is not. While the application cannot serve, the node owns no keys and gets
// no calls to rpc.Any. It still routes its own calls, and calls that name it still reach it. The
// news spreads by gossip, and calls that arrive until then are served. SetServing may be called
// before Start.
func (n *Node) SetServing(can bool) error {
	return n.routing.setServing(func(s *announcement) { s.off = !can })
}

// SetServiceServing is SetServing for one service. A service is what precedes the last dot of a
// method's name: "greeter" for "greeter.Hello", and "example.orders.v1.Orders" for
// "example.orders.v1.Orders.Get". If this node cannot serve it, the other members that serve it own
// its keys. If none of them can, they keep its keys, and their handlers say what is wrong. Keys of
// other services stay. The error means that no method can have such a service.
func (n *Node) SetServiceServing(service string, can bool) error {
	if !isService(service) {
		return fmt.Errorf("node: bad service name %.128q; want what precedes the last dot of a method's name", service)
	}
	return n.routing.setServing(func(s *announcement) {
		s.down = s.down.with(service, !can)
	})
}

func (r *routing) setServing(edit func(*announcement)) error {
	next, err := r.edited(edit)
	if err != nil {
		return err
	}
	if cluster := r.cluster.Load(); cluster != nil && next {
		return cluster.UpdateMeta(r.describe)
	}
	return nil
}

// edited changes what the application has announced and reports whether that is news. The error
// means that gossip has no room for it.
func (r *routing) edited(edit func(*announcement)) (news bool, err error) {
	r.announcedMu.Lock()
	defer r.announcedMu.Unlock()
	next := r.announced
	edit(&next)
	largest := membership.Meta{
		Boot: math.MaxUint64, Zone: r.cfg.Zone, Protocol: math.MaxUint16, Services: next.services(), AppUnhealthy: true,
		Params: membership.TableParams{Partitions: math.MaxUint32, SlackPermille: math.MaxUint16},
	}
	if _, err := largest.Encode(); err != nil {
		return false, err
	}
	news = next != r.announced
	r.announced = next
	return news, nil
}

// describe writes what the application has announced into the metadata of a member. It leaves the
// state alone unless the member has joined and is not leaving.
func (r *routing) describe(m *membership.Meta) {
	r.announcedMu.Lock()
	defer r.announcedMu.Unlock()
	m.Services, m.AppUnhealthy = r.announced.services(), r.announced.appUnhealthy
	if m.State != membership.StateServing && !ownsNothing(m.State) || r.life.isStopping() {
		return
	}
	switch {
	case r.cfg.Observer:
		m.State = membership.StateObserver
	case r.announced.off || r.announced.damped:
		m.State = membership.StateStandby
	default:
		m.State = membership.StateServing
	}
}

// ownsNothing reports whether a member in this state takes part and owns nothing.
func ownsNothing(s membership.State) bool {
	return s == membership.StateStandby || s == membership.StateObserver
}

// maxService is the longest name of a service, in bytes. It is shorter than that of a method.
const maxService = 127

// isService reports whether a method can have a service of this name.
func isService(name string) bool {
	for i := range len(name) {
		if name[i] <= ' ' || name[i] > '~' {
			return false
		}
	}
	return name != "" && len(name) <= maxService
}

// nobodyServes returns an error if no member can serve a call of a service and none is expected to
// soon. That is so if every member with handlers for it is an observer or has announced that it
// cannot serve, and at least one has announced that. With observers alone it returns nil, because
// the servers may be restarting. If no member has handlers, all members count.
func (v *view) nobodyServes(service uint64) error {
	if err, some := v.allStandBy(func(m *membership.Member) bool { there, _ := m.Services.Has(service); return there }); some {
		return err
	}
	err, _ := v.allStandBy(func(*membership.Member) bool { return true })
	return err
}

// allStandBy is nobodyServes for the members that count. It also reports whether there are any.
func (v *view) allStandBy(counts func(*membership.Member) bool) (err error, some bool) {
	standby, all := 0, 0
	for i := range v.members.Members {
		m := &v.members.Members[i]
		if !counts(m) {
			continue
		}
		all++
		switch m.State {
		case membership.StateStandby:
			standby++
		case membership.StateObserver:
		default:
			return nil, true
		}
	}
	if standby == 0 {
		return nil, all > 0
	}
	return rpc.Errorf(rpc.Unavailable, "no member serves: %d of %d have said that they cannot serve now, the others are observers", standby, all), true
}

// servesItself reports whether this node serves its own calls of a method to rpc.Any while no
// member serves. It does so while it joins or leaves, for methods that it can serve. The mesh's own
// methods are the same on all nodes, so it always serves those.
func (s *serving) servesItself(method string) bool {
	service := rpcspec.ServiceOf(method)
	if service == "mesh" {
		return true
	}
	s.routing.announcedMu.Lock()
	defer s.routing.announcedMu.Unlock()
	able := !s.cfg.Observer && !s.routing.announced.off && !s.routing.announced.damped && !slices.Contains(s.routing.announced.down.all(), service)
	return able && s.handlers.find(method) != nil
}
