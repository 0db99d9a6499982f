package node

import (
	"context"
	"sync"

	"github.com/meshnode/meshnode/membership"
)

// These constants say how a member can be reached by the node that is asked. See MemberInfo.Reach.
const (
	ReachOK   = "ok"
	ReachTCP  = "tcp only"
	ReachUDP  = "udp only"
	ReachNone = "none"
)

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
func (r *routing) callsTo(p *peer) called {
	if p.link.passed(r.since()) {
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
func (r *routing) reach(ctx context.Context, v *view, members []membership.Member, check bool) map[string]string {
	var asking sync.WaitGroup
	slots := make(chan struct{}, maxCheckedOnce)
	found, lost := make([]called, len(members)), make([]bool, len(members))
	asked := 0
	for i := range members {
		m := &members[i]
		p := v.peers[m.Name]
		if p == nil || p.boot != m.Boot || m.Health != membership.HealthAlive && m.Health != membership.HealthSuspect {
			continue
		}
		if found[i] = r.callsTo(p); r.cfg.Sim.Hooks.Planted().TrustGossip {
			found[i] = callsReach
			continue
		}
		if !check || asked == maxChecked || r.cfg.Limits.ProbeTimeout <= 0 {
			continue
		}
		asked++
		slots <- struct{}{}
		asking.Go(func() {
			alive, err := r.signOfLife(ctx, p)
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
		return ReachNone
	case calls == callsFail:
		return ReachUDP
	case packetsLost:
		return ReachTCP
	case calls == callsReach:
		return ReachOK
	}
	return ""
}
