// Package announce decides what a node tells the cluster about itself: its state, weight and services, the
// health of its app, and the announcement of the layer above.
package announce

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/meshnode/meshnode/internal/control/extension"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/membership/gossip"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
)

// Config configures an Announcer. Its fields are those of node.Config.
type Config struct {
	Name, Zone string
	Weight     float64
	Observer   bool
}

// Node is the part of routing.Router that an Announcer uses.
type Node interface {
	Cluster() *gossip.Cluster
	Stopping() bool
	Go(func())
}

// Announcer holds a node's announcement, and gossips each change. It is safe for concurrent use.
//
// Invariant: announced fits into the gossip metadata. Gossip is never updated under mu, because it calls Fill.
type Announcer struct {
	cfg  Config
	node Node

	mu        sync.Mutex
	announced announcement
	joined    bool                            // the node has seen the members
	layer     extension.Layer                 // may be nil
	app       atomic.Pointer[admin.AppStatus] // written under mu; nil: there is no app
}

func New(n Node, cfg Config) *Announcer {
	return &Announcer{cfg: cfg, node: n, announced: announcement{weight: cfg.Weight}}
}

// announcement is the serving state that this node publishes through gossip.
type announcement struct {
	off    bool         // the application serves nothing
	damped bool         // flap damping: the node owns no keys until its hold-down expires
	served serviceNames // services with handlers
	down   serviceNames // services that the application cannot serve now

	unreachableInbound bool         // no member can call the node, so all its services count as down
	withdrawn          serviceNames // services that it does not announce at all, because it cannot hand off their state
	retired            serviceNames // likewise, because it is leaving and has nothing left of them

	withheld      serviceNames // services that count as down because the node loses packets
	neverWithheld serviceNames

	appUnhealthy bool
	cordoned     bool
	labels       member.Labels
	weight       float64
	layer        extension.Announcement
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
	served := slices.DeleteFunc(a.served.all(), a.layer.Hidden.HasName)
	omitted := append(a.withdrawn.all(), a.retired.all()...)
	served = slices.DeleteFunc(served, func(service string) bool { return slices.Contains(omitted, service) })
	down := served
	if !a.unreachableInbound {
		down = slices.DeleteFunc(slices.Clone(served), a.isUp)
	}
	return member.NewServices(served...).WithDown(down...).WithDown(a.withheld.all()...)
}

// isUp reports whether neither the application nor the layer above keeps the node from serving a service.
func (a *announcement) isUp(service string) bool {
	return !slices.Contains(a.down.all(), service) && !a.layer.Down.HasName(service) && !a.layer.Hidden.HasName(service)
}

// AddService announces that this node has handlers for a service. It fails if the list of
// services no longer fits into the gossip metadata.
func (an *Announcer) AddService(service string) error {
	if service == routing.MeshName {
		return nil // every member serves it
	}
	err := an.publish(func(s *announcement) { s.served = s.served.with(service, true) })
	if errors.Is(err, member.ErrMetaTooLarge) && an.Labels() == (member.Labels{}) {
		return fmt.Errorf("node: too many services: gossip can carry at most 55; group related methods into one service, as in %s.Add and %s.Get", service, service)
	}
	return err
}

func (an *Announcer) publish(edit func(*announcement)) error {
	next, err := an.updateAnnouncement(edit)
	if err != nil {
		return err
	}
	if cluster := an.node.Cluster(); cluster != nil && next {
		return cluster.UpdateMeta(an.Fill)
	}
	return nil
}

// updateAnnouncement applies edit to the local announcement and reports whether it changed. It
// fails, changing nothing, if the result might not fit into the gossip metadata.
func (an *Announcer) updateAnnouncement(edit func(*announcement)) (changed bool, err error) {
	an.mu.Lock()
	defer an.mu.Unlock()
	next := an.announced
	edit(&next)
	services := member.NewServices(next.served.all()...)
	largest := member.Meta{ // LossPercent fits into what the real Protocol and Params leave unused.
		Boot: math.MaxUint64, Zone: an.cfg.Zone, Protocol: math.MaxUint16, Services: services, Labels: next.labels,
		Attributes: string(make([]byte, extension.AttributeBytes)),
		Params:     member.TableParams{Partitions: math.MaxUint32, SlackPermille: math.MaxUint16},
		Placement:  member.Placement{Version: math.MaxUint32, Digest: math.MaxUint64},
	}
	if _, err := largest.Encode(); err != nil {
		return false, err
	}
	next.layer = an.reviewLayerLocked(next.served)
	changed = next != an.announced
	an.announced = next
	return changed, nil
}

// Fill copies the announcement into this node's gossip metadata. It changes m.State only if the
// node has joined and is not stopping.
func (an *Announcer) Fill(m *member.Meta) {
	an.mu.Lock()
	defer an.mu.Unlock()
	m.Services = an.announced.services()
	m.AppUnhealthy = an.announced.appUnhealthy
	m.Weight = an.announced.weight
	m.Labels = an.announced.labels
	m.Deduplicated = an.announced.layer.Deduplicated
	m.Attributes = an.announced.layer.Attributes
	if m.State != membership.StateServing && !member.OwnsNothing(m.State) || an.node.Stopping() {
		return
	}
	switch {
	case an.cfg.Observer:
		m.State = membership.StateObserver
	case an.announced.cordoned:
		m.State = membership.StateCordoned
	case an.announced.off || an.announced.damped:
		m.State = membership.StateStandby
	default:
		m.State = membership.StateServing
	}
}

// SetServing announces whether the application can serve at all.
func (an *Announcer) SetServing(can bool) error {
	return an.publish(func(a *announcement) { a.off = !can })
}

// SetDamped records whether the node is held down, and reports whether that has changed. It gossips nothing.
func (an *Announcer) SetDamped(damped bool) (changed bool) {
	changed, _ = an.updateAnnouncement(func(a *announcement) { a.damped = damped }) // its size does not change
	return changed
}

// SetUnreachableInbound announces whether no member can call this node. It then owns only the keys of services that no other
// member can serve. withdrawn is sorted.
func (an *Announcer) SetUnreachableInbound(unreachableInbound bool, withdrawn []string) {
	_ = an.publish(func(a *announcement) { // fails only after the node has left
		a.unreachableInbound = unreachableInbound
		a.withdrawn = serviceNames(strings.Join(withdrawn, " "))
	})
}

// Withhold replaces the set of services that the node announces as down because it loses packets. It skips those of NeverWithhold. The names must be sorted.
func (an *Announcer) Withhold(services []string) {
	_ = an.publish(func(a *announcement) { // fails only after the node has left
		a.withheld = serviceNames(strings.Join(services, " "))
		for _, service := range a.neverWithheld.all() {
			a.withheld = a.withheld.with(service, false)
		}
	})
}

// NeverWithhold implements extension.Announcer.
func (an *Announcer) NeverWithhold(service string) {
	_ = an.publish(func(a *announcement) { // fails only after the node has left
		a.neverWithheld = a.neverWithheld.with(service, true)
		a.withheld = a.withheld.with(service, false)
	})
}

// Retire stops announcing services of a leaving node, so that no member waits for it. The names must be sorted.
func (an *Announcer) Retire(services []string) {
	_ = an.publish(func(a *announcement) { a.retired = serviceNames(strings.Join(services, " ")) }) // fails only after the node has left
}

// MarkJoined records that the node has seen the members, so that the layer above gets them. It gossips nothing.
func (an *Announcer) MarkJoined() {
	_, _ = an.updateAnnouncement(func(*announcement) { an.joined = true }) // its size does not change
}

// SetCordoned announces whether an operator has taken this node's keys away.
func (an *Announcer) SetCordoned(cordoned bool) error {
	return an.publish(func(a *announcement) { a.cordoned = cordoned })
}

func (an *Announcer) Cordoned() bool { return an.announcement().cordoned }

// SetWeight announces a new weight. The error is InvalidArgument if it is out of range.
func (an *Announcer) SetWeight(weight float64) error {
	weight, err := RoundWeight(weight)
	if err != nil {
		return rpc.Errorf(rpc.InvalidArgument, "%v", err)
	}
	return an.publish(func(a *announcement) { a.weight = weight })
}

// SetLabels announces new labels, unless they are invalid or do not fit.
func (an *Announcer) SetLabels(pairs map[string]string) error {
	labels, err := member.NewLabels(pairs)
	if err != nil {
		return err
	}
	return an.publish(func(a *announcement) { a.labels = labels })
}

func (an *Announcer) Labels() member.Labels { return an.announcement().labels }

// RoundWeight rounds a weight to the thousandths that tables keep, and checks its range.
func RoundWeight(weight float64) (float64, error) {
	if weight = math.Round(weight*1000) / 1000; !(weight >= router.MinWeight && weight <= router.MaxWeight) {
		return 0, fmt.Errorf("weight %v; want %v to %v", weight, router.MinWeight, router.MaxWeight)
	}
	return weight, nil
}

// SetServiceServing announces whether the application can serve one service.
func (an *Announcer) SetServiceServing(service string, can bool) error {
	return an.publish(func(a *announcement) { a.down = a.down.with(service, !can) })
}

// SetApp stores the status of the node's app, and gossips whether the app is healthy.
func (an *Announcer) SetApp(status admin.AppStatus) {
	// The size check reserves space for this flag, so this fails only after the node has left.
	_ = an.publish(func(a *announcement) {
		an.app.Store(&status)
		a.appUnhealthy = !status.Healthy
	})
}

// App returns the health of the node's app, or nil if it has none.
func (an *Announcer) App() *admin.AppStatus {
	if app := an.app.Load(); app != nil {
		return new(*app)
	}
	return nil
}

// Services returns the services that the node has handlers for, sorted.
func (an *Announcer) Services() []string { return an.announcement().served.all() }

// Offered returns those of Services that the layer above does not hide.
func (an *Announcer) Offered() []string {
	a := an.announcement()
	return slices.DeleteFunc(a.served.all(), a.layer.Hidden.HasName)
}

// CanServe reports whether the node is not an observer, on standby or marked down for a service. A node that is unreachable inbound can
// still serve its own calls.
func (an *Announcer) CanServe(service string) bool {
	a := an.announcement()
	return !an.cfg.Observer && !a.off && !a.damped && !a.cordoned && a.isUp(service)
}

func (an *Announcer) announcement() announcement {
	an.mu.Lock()
	defer an.mu.Unlock()
	return an.announced
}
