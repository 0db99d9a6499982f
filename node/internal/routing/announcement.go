package routing

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/meshnode/meshnode/admin"
	"github.com/meshnode/meshnode/internal/codec/wire"
	"github.com/meshnode/meshnode/internal/membership/member"
	"github.com/meshnode/meshnode/internal/traffic/balance"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
)

// announcement is the serving state that this node publishes through gossip.
type announcement struct {
	off    bool         // the application serves nothing
	damped bool         // flap damping: the node owns no keys until its hold-down expires
	served serviceNames // services with handlers
	down   serviceNames // services that the application cannot serve now

	appUnhealthy bool
	cordoned     bool
	weight       float64
	storage      storageAnnouncement
}

// serviceNames is a set of names, sorted and separated by spaces. It is comparable.
type serviceNames string

func (s serviceNames) all() []string { return strings.Fields(string(s)) }

// with returns a copy of the set that contains name if yes is true, and omits it otherwise.
func (s serviceNames) with(name string, yes bool) serviceNames {
	names := slices.DeleteFunc(s.all(), func(one string) bool { return one == name })
	if yes {
		names = append(names, name)
		slices.Sort(names)
	}
	return serviceNames(strings.Join(names, " "))
}

// services returns the announced services in the form that gossip carries.
func (a *announcement) services() member.Services {
	hidden := a.storage.hidden.all()
	served := slices.DeleteFunc(a.served.all(), func(name string) bool { return slices.Contains(hidden, name) })
	return member.NewServices(served...).WithDown(a.down.all()...).WithDown(a.storage.down.all()...)
}

// AnnounceService announces that this node has handlers for a service. It fails if the list of
// services no longer fits into the gossip metadata.
func (r *Router) AnnounceService(service string) error {
	if service == MeshName {
		return nil // every member serves it
	}
	err := r.setServing(func(s *announcement) { s.served = s.served.with(service, true) })
	if errors.Is(err, member.ErrMetaTooLarge) {
		return fmt.Errorf("node: too many services: gossip can carry at most 55; group related methods into one service, as in %s.Add and %s.Get", service, service)
	}
	return err
}

func (r *Router) setServing(edit func(*announcement)) error {
	next, err := r.updateAnnouncement(edit)
	if err != nil {
		return err
	}
	if cluster := r.cluster.Load(); cluster != nil && next {
		return cluster.UpdateMeta(r.fillMeta)
	}
	return nil
}

// updateAnnouncement applies edit to the local announcement and reports whether it changed. It
// fails, changing nothing, if the result might not fit into the gossip metadata.
func (r *Router) updateAnnouncement(edit func(*announcement)) (changed bool, err error) {
	r.announcedMu.Lock()
	defer r.announcedMu.Unlock()
	next := r.announced
	edit(&next)
	services := member.NewServices(next.served.all()...)
	largest := member.Meta{
		Boot: math.MaxUint64, Zone: r.cfg.Zone, Protocol: math.MaxUint16, Services: services,
		Storage: member.Storage{Store: math.MaxUint64, Classes: string(make([]byte, services.Len()))},
		Params:  member.TableParams{Partitions: math.MaxUint32, SlackPermille: math.MaxUint16},
	}
	if _, err := largest.Encode(); err != nil {
		return false, err
	}
	next.storage = r.evaluateStorageLocked()
	changed = next != r.announced
	r.announced = next
	return changed, nil
}

// fillMeta copies the announcement into this node's gossip metadata. It changes m.State only if the
// node has joined and is not stopping.
func (r *Router) fillMeta(m *member.Meta) {
	r.announcedMu.Lock()
	defer r.announcedMu.Unlock()
	m.Services, m.AppUnhealthy, m.Weight = r.announced.services(), r.announced.appUnhealthy, r.announced.weight
	m.Storage = r.announced.storage.storageOf(m.Services)
	if m.State != membership.StateServing && !ownsNothing(m.State) || r.Stopping() {
		return
	}
	switch {
	case r.cfg.Observer:
		m.State = membership.StateObserver
	case r.announced.cordoned:
		m.State = membership.StateCordoned
	case r.announced.off || r.announced.damped:
		m.State = membership.StateStandby
	default:
		m.State = membership.StateServing
	}
}

// ownsNothing reports whether s is the state of a member that has joined but owns no keys.
func ownsNothing(s membership.State) bool {
	return s == membership.StateStandby || s == membership.StateObserver || s == membership.StateCordoned
}

// maxService is the maximum length of a service name, in bytes. Method names may be longer.
const maxService = 127

// ValidService reports whether name is a valid service name: 1 to 127 printable ASCII characters
// other than space.
func ValidService(name string) bool {
	return wire.ValidName(name) && len(name) <= maxService
}

// CheckServed returns Unavailable if no member can serve a service and none is expected to soon:
// every member with handlers for it is on standby or an observer, and at least one is on standby.
// With observers alone it returns nil, because the servers may be restarting. If no member has
// handlers for the service, all members are considered.
func (v *View) CheckServed(service uint64) error {
	if err, some := v.checkStandby(func(m *member.Info) bool { there, _ := m.Services.Has(service); return there }); some {
		return err
	}
	err, _ := v.checkStandby(func(*member.Info) bool { return true })
	return err
}

// checkStandby implements CheckServed for the members that counts selects. some reports whether it
// selected any.
func (v *View) checkStandby(counts func(*member.Info) bool) (err error, some bool) {
	standby, all := 0, 0
	for i := range v.Members.Members {
		m := &v.Members.Members[i]
		if !counts(m) {
			continue
		}
		all++
		switch m.State {
		case membership.StateStandby, membership.StateCordoned:
			standby++
		case membership.StateObserver:
		default:
			return nil, true
		}
	}
	if standby == 0 {
		return nil, all > 0
	}
	return rpc.Errorf(rpc.Unavailable, "no member serves: %d of %d are on standby or cordoned, and any others are observers", standby, all), true
}

// SetServing announces whether the application can serve at all.
func (r *Router) SetServing(can bool) error {
	return r.setServing(func(a *announcement) { a.off = !can })
}

// SetCordoned announces whether an operator has taken this node's keys away.
func (r *Router) SetCordoned(cordoned bool) error {
	return r.setServing(func(a *announcement) { a.cordoned = cordoned })
}

// Cordoned returns the latest value of SetCordoned.
func (r *Router) Cordoned() bool { return r.announcement().cordoned }

// SetWeight announces a new weight. The error is InvalidArgument if it is out of range.
func (r *Router) SetWeight(weight float64) error {
	weight, err := RoundWeight(weight)
	if err != nil {
		return rpc.Errorf(rpc.InvalidArgument, "%v", err)
	}
	return r.setServing(func(a *announcement) {
		a.weight = weight
		r.self.Store(balance.NewNode(r.cfg.Name, r.cfg.Zone, weight))
	})
}

// RoundWeight rounds a weight to the thousandths that tables keep, and checks its range.
func RoundWeight(weight float64) (float64, error) {
	if weight = math.Round(weight*1000) / 1000; !(weight >= router.MinWeight && weight <= router.MaxWeight) {
		return 0, fmt.Errorf("weight %v; want %v to %v", weight, router.MinWeight, router.MaxWeight)
	}
	return weight, nil
}

// SetServiceServing announces whether the application can serve one service.
func (r *Router) SetServiceServing(service string, can bool) error {
	return r.setServing(func(a *announcement) { a.down = a.down.with(service, !can) })
}

// SetApp stores the status of the node's app, and gossips whether the app is healthy.
func (r *Router) SetApp(status admin.AppStatus) {
	// The size check reserves space for this flag, so this fails only after the node has left.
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

// CanServe reports whether the node is not an observer, on standby or marked down for a service.
func (r *Router) CanServe(service string) bool {
	a := r.announcement()
	return !r.cfg.Observer && !a.off && !a.damped && !a.cordoned && !slices.Contains(slices.Concat(a.down.all(), a.storage.down.all(), a.storage.hidden.all()), service)
}

func (r *Router) announcement() announcement {
	r.announcedMu.Lock()
	defer r.announcedMu.Unlock()
	return r.announced
}
