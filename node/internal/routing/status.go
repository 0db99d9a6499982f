package routing

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/meshnode/meshnode/admin"
	"github.com/meshnode/meshnode/internal/membership/member"
	"github.com/meshnode/meshnode/internal/node/adminrpc"
	"github.com/meshnode/meshnode/internal/observability/metrics"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/rpc"
)

// FormatBoot formats a boot id as it appears in admin replies.
func FormatBoot(boot uint64) string { return fmt.Sprintf("%016x", boot) }

// DescribeMembers serves admin.Members.
func (r *Router) DescribeMembers(ctx context.Context, req *admin.MembersRequest) (*admin.MembersReply, error) {
	cluster := r.cluster.Load()
	if cluster == nil {
		return nil, rpc.Errorf(rpc.Unavailable, "node %s was not started", r.cfg.Name)
	}
	known, err := cluster.Members(ctx)
	if err != nil {
		return nil, rpc.Errorf(rpc.Unavailable, "%v", err)
	}
	shares, v := make(map[string]float64), r.view.Load()
	for _, s := range v.Table.Shares() {
		shares[s.Name] = s.Fraction
	}
	reach := r.reachability(ctx, v, known, req.Check)
	reply := &admin.MembersReply{Members: make([]admin.MemberInfo, 0, len(known))}
	for _, m := range known {
		one := admin.MemberInfo{
			Name: m.Name, Addr: m.Addr.String(), State: m.Health.String(),
			Zone: m.Zone, Weight: m.Weight, Incarnation: m.Incarnation, Boot: FormatBoot(m.Boot), Reach: reach[m.Name],
			AgeSeconds: time.Since(member.BootTime(m.Boot)).Seconds(),
		}
		if p := v.Peers[m.Name]; p != nil && r.cfg.TLS != nil && p.boot == m.Boot {
			one.Identity, one.Doubt = p.identity.String(), p.verifyErr
		}
		if own := r.verifier.ownCertErr.Load(); own != nil && m.Name == r.cfg.Name {
			one.Identity, one.Doubt = identityExpired.String(), (*own).Error()
		}
		if m.Health == member.HealthAlive || m.Health == member.HealthSuspect {
			one.Serving, one.Share, one.AppUnhealthy = m.State.String(), shares[m.Name], m.AppUnhealthy
			if m.State == membership.StateServing && one.Identity != "" && one.Identity != identityVerified.String() {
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

// callState is a member's reachability as observed by this node's calls.
type callState uint8

const (
	callsUnknown callState = iota
	callsSucceed
	callsFail
)

// callStateOf returns p's reachability according to recent calls and probes. It sends nothing.
func (r *Router) callStateOf(p *Peer) callState {
	if p.link.bypassed(r.Now()) {
		return callsFail
	}
	if p.Current() != nil {
		return callsSucceed
	}
	p.link.mu.Lock()
	defer p.link.mu.Unlock()
	if p.Failing() != nil || p.link.probedAt > 0 && !p.link.alive {
		return callsFail
	}
	return callsUnknown
}

// reachability returns the admin.Reach* value of each live member, by name. It omits this node and
// members with no data. If check is true, it first probes the members over TCP, and pings those
// that fail over UDP. Gossip's own probes cannot replace that ping, because they also succeed
// indirectly through other members.
func (r *Router) reachability(ctx context.Context, v *View, members []member.Info, check bool) map[string]string {
	var probing sync.WaitGroup
	slots := make(chan struct{}, maxConcurrentChecks)
	found, lost := make([]callState, len(members)), make([]bool, len(members))
	asked := 0
	for i := range members {
		m := &members[i]
		p := v.Peers[m.Name]
		if p == nil || p.boot != m.Boot || m.Health != member.HealthAlive && m.Health != member.HealthSuspect {
			continue
		}
		found[i] = r.callStateOf(p)
		if !check || asked == maxChecked || r.cfg.ProbeTimeout <= 0 {
			continue
		}
		asked++
		slots <- struct{}{}
		probing.Go(func() {
			alive, err := r.Probe(ctx, p)
			<-slots
			if err == nil && alive {
				found[i] = callsSucceed
			} else if err == nil {
				found[i], lost[i] = callsFail, !r.cluster.Load().Ping(m.Name)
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
func reachText(calls callState, packetsLost bool) string {
	switch {
	case calls == callsFail && packetsLost:
		return adminrpc.ReachNone
	case calls == callsFail:
		return adminrpc.ReachUDP
	case packetsLost:
		return adminrpc.ReachTCP
	case calls == callsSucceed:
		return adminrpc.ReachOK
	}
	return ""
}

// CollectGossip writes the gossip metrics to s.
func (r *Router) CollectGossip(s *metrics.Sink) {
	cluster := r.cluster.Load()
	if cluster == nil {
		return
	}
	stats := cluster.Stats()
	const sent, received = "sent", "received"
	s.Family("meshnode_gossip_packets_total", "Gossip packets, by direction. A receive rate of 0 means that UDP is blocked.", "direction")
	s.Counter(stats.PacketsSent, sent)
	s.Counter(stats.PacketsReceived, received)
	s.Family("meshnode_gossip_bytes_total", "Bytes in gossip packets, by direction. A brief increase follows every membership change.", "direction")
	s.Counter(stats.BytesSent, sent)
	s.Counter(stats.BytesReceived, received)
	s.Family("meshnode_gossip_strain", "Local health score of the failure detector: 0 while this node's probes are acknowledged in time and no member suspects it. A sustained higher value means that this node or its network is too slow for gossip.")
	s.Gauge(float64(stats.HealthScore))
	s.Family("meshnode_gossip_blocked_members", "Live members that are reachable over TCP but not UDP. A value above 0 means that a firewall blocks UDP.")
	s.Gauge(float64(stats.Blocked))
}

// CollectAttempts writes the number of call attempts, by peer and code, to s.
func (r *Router) CollectAttempts(s *metrics.Sink) {
	peers := r.View().Peers
	s.Family("meshnode_attempts_total", "Outgoing call attempts, by peer and code. An increase of Unavailable means that the peer is down or unreachable.", "peer", "code")
	for name, p := range peers {
		p.link.attempts.Each(func(code string, count uint64) { s.Counter(count, name, code) })
	}
}
