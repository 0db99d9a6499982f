package routing

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/node/adminrpc"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/rpc"
)

// expectation applies Config.MinMembers only to a cluster that has never had that many owners.
// Otherwise a restarted node would wait for departed members, although the cluster runs without them.
type expectation struct {
	waived     atomic.Int64 // how many of MinMembers this node no longer waits for
	peakOwners atomic.Int64 // written under Router.viewMu
}

// minMembers returns the number of members that this node waits for when it joins.
func (r *Router) minMembers() int { return r.cfg.MinMembers - int(r.waived.Load()) }

// PeakOwners returns the highest number of owners that this node knows its cluster to have had.
func (r *Router) PeakOwners() int { return int(r.peakOwners.Load()) }

func (r *Router) notePeakLocked(owners int) { r.peakOwners.Store(int64(max(r.PeakOwners(), owners))) }

const peakPoll = time.Second

// adoptPeak asks one joined member after another until ctx is done. If the cluster has had
// Config.MinMembers owners, this node waits only for the current ones.
func (r *Router) adoptPeak(ctx context.Context) {
	for round := 0; pause.For(ctx, peakPoll); round++ {
		var joined []string
		for _, m := range r.View().Members.Members {
			if m.Name != r.cfg.Name && (m.State == membership.StateServing || ownsNothing(m.State)) {
				joined = append(joined, m.Name)
			}
		}
		if len(joined) == 0 {
			continue
		}
		reply, err := adminrpc.Ping.Call(ctx, r.cfg.Caller, nil, rpc.Peer(joined[round%len(joined)]), rpc.Timeout(peakPoll))
		// A member that sees no owners is not ready until this node serves.
		if err != nil || !reply.Ready && reply.Owners > 0 || reply.PeakOwners < r.cfg.MinMembers || reply.Owners >= r.minMembers() {
			continue
		}
		r.log.Info().Str("member", reply.Node).Int("owners", reply.Owners).Msg("the cluster is already running; not waiting for the expected number of members")
		r.viewMu.Lock()
		r.notePeakLocked(reply.PeakOwners)
		r.waived.Store(int64(r.cfg.MinMembers - max(reply.Owners, 1)))
		r.viewMu.Unlock()
		r.rebuild()
	}
}
