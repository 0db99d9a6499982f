package builtin

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/call/outbound"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/node/internal/reach"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/rpc"
)

// describeMembers lists the members, without their versions.
func (s *service) describeMembers(ctx context.Context, req *admin.MembersRequest) (*admin.MembersReply, error) {
	cluster := s.Router.Cluster()
	if cluster == nil {
		return nil, rpc.Errorf(rpc.Unavailable, "node %s was not started", s.Name)
	}
	known, err := cluster.Members(ctx)
	if err != nil {
		return nil, rpc.Errorf(rpc.Unavailable, "%v", err)
	}
	shares := make(map[string]float64)
	v := s.Router.View()
	for _, share := range v.Table.Shares() {
		shares[share.Name] = share.Fraction
	}
	lacksService := func(m member.Info) bool { return !m.Services.HasName(req.Service) }
	if servers := slices.DeleteFunc(slices.Clone(known), lacksService); req.Service != "" && len(servers) > 0 {
		known = servers
	}
	reachOf := s.reachability(ctx, v, known, req.Check)
	reply := &admin.MembersReply{Members: make([]admin.MemberInfo, 0, len(known))}
	for _, m := range known {
		one := admin.MemberInfo{
			Name: m.Name, Addr: m.Addr.String(), State: m.Health.String(), Labels: m.Labels.Map(),
			Zone: m.Zone, Weight: m.Weight, Incarnation: m.Incarnation, Boot: member.FormatBoot(m.Boot), Reach: reachOf[m.Name],
			AgeSeconds: time.Since(member.BootTime(m.Boot)).Seconds(),
		}
		one.Exited = s.Router.Journal.HasExited(member.Identity{Name: m.Name, Boot: m.Boot})
		var excluded bool
		one.Identity, one.Doubt, excluded = s.Router.Verifier.Describe(v, &m)
		if m.Health == member.HealthAlive || m.Health == member.HealthSuspect {
			one.Serving = m.State.String()
			one.Share = shares[m.Name]
			one.LossPercent = m.LossPercent
			one.Reasons = m.Reasons.Names()
			one.Demoted = v.IsDemoted(&m)
			one.AppUnhealthy = m.AppUnhealthy
			if m.State == membership.StateServing && excluded {
				one.Serving = one.Identity
			}
		}
		reply.Members = append(reply.Members, one)
	}
	return reply, nil
}

// Limits for one request with MembersRequest.Check.
const (
	maxChecked          = 256 // members that are probed
	maxConcurrentChecks = 32  // concurrent probes
)

// reachability returns the adminrpc.Reach* value of each live member, by name. It omits this node and
// members with no data. If check is true, it first probes the members over TCP, and pings those
// that fail over UDP. Gossip's own probes cannot replace that ping, because they also succeed
// indirectly through other members.
func (s *service) reachability(ctx context.Context, v *routing.View, members []member.Info, check bool) map[string]string {
	var probing sync.WaitGroup
	slots := make(chan struct{}, maxConcurrentChecks)
	found := make([]reach.State, len(members))
	lost := make([]bool, len(members))
	asked := 0
	for i := range members {
		m := &members[i]
		p := v.Peers[m.Name]
		if p == nil || p.Boot() != m.Boot || m.Health != member.HealthAlive && m.Health != member.HealthSuspect {
			continue
		}
		found[i] = s.Router.Links.State(p)
		if !check || asked == maxChecked {
			continue
		}
		asked++
		slots <- struct{}{}
		probing.Go(func() {
			state, err := s.Router.Links.Probe(ctx, p)
			<-slots
			if err == nil {
				found[i] = state
				lost[i] = state != reach.Direct && !s.Router.Cluster().Ping(m.Name)
			}
		})
	}
	probing.Wait()
	by := make(map[string]string, len(members))
	for i := range members {
		if text := reachText(found[i], lost[i] || members[i].UDPBlocked); text != "" {
			by[members[i].Name] = text
		}
	}
	return by
}

// reachText combines the TCP result from calls with the UDP result from gossip, which reports only
// failures. It returns "" if there is no data.
func reachText(calls reach.State, packetsLost bool) string {
	switch isCut := calls != reach.Direct && calls != reach.Unknown; {
	case isCut && packetsLost:
		return adminrpc.ReachNone
	case isCut:
		return adminrpc.ReachUDP
	case packetsLost:
		return adminrpc.ReachTCP
	case calls == reach.Direct:
		return adminrpc.ReachOK
	}
	return ""
}

// versionTimeout keeps an unresponsive member from delaying the list of members.
const versionTimeout = 500 * time.Millisecond

// members serves admin.Members. It asks the members for their versions, which do not fit into gossip.
func (s *service) members(ctx context.Context, req *admin.MembersRequest) (*admin.MembersReply, error) {
	reply, err := s.describeMembers(ctx, req)
	if err != nil || !req.Check {
		return reply, err
	}
	results, _ := adminrpc.Ping.Gather(ctx, outbound.PlusLatency(s.Caller), nil, rpc.Timeout(versionTimeout)) // versions stay empty on failure
	for _, r := range results {
		if i := slices.IndexFunc(reply.Members, func(m admin.MemberInfo) bool { return m.Name == r.Peer }); i >= 0 && r.Err == nil {
			reply.Members[i].Versions = r.Reply.Versions
			reply.Members[i].OverMemory = r.Reply.OverMemory
		}
	}
	return reply, nil
}
