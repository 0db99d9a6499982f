package routing

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/meshnode/meshnode/admin"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/rpc"
)

// announcement is what the application has announced about itself.
type announcement struct {
	off    bool         // the application serves nothing
	damped bool         // the node has come and gone repeatedly, and owns nothing for a while
	served serviceNames // services with handlers
	down   serviceNames // those that the application cannot serve now

	appUnhealthy bool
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
	return membership.NewServices(a.served.all()...).WithDown(a.down.all()...)
}

// AnnounceService announces that this node has handlers for a service. The error means that gossip
// has no room for so many.
func (r *Router) AnnounceService(service string) error {
	if service == MeshName {
		return nil // everybody serves it
	}
	err := r.setServing(func(s *announcement) { s.served = s.served.with(service, true) })
	if errors.Is(err, membership.ErrMetaTooLarge) {
		return fmt.Errorf("node: too many services: gossip has room for 69; give methods that belong together the same service, as in %s.Add and %s.Get", service, service)
	}
	return err
}

func (r *Router) setServing(edit func(*announcement)) error {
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
func (r *Router) edited(edit func(*announcement)) (news bool, err error) {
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
func (r *Router) describe(m *membership.Meta) {
	r.announcedMu.Lock()
	defer r.announcedMu.Unlock()
	m.Services, m.AppUnhealthy = r.announced.services(), r.announced.appUnhealthy
	if m.State != membership.StateServing && !ownsNothing(m.State) || r.Stopping() {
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

// ValidService reports whether a method can have a service of this name.
func ValidService(name string) bool {
	for i := range len(name) {
		if name[i] <= ' ' || name[i] > '~' {
			return false
		}
	}
	return name != "" && len(name) <= maxService
}

// CheckServed returns an error if no member can serve a call of a service and none is expected to
// soon. That is so if every member with handlers for it is an observer or has announced that it
// cannot serve, and at least one has announced that. With observers alone it returns nil, because
// the servers may be restarting. If no member has handlers, all members count.
func (v *View) CheckServed(service uint64) error {
	if err, some := v.allStandBy(func(m *membership.Member) bool { there, _ := m.Services.Has(service); return there }); some {
		return err
	}
	err, _ := v.allStandBy(func(*membership.Member) bool { return true })
	return err
}

// allStandBy is nobodyServes for the members that count. It also reports whether there are any.
func (v *View) allStandBy(counts func(*membership.Member) bool) (err error, some bool) {
	standby, all := 0, 0
	for i := range v.Members.Members {
		m := &v.Members.Members[i]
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

// SetServing announces whether the application can serve at all.
func (r *Router) SetServing(can bool) error {
	return r.setServing(func(a *announcement) { a.off = !can })
}

// SetServiceServing announces whether the application can serve one service.
func (r *Router) SetServiceServing(service string, can bool) error {
	return r.setServing(func(a *announcement) { a.down = a.down.with(service, !can) })
}

// SetApp announces the health of the node's app.
func (r *Router) SetApp(status admin.AppStatus) {
	// Gossip always has room for the flag, so this fails only after the node has left.
	_ = r.setServing(func(a *announcement) {
		r.app.Store(&status)
		a.appUnhealthy = !status.Healthy
	})
}

// App returns the health of the node's app, or nil if it has none.
func (r *Router) App() *admin.AppStatus {
	if app := r.app.Load(); app != nil {
		return new(*app)
	}
	return nil
}

// Services returns the services that the node has handlers for, sorted.
func (r *Router) Services() []string { return r.announcement().served.all() }

// CanServe reports whether the node would own keys of a service if it had handlers for it.
func (r *Router) CanServe(service string) bool {
	a := r.announcement()
	return !r.cfg.Observer && !a.off && !a.damped && !slices.Contains(a.down.all(), service)
}

func (r *Router) announcement() announcement {
	r.announcedMu.Lock()
	defer r.announcedMu.Unlock()
	return r.announced
}
