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

// FormatBoot returns a boot id as replies have it.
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
	reach := r.reach(ctx, v, known, req.Check)
	reply := &admin.MembersReply{Members: make([]admin.MemberInfo, 0, len(known))}
	for _, m := range known {
		one := admin.MemberInfo{
			Name: m.Name, Addr: m.Addr.String(), State: m.Health.String(),
			Zone: m.Zone, Weight: m.Weight, Incarnation: m.Incarnation, Boot: FormatBoot(m.Boot), Reach: reach[m.Name],
			AgeSeconds: time.Since(membership.BootTime(m.Boot)).Seconds(),
		}
		if p := v.Peers[m.Name]; p != nil && r.cfg.TLS != nil && p.boot == m.Boot {
			one.Identity, one.Doubt = p.proof.String(), p.doubt
		}
		if own := r.prover.own.Load(); own != nil && m.Name == r.cfg.Name {
			one.Identity, one.Doubt = lapsed.String(), (*own).Error()
		}
		if m.Health == membership.HealthAlive || m.Health == membership.HealthSuspect {
			one.Serving, one.Share, one.AppUnhealthy = m.State.String(), shares[m.Name], m.AppUnhealthy
			if m.State == membership.StateServing && one.Identity != "" && one.Identity != proven.String() {
				one.Serving = one.Identity
			}
		}
		reply.Members = append(reply.Members, one)
	}
	return reply, nil
}

// Bounds of one MembersRequest.Check.
const (
	maxChecked     = 256 // members that are probed
	maxCheckedOnce = 32  // concurrent probes
)

// called is what calls to a member say about its connection.
type called uint8

const (
	neverCalled called = iota
	callsReach
	callsFail
)

// callsTo returns how this node's recent calls to the process of p went, without a probe.
func (r *Router) callsTo(p *Peer) called {
	if p.link.passed(r.Now()) {
		return callsFail
	}
	if p.Current() != nil {
		return callsReach
	}
	p.link.mu.Lock()
	defer p.link.mu.Unlock()
	if p.Failing() != nil || p.link.askedAt > 0 && !p.link.alive {
		return callsFail
	}
	return neverCalled
}

// reach returns how live members can be reached, by name. It leaves out this node, and members of
// which nothing is known. If check is true, it first probes the members, as calls do when a member
// falls silent. Those that do not answer get a ping by UDP. Gossip cannot say whether packets reach
// them, because its probe also succeeds by way of other members.
func (r *Router) reach(ctx context.Context, v *View, members []membership.Member, check bool) map[string]string {
	var asking sync.WaitGroup
	slots := make(chan struct{}, maxCheckedOnce)
	found, lost := make([]called, len(members)), make([]bool, len(members))
	asked := 0
	for i := range members {
		m := &members[i]
		p := v.Peers[m.Name]
		if p == nil || p.boot != m.Boot || m.Health != membership.HealthAlive && m.Health != membership.HealthSuspect {
			continue
		}
		if found[i] = r.callsTo(p); r.cfg.Hooks.Planted().TrustGossip {
			found[i] = callsReach
			continue
		}
		if !check || asked == maxChecked || r.cfg.ProbeTimeout <= 0 {
			continue
		}
		asked++
		slots <- struct{}{}
		asking.Go(func() {
			alive, err := r.Probe(ctx, p)
			<-slots
			if err == nil && alive {
				found[i] = callsReach
			} else if err == nil {
				found[i], lost[i] = callsFail, !r.cluster.Load().Ping(m.Name)
			}
		})
	}
	asking.Wait()
	by := make(map[string]string, len(members))
	for i := range members {
		if text := reachText(found[i], lost[i] || members[i].UDPBlocked); text != "" {
			by[members[i].Name] = text
		}
	}
	return by
}

// reachText combines the findings of calls and of gossip. Gossip reports only that packets do not
// get through.
func reachText(calls called, packetsLost bool) string {
	switch {
	case calls == callsFail && packetsLost:
		return admin.ReachNone
	case calls == callsFail:
		return admin.ReachUDP
	case packetsLost:
		return admin.ReachTCP
	case calls == callsReach:
		return admin.ReachOK
	}
	return ""
}
