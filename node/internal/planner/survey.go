package planner

import (
	"context"
	"maps"
	"slices"

	"github.com/meshnode/meshnode/internal/call/outbound"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/internal/traffic/placement"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/wire"
)

// survey is what the members' apps serve. It includes the silent members, of which it knows only what they gossip.
type survey []surveyed

type surveyed struct {
	member.Info
	app    adminrpc.AppReply // zero if silent
	silent bool
}

func (p *Planner) serveApp(context.Context, *struct{}) (*adminrpc.AppReply, error) {
	reply := &adminrpc.AppReply{Version: p.Version, Schemas: map[string]uint32{}}
	for _, service := range p.appServices() {
		declared, _ := p.schemas.Load(service)
		reply.Schemas[service], _ = declared.(uint32)
	}
	return reply, nil
}

// survey asks all members. It cannot fail, so that no member can prevent an abort.
func (p *Planner) survey(ctx context.Context) (s survey) {
	results, _ := adminrpc.App.Gather(ctx, outbound.PlusLatency(p.Caller), nil, rpc.Timeout(callTimeout/2)) // none on an error
	replies := map[string]*adminrpc.AppReply{}
	for _, result := range results {
		replies[result.Peer] = result.Reply
	}
	for _, m := range p.Router.View().Members.Members {
		if reply := replies[m.Name]; reply != nil {
			s = append(s, surveyed{Info: m, app: *reply})
		} else {
			s = append(s, surveyed{Info: m, silent: true})
		}
	}
	return s
}

func (s survey) filter(keep func(surveyed) bool) survey {
	return slices.DeleteFunc(slices.Clone(s), func(m surveyed) bool { return !keep(m) })
}

func (s survey) with(version string) survey {
	return s.filter(func(m surveyed) bool { return m.Placement.Version == placement.VersionID(version) })
}

func (s survey) without(version string) survey {
	return s.filter(func(m surveyed) bool { return m.Placement.Version != placement.VersionID(version) })
}

func (s survey) silent() survey {
	return s.filter(func(m surveyed) bool { return m.silent })
}

func (s survey) serving(service string) survey {
	return s.filter(func(m surveyed) bool { return m.serves(service) })
}

func (m surveyed) serves(service string) bool {
	_, answered := m.app.Schemas[service]
	gossiped, _ := m.Services.Has(wire.ServiceID(service))
	return answered || m.silent && gossiped
}

// services returns the sorted services of the members that have answered.
func (s survey) services() []string {
	all := map[string]uint32{}
	for _, m := range s {
		maps.Copy(all, m.app.Schemas)
	}
	return slices.Sorted(maps.Keys(all))
}

// schemas returns the range of the schemas that the members declare for a kind, or zeros if none declares one.
func (s survey) schemas(kind string) (lowest, highest uint32) {
	for _, m := range s {
		lowest = lower(lowest, m.app.Schemas[kind])
		highest = max(highest, m.app.Schemas[kind])
	}
	return lowest, highest
}

// lower returns the lower of two schemas, either of which may be 0 for unknown.
func lower(a, b uint32) uint32 {
	if a == 0 || b == 0 {
		return max(a, b)
	}
	return min(a, b)
}

// requireAllVersions fails if a version serves the kind, and none of its members has answered.
func (s survey) requireAllVersions(kind string) error {
	serving := s.serving(kind)
	for _, m := range serving.silent() {
		answersForIt := func(other surveyed) bool { return !other.silent && other.Placement.Version == m.Placement.Version }
		if !slices.ContainsFunc(serving, answersForIt) {
			return rpc.Errorf(rpc.FailedPrecondition, "member %s does not answer, so its schema of %s is unknown, and this might migrate entities; "+
				"try again when it answers or has left", m.Name, kind)
		}
	}
	return nil
}
