package shard

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/control/extension"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/wire"
)

// sharedHeartbeats are the heartbeats of all groups of one node.
type sharedHeartbeats struct {
	mu sync.Mutex
	heartbeats
	answered chan struct{} // closed and replaced after each answer
	leases   leases        // this node's answers to the others
	ages     ages
}

func newSharedHeartbeats(timeout time.Duration) *sharedHeartbeats {
	return &sharedHeartbeats{
		heartbeats: heartbeats{timeout: timeout, peers: map[process]*peerBeats{}},
		answered:   make(chan struct{}),
		leases:     newLeases(timeout),
		ages:       ages{since: map[process]time.Time{}},
	}
}

// nextAnswer returns a channel that is closed after the next answer to a heartbeat.
func (s *sharedHeartbeats) nextAnswer() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.answered
}

// grant answers a heartbeat. It waits briefly for a sender that gossip has not announced here yet.
func (s *sharedHeartbeats) grant(ctx context.Context, n *node.Node, to process) (*heartbeatReply, error) {
	var timeout time.Duration
	if due, ok := ctx.Deadline(); ok {
		timeout = time.Until(due)
	}
	ctx, cancel := context.WithTimeout(ctx, s.timeout/stepsPerTimeout)
	defer cancel()
	for {
		changed := n.Changed()
		s.mu.Lock()
		// The members are read under the lock, so latestExpiry misses no lease of a process that it finds missing.
		isGranted := s.leases.grant(time.Now(), to, timeout, n.Members())
		age := s.ages.of(time.Now(), processOf(n))
		s.mu.Unlock()
		if isGranted {
			return &heartbeatReply{TimeoutMillis: s.timeout.Milliseconds(), AgeMillis: age.Milliseconds()}, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, rpc.Errorf(rpc.FailedPrecondition, "node %s does not list %s as a live member", n.Name(), to.name)
		}
	}
}

// leaseExpiry returns until when a process that is missing from the group's members may count on this node for its quorum,
// or on the predecessors of young members.
func (g *Group) leaseExpiry(members []membership.Member) time.Time {
	if g.quorum == 1 {
		return time.Time{}
	}
	processes := make([]process, len(members))
	for i, m := range members {
		processes[i] = process{m.Name, m.Boot}
	}
	shared := g.heartbeats
	shared.mu.Lock()
	defer shared.mu.Unlock()
	forgotten := shared.ages.quorumSince(time.Now(), processes, g.quorum).Add(leaseLength(shared.leases.longest))
	return later(forgotten, shared.leases.latestExpiry(g.name, members, g.node.Members()))
}

// watchQuorum reports each gain and loss of the group's quorum, until ctx is done.
func (g *Group) watchQuorum(ctx context.Context, changes chan<- bool) {
	shared := g.heartbeats
	var expiry time.Time
	hasQuorum := false
	for ctx.Err() == nil {
		now := time.Now()
		peers, viewChanged := g.quorumPeers()
		shared.mu.Lock()
		shared.retain(g.isLive)
		shared.ages.retain(g.isLive)
		plan := shared.plan(now, g.name, peers, g.quorum-1)
		isYoung := shared.ages.of(now, processOf(g.node)) < leaseLength(shared.leases.longest)
		if isYoung { // This node does not count towards a quorum of old members, so it needs the ages of more peers.
			plan.ask = append(plan.ask, shared.askUnknown(now, g.name, peers)...)
		}
		answered := shared.answered
		shared.mu.Unlock()
		for _, p := range plan.ask {
			go g.sendHeartbeat(ctx, shared, p, now, plan.timeout)
		}

		expiry = later(expiry, plan.expiry) // The answer of a member that has left keeps keys running, but starts none; see view.mayOpen.
		if now.Before(expiry) != hasQuorum {
			if hasQuorum = !hasQuorum; !hasQuorum {
				g.log.Warn().Int("quorum", g.quorum).Msg("too few members answer; stopping the work of a shard group")
			}
			select {
			case changes <- hasQuorum:
			case <-ctx.Done():
			}
		}
		wait := time.Until(plan.wake)
		if hasQuorum {
			wait = min(wait, time.Until(expiry))
			answered = nil
		}
		select {
		case <-time.After(wait):
		case <-answered:
		case <-viewChanged: // A new member may complete the quorum.
		case <-ctx.Done():
		}
	}
}

// quorumPeers returns the group's other members, starting after this node, so that the heartbeats of all nodes spread evenly.
func (g *Group) quorumPeers() (_ []process, changed <-chan struct{}) {
	service := extension.Of(g.node).ViewOf(wire.ServiceID(g.name))
	if !service.Ready {
		return nil, service.Changed
	}
	var before, after []process
	for _, m := range service.Members {
		switch {
		case m.Name < g.node.Name():
			before = append(before, process{m.Name, m.Boot})
		case m.Name > g.node.Name():
			after = append(after, process{m.Name, m.Boot})
		}
	}
	return slices.Concat(after, before), service.Changed
}

func processOf(n *node.Node) process {
	self, _ := n.Members().Find(n.Name())
	return process{self.Name, self.Boot}
}

func (g *Group) isLive(p process) bool {
	m, _ := g.node.Members().Find(p.name)
	return m.Boot == p.boot
}

func (g *Group) sendHeartbeat(ctx context.Context, shared *sharedHeartbeats, p process, sent time.Time, timeout time.Duration) {
	reply, err := heartbeat.Call(ctx, g.caller(), &g.name, rpc.Peer(p.name), rpc.Timeout(timeout))
	if err != nil {
		return
	}
	peerTimeout := time.Duration(reply.TimeoutMillis) * time.Millisecond
	shared.mu.Lock()
	defer shared.mu.Unlock()
	shared.record(p, g.name, sent, peerTimeout)
	shared.leases.noteTimeout(peerTimeout)
	shared.ages.note(time.Now(), p, time.Duration(reply.AgeMillis)*time.Millisecond)
	close(shared.answered)
	shared.answered = make(chan struct{})
}
