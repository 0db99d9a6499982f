package routing

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/transport/mux"
)

// Candidates implements mux.Relays. It includes one of the target's successors, because a member that nobody can
// dial keeps connections to those; see Isolation.
func (r *Router) Candidates(target string, limit int) (relays []*mux.Peer) {
	v := r.View()
	random := rand.New(rand.NewPCG(r.cfg.Seed, r.picks.Add(1)))
	pick := func(peers []*Peer, count int) {
		for _, i := range random.Perm(len(peers)) {
			p := peers[i]
			mayRelay := p.identity == identityVerified && p.state != membership.StateDraining && !r.Links.IsDown(p)
			if count > 0 && mayRelay && !slices.Contains(relays, p.Peer) {
				relays = append(relays, p.Peer)
				count--
			}
		}
	}
	pick(v.successors(target, maxLinks), 1)
	pick(v.successors(target, len(v.Peers)), limit-len(relays))
	return relays
}

// Member implements mux.Relays.
func (r *Router) Member(name string) *mux.Peer {
	if p := r.View().Peers[name]; p != nil && !r.cfg.External {
		return p.Peer
	}
	return nil
}

// successors returns up to limit peers that follow a member in the order of names.
func (v *View) successors(name string, limit int) (peers []*Peer) {
	members := v.Members.Members
	at, _ := slices.BinarySearchFunc(members, name, func(m member.Info, name string) int { return strings.Compare(m.Name, name) })
	for i := 0; i < len(members) && len(peers) < limit; i++ {
		if p := v.Peers[members[(at+i)%len(members)].Name]; p != nil && p.Name() != name {
			peers = append(peers, p)
		}
	}
	return peers
}

// Connect returns a direct or relayed connection for handle, which is one of p's.
func (ls *Links) Connect(ctx context.Context, p *Peer, handle *mux.Peer, policy mux.DialPolicy) (*mux.Conn, error) {
	conn, err := handle.Reach(ctx, policy)
	ls.NoteConn(p, conn)
	if err == nil && conn.Relay() != "" && p.link.relayLog.allow(ls.router.Now()) {
		ls.repeats.Warn().Str("member", p.Name()).Str("relay", conn.Relay()).Msg("cannot connect to a member; its calls go through a relay")
	}
	return conn, err
}

// AwaitDirect waits for directTimeout, and after a failure not again for directCooldown.
const (
	directTimeout  = time.Second
	directCooldown = 30 * time.Second
)

// AwaitDirect gives a slow link to p time to provide a connection for handle. Call it before a bulk transfer, which would
// congest the links of a relay too, and so starve the indirect probes of gossip.
func (ls *Links) AwaitDirect(ctx context.Context, p *Peer, handle *mux.Peer) {
	began := ls.router.Now()
	for ls.router.Now() >= time.Duration(p.link.slowUntil.Load()) && ctx.Err() == nil {
		if _, err := handle.Reach(ctx, mux.DialBriefly); handle.Current() != nil || err != nil && handle.Path().DialFailed {
			return
		}
		if ls.router.Now()-began >= directTimeout {
			p.link.slowUntil.Store(int64(began + directCooldown))
		}
		pause.Sleep(ctx, directTimeout/100)
	}
}

// relayedConn returns a relayed connection that calls to p use, or nil.
func (p *Peer) relayedConn() *mux.Conn {
	for _, handle := range p.link.conns {
		if conn := handle.Path().Conn; conn != nil && conn.Relay() != "" {
			return conn
		}
	}
	return nil
}

// Warnings returns the cut links that calls have found, and whether no member can call this node.
func (r *Router) Warnings() (all []adminrpc.MeshWarning) {
	if r.Isolation.unreachableInbound.Load() {
		text := fmt.Sprintf("no member can connect to %s, so it leaves its keys to the other servers", r.cfg.Name)
		all = append(all, adminrpc.MeshWarning{Type: adminrpc.UnreachableInbound, Node: r.cfg.Name, Text: text})
	}
	v := r.View()
	for _, p := range v.successors(r.cfg.Name, len(v.Peers)) {
		conn := p.relayedConn()
		if conn == nil {
			continue
		}
		relay := conn.Relay()
		if relay == p.Name() {
			relay = "a connection that " + relay + " has opened"
		}
		text := fmt.Sprintf("%s cannot connect to %s at %s, so it calls through %s", r.cfg.Name, p.Name(), p.Addr(), relay)
		all = append(all, adminrpc.MeshWarning{Type: adminrpc.CutLink, Node: r.cfg.Name, Peer: p.Name(), Text: text})
	}
	return all
}
