package routing

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/mux"
	"github.com/meshnode/meshnode/transport/wire"
)

const (
	linkInterval = 3 * time.Second // between the starts of two checks
	linkTimeout  = 2 * time.Second // unlike Config.ProbeTimeout, it outlasts an overload
	// linkRounds is how many checks in a row must fail.
	linkRounds = 2
	maxLinks   = 16 // that one check tests, however large the cluster is
)

// pingBack asks a member whether it can call the sender without a relay.
var pingBack = rpc.NewMethod[struct{}, bool]("mesh.PingBack", rpc.Unlimited(), rpc.Requires(rpc.RoleRead))

// Isolation finds out whether this node is cut off from most members, and whether no member can call it. Gossip notices
// neither while UDP works, or while the node can open connections to refute suspicions.
type Isolation struct {
	part
	once               sync.Once
	why                atomic.Pointer[string] // nil unless the node is cut off from most members
	unreachableInbound atomic.Bool
}

// linkCheck is what one check has found out about the direct link to a member.
type linkCheck uint8

const (
	linkSilent      linkCheck = iota // the member may have failed, so its silence proves nothing
	linkUDPOnly                      // only gossip gets through
	linkUnconfirmed                  // this node can connect, and the member has not said whether it can
	linkOutbound                     // only this node can connect
	linkBothWays
)

// inboundState counts the checks in a row that have found that no member can call this node. It is pure.
type inboundState struct {
	unreachableRounds int
	udpOnlyRounds     int // of those, the latest ones in which this node could not call any member either
}

// next applies the results of one check. If all members are silent, gossip removes them or this node, so nothing changes.
func (c inboundState) next(links []linkCheck) inboundState {
	switch {
	case len(links) == 0, slices.Contains(links, linkBothWays):
		return inboundState{}
	case slices.Contains(links, linkOutbound):
		return inboundState{unreachableRounds: c.unreachableRounds + 1}
	case slices.Contains(links, linkUDPOnly) && !slices.Contains(links, linkUnconfirmed):
		return inboundState{unreachableRounds: c.unreachableRounds + 1, udpOnlyRounds: c.udpOnlyRounds + 1}
	}
	return c
}

// yieldsKeys reports whether the node should leave its keys to other members. It hands off their state through its own
// connections.
func (c inboundState) yieldsKeys() bool { return c.unreachableRounds >= linkRounds }

// withdraws reports whether the others should stop waiting for this node's handoffs. It takes longer than yieldsKeys, so
// that members with the same fault have yielded their keys first.
func (c inboundState) withdraws() bool { return c.udpOnlyRounds >= 2*linkRounds }

// Register serves the other members' checks.
func (is *Isolation) Register(r rpc.Registrar) {
	pingBack.Handle(r, func(ctx context.Context, _ *struct{}) (*bool, error) {
		info, _ := rpc.InfoFrom(ctx)
		p := is.router.View().Peers[info.Peer]
		if p == nil || !info.Caller.Member {
			return nil, rpc.Errorf(rpc.Unavailable, "node %s does not know the caller as a member", is.cfg.Name)
		}
		return new(is.responds(ctx, p)), nil
	})
}

// Start starts the checks, unless they are running.
func (is *Isolation) Start() { is.once.Do(func() { is.router.Go(is.watch) }) }

// Problem returns why the node counts as cut off, or "".
func (is *Isolation) Problem() string {
	if why := is.why.Load(); why != nil {
		return *why
	}
	return ""
}

// watch checks only one link per round while all is well.
func (is *Isolation) watch() {
	var state inboundState
	cutRounds := 0
	began := time.Now()
	for round := 0; pause.Sleep(is.ctx, linkInterval-time.Since(began)) && !is.router.Stopping(); round++ {
		began = time.Now()
		peers := is.router.View().successors(is.cfg.Name, maxLinks)
		isSuspicious := cutRounds > 0 || state.unreachableRounds > 0
		if !isSuspicious && (len(peers) == 0 || is.looksWell(peers[round%min(len(peers), 2)])) {
			continue
		}
		links := make([]linkCheck, len(peers))
		var wg sync.WaitGroup
		for i, p := range peers {
			wg.Go(func() { links[i] = is.check(p) })
		}
		wg.Wait()
		cutRounds = is.reportCut(peers, links, cutRounds)
		if is.isOneOfTwo() && slices.Equal(links, []linkCheck{linkUDPOnly}) {
			continue // Either end may be at fault, and the first to yield would give its keys to the other.
		}
		if state = state.next(links); is.wasCalledAfter(began) { // A busy node is still called.
			state = inboundState{}
		}
		is.reportInbound(state)
	}
}

// isOneOfTwo reports whether the cluster has exactly two members, and both keep their keys while their link passes only UDP.
// Below member.RolloutLevel, the other member may yield its keys.
func (is *Isolation) isOneOfTwo() bool {
	members := is.router.Members()
	return len(members.Members) == 2 && members.Level() >= member.RolloutLevel
}

// looksWell reports whether this node can call p, and any member can call this node. On an idle node, the pings of its
// predecessors show the latter.
func (is *Isolation) looksWell(p *Peer) bool {
	if is.wasCalledAfter(time.Now().Add(-2 * linkInterval)) {
		return is.responds(is.ctx, p)
	}
	return is.check(p) == linkBothWays
}

func (is *Isolation) wasCalledAfter(t time.Time) bool {
	for _, p := range is.router.View().Peers {
		if p.CalledAfter(t) {
			return true
		}
	}
	return false
}

// reportCut updates Problem, and returns in how many rounds in a row most links were cut. before excludes this one.
func (is *Isolation) reportCut(peers []*Peer, links []linkCheck, before int) (rounds int) {
	var cut []string
	for i, p := range peers {
		if links[i] == linkSilent || links[i] == linkUDPOnly {
			cut = append(cut, p.Name())
		}
	}
	if len(cut) < 2 || 2*len(cut) <= len(peers) {
		is.why.Store(nil)
		return 0
	}
	why := fmt.Sprintf("it cannot connect to %d of %d members: %s; open the port between these hosts", len(cut), len(peers), strings.Join(cut, ", "))
	if before+1 >= linkRounds && is.why.Swap(&why) == nil {
		is.cfg.Log.Error().Strs("members", cut).Msg("cannot connect to most members; this node is not ready")
	}
	return before + 1
}

func (is *Isolation) reportInbound(state inboundState) {
	switch was := is.unreachableInbound.Swap(state.yieldsKeys()); {
	case !was && !state.yieldsKeys():
		return
	case !was:
		is.cfg.Log.Error().Msg("no member can connect to this node; leaving its keys to others. Check its advertised address and its firewall")
	case !state.yieldsKeys():
		is.cfg.Log.Info().Msg("members can connect to this node again")
	}
	var withdrawn []string
	for _, service := range is.cfg.Services() {
		if state.withdraws() && is.router.View().HasOtherServer(service) {
			withdrawn = append(withdrawn, service)
		}
	}
	is.cfg.OnUnreachableInbound(state.yieldsKeys(), withdrawn)
}

func (is *Isolation) check(p *Peer) linkCheck {
	if !is.responds(is.ctx, p) {
		if is.router.Cluster().Ping(p.Name()) {
			return linkUDPOnly
		}
		return linkSilent
	}
	ctx, cancel := context.WithTimeout(is.ctx, 2*linkTimeout)
	defer cancel()
	conn, err := p.Conn(ctx)
	if err != nil {
		return linkUnconfirmed
	}
	reply, err := callWithoutRequest(ctx, conn, pingBack.Name())
	if err != nil {
		return linkUnconfirmed
	}
	defer reply.Release()
	switch canCall, ok := wire.Bool(reply.Body); {
	case !ok || reply.Code != mux.CodeOK:
		return linkUnconfirmed
	case canCall:
		return linkBothWays
	}
	return linkOutbound
}

// responds reports whether p answers on the direct link. It shares no probe with calls, which cannot wait for as long. If the
// open connection is silent, the second ping dials: that connection may have lost its route, or a handler may block it.
func (is *Isolation) responds(ctx context.Context, p *Peer) bool {
	ctx, cancel := context.WithTimeout(ctx, linkTimeout)
	defer cancel()
	pinger := is.router.Links.newPinger(p, linkTimeout/2)
	for range 2 {
		if pinger.pingDirect(ctx).HasAnswer() {
			return true
		}
	}
	return false
}
