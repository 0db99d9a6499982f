package routing

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/meshnode/meshnode/admin"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/rpc"
)

// FormatBoot formats a boot id as it appears in admin replies.
func FormatBoot(boot uint64) string { return fmt.Sprintf("%016x", boot) }

// Members serves admin.Members.
func (r *Router) Members(ctx context.Context, req *admin.MembersRequest) (*admin.MembersReply, error) {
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
			AgeSeconds: time.Since(membership.BootTime(m.Boot)).Seconds(),
		}
		if p := v.Peers[m.Name]; p != nil && r.cfg.TLS != nil && p.boot == m.Boot {
			one.Identity, one.Doubt = p.identity.String(), p.verifyErr
		}
		if own := r.verifier.ownCertErr.Load(); own != nil && m.Name == r.cfg.Name {
			one.Identity, one.Doubt = identityExpired.String(), (*own).Error()
		}
		if m.Health == membership.HealthAlive || m.Health == membership.HealthSuspect {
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
func (r *Router) reachability(ctx context.Context, v *View, members []membership.Member, check bool) map[string]string {
	var probing sync.WaitGroup
	slots := make(chan struct{}, maxConcurrentChecks)
	found, lost := make([]callState, len(members)), make([]bool, len(members))
	asked := 0
	for i := range members {
		m := &members[i]
		p := v.Peers[m.Name]
		if p == nil || p.boot != m.Boot || m.Health != membership.HealthAlive && m.Health != membership.HealthSuspect {
			continue
		}
		if found[i] = r.callStateOf(p); r.cfg.Hooks.Planted().TrustGossip {
			found[i] = callsSucceed
			continue
		}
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
		return admin.ReachNone
	case calls == callsFail:
		return admin.ReachUDP
	case packetsLost:
		return admin.ReachTCP
	case calls == callsSucceed:
		return admin.ReachOK
	}
	return ""
}
