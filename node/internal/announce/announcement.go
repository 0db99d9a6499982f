package announce

import (
	"slices"
	"strings"
	"time"

	"github.com/meshnode/meshnode/internal/control/extension"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/membership/member"
)

// effect is what a reason does to the services that it concerns.
type effect uint8

const (
	demotes        effect = iota // the node is their last fallback owner; see router.Demotion
	marksDown                    // it owns their keys only if no other member can serve them
	hides                        // it does not announce them, so no member waits for its state
	entersStandby                // it owns no keys of any service
	entersCordoned               // likewise, in the state that only an operator ends
)

// rules has the effects of each reason.
var rules = [member.ReasonCount]struct {
	effect effect
	// refusesOwnCalls keeps the node from serving its own calls while no member is available.
	refusesOwnCalls bool
	// sparesState exempts the services with a handoff or a shard group.
	sparesState bool
}{
	member.Standby:          {effect: entersStandby, refusesOwnCalls: true},
	member.Cordoned:         {effect: entersCordoned, refusesOwnCalls: true},
	member.ServiceDown:      {effect: marksDown, refusesOwnCalls: true},
	member.StoreUnavailable: {effect: marksDown, refusesOwnCalls: true},
	member.StoreMismatch:    {effect: hides, refusesOwnCalls: true},
	member.Unreachable:      {effect: marksDown},
	member.CutOff:           {effect: hides},
	member.Retired:          {effect: hides},
	member.PacketLoss:       {effect: demotes, sparesState: true}, // Their state would have to cross the bad link.
	member.Flapping:         {effect: demotes},
}

// announcement is what this node publishes through gossip. It is comparable.
type announcement struct {
	served   serviceNames // those with handlers
	stateful serviceNames // those with a handoff or a shard group
	// reasons has the services that each reason concerns, which may be everything.
	reasons     [member.ReasonCount]serviceNames
	dampedUntil time.Time // when the reason Flapping ends

	level        member.Level
	appUnhealthy bool
	labels       member.Labels
	weight       float64
	layer        extension.Announcement
}

// serviceNames is a set of names, sorted and separated by spaces. It is comparable.
type serviceNames string

// everything stands for the whole node. No list of names equals it.
const everything serviceNames = " "

func everythingIf(yes bool) serviceNames {
	if yes {
		return everything
	}
	return ""
}

// namesOf returns the set of some sorted names.
func namesOf(sorted []string) serviceNames { return serviceNames(strings.Join(sorted, " ")) }

// names returns the listed names, and none for everything.
func (s serviceNames) names() []string { return strings.Fields(string(s)) }

func (s serviceNames) has(name string) bool {
	return s == everything || slices.Contains(s.names(), name)
}

// with returns a copy of the set that contains name if yes is true, and omits it otherwise.
func (s serviceNames) with(name string, yes bool) serviceNames {
	names := slices.DeleteFunc(s.names(), func(one string) bool { return one == name })
	if yes {
		names = append(names, name)
		slices.Sort(names)
	}
	return namesOf(names)
}

func (s serviceNames) filter(keep func(name string) bool) serviceNames {
	return namesOf(slices.DeleteFunc(s.names(), func(name string) bool { return !keep(name) }))
}

// setLayer applies the announcement of the layer above.
func (a *announcement) setLayer(layer extension.Announcement) {
	a.layer = layer
	a.reasons[member.StoreUnavailable] = a.served.filter(layer.Down.HasName)
	a.reasons[member.StoreMismatch] = a.served.filter(layer.Hidden.HasName)
}

// applies reports whether a reason concerns a service.
func (a *announcement) applies(r member.Reason, service string) bool {
	isSpared := rules[r].sparesState && a.stateful.has(service)
	return a.reasons[r].has(service) && !isSpared
}

// affected returns the served services on which some reason has this effect.
func (a *announcement) affected(e effect) serviceNames {
	return a.served.filter(func(service string) bool {
		for r := range member.ReasonCount {
			if rules[r].effect == e && a.applies(r, service) {
				return true
			}
		}
		return false
	})
}

func (a *announcement) servesOwnCalls(service string) bool {
	for r := range member.ReasonCount {
		if rules[r].refusesOwnCalls && a.applies(r, service) {
			return false
		}
	}
	return true
}

// state returns the state of a node that has joined, and is neither stopping nor an observer.
func (a *announcement) state() member.State {
	state := membership.StateServing
	for r, services := range a.reasons {
		switch {
		case services == "":
		case rules[r].effect == entersCordoned:
			return membership.StateCordoned
		case rules[r].effect == entersStandby:
			state = membership.StateStandby
		}
	}
	return state
}

// fill sets all fields of m that the announcement has, except State.
func (a *announcement) fill(m *member.Meta) {
	hidden := a.affected(hides)
	announced := a.served.filter(func(service string) bool { return !hidden.has(service) })
	m.Services = member.NewServices(announced.names()...).WithDown(a.affected(marksDown).names()...)
	m.Demoted = member.NewServices(a.affected(demotes).names()...)
	m.Reasons = 0
	for r := range member.ReasonCount {
		if a.reasons[r] != "" {
			m.Reasons = m.Reasons.With(r)
		}
	}
	m.Level = a.level
	m.HasState = announced.filter(a.stateful.has) != ""
	m.AppUnhealthy = a.appUnhealthy
	m.Weight = a.weight
	m.Labels = a.labels
	m.Deduplicated = a.layer.Deduplicated
	m.Attributes = a.layer.Attributes
}
