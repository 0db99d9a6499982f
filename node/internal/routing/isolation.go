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
)

const (
	linkInterval = 3 * time.Second
	linkTimeout  = 2 * time.Second // unlike Config.ProbeTimeout, it outlasts an overload
	// linkRounds is how many checks in a row must fail. Members that have crashed are suspect by then.
	linkRounds = 2
	maxLinks   = 16 // that one check tests, however large the cluster is
)

// Isolation finds out whether this node is cut off from most members. Gossip does not notice that while
// one member relays its probes.
type Isolation struct {
	part
	once sync.Once
	why  atomic.Pointer[string] // nil unless the node is cut off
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

// watch pings only one member per round while all is well.
func (is *Isolation) watch() {
	for round, failures := 0, 0; pause.For(is.ctx, linkInterval); round++ {
		peers := is.successors(is.router.View())
		var cut []string
		if len(peers) >= 2 && (failures > 0 || !is.responds(peers[round%2])) {
			cut = is.unreachable(peers)
		}
		if failures++; len(cut) < 2 || 2*len(cut) <= len(peers) {
			failures = 0
			is.why.Store(nil)
		} else if failures >= linkRounds {
			why := fmt.Sprintf("it cannot connect to %d of %d members: %s; open the port between these hosts", len(cut), len(peers), strings.Join(cut, ", "))
			if is.why.Swap(&why) == nil {
				is.cfg.Log.Error().Strs("members", cut).Msg("cannot connect to most members; this node is not ready")
			}
		}
	}
}

// successors returns up to maxLinks members that follow this node in the order of names, and are not suspect.
func (is *Isolation) successors(v *View) (peers []*Peer) {
	members := v.Members.Members
	self, _ := slices.BinarySearchFunc(members, is.cfg.Name, func(m member.Info, name string) int { return strings.Compare(m.Name, name) })
	for i := 1; i < len(members) && len(peers) < maxLinks; i++ {
		m := &members[(self+i)%len(members)]
		if p := v.Peers[m.Name]; p != nil && m.Health == member.HealthAlive {
			peers = append(peers, p)
		}
	}
	return peers
}

func (is *Isolation) unreachable(peers []*Peer) []string {
	names := make([]string, len(peers))
	var wg sync.WaitGroup
	for i, p := range peers {
		wg.Go(func() {
			if !is.responds(p) {
				names[i] = p.Name()
			}
		})
	}
	wg.Wait()
	return slices.DeleteFunc(names, func(name string) bool { return name == "" })
}

// responds pings p. Unlike Probe, it does not affect the routing of calls.
func (is *Isolation) responds(p *Peer) bool {
	ctx, cancel := context.WithTimeout(is.ctx, linkTimeout)
	defer cancel()
	conn, err := p.Probe(ctx)
	if err != nil {
		return rejectedByLivePeer(err)
	}
	err = sendPing(ctx, conn)
	return err == nil || rejectedByLivePeer(err)
}
