package routing

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"time"

	"github.com/meshnode/meshnode/membership/gossip"
	"github.com/meshnode/meshnode/node/internal/deadline"
	"github.com/meshnode/meshnode/node/internal/stats"
	"github.com/meshnode/meshnode/transport/mesh"
)

const (
	proofCheck      = 5 * time.Second  // how often certificates are checked, at least
	maxProofMargin  = time.Minute      // ask for a newer one so early; a tenth of its life if less
	joinProofsLimit = 15 * time.Second // how long a joining node waits for proofs
)

// certified reports whether this node's own certificate was valid when last checked.
func (r *Router) certified() bool { return r.prover.own.Load() == nil }

// isProven reports whether a member of v, this node included, has proved its identity. Without TLS
// every member counts as proven.
func (r *Router) isProven(v *View, name string) bool {
	if name == r.cfg.Name {
		return r.certified()
	}
	return v.Peers[name].proof == proven
}

// halfProven reports whether a table of v would contain only the members that were first to prove
// their identity. A joining node makes no such table.
func (r *Router) halfProven(v *View) bool {
	return r.cfg.TLS != nil && !v.Joined && !r.prover.late.Load() && v.pending() != ""
}

// waitProofs waits until every serving member has proved its identity or been refused, but at most
// joinProofsLimit. The error is ctx's.
func (r *Router) waitProofs(ctx context.Context, cluster *gossip.Cluster) error {
	if r.cfg.TLS == nil {
		return nil
	}
	if err := cluster.Sync(ctx); err != nil { // else it may not know all serving members yet
		return err
	}
	heard := cluster.Snapshot().Version
	bounded, cancel := context.WithTimeout(ctx, joinProofsLimit)
	defer cancel()
	err := r.WaitView(bounded, func(v *View) bool { return v.Members.Version >= heard && v.pending() == "" })
	if err == nil || ctx.Err() != nil {
		return ctx.Err()
	}
	r.prover.late.Store(true)
	v := r.rebuild()
	r.log.Warn().Str("member", v.pending()).Int64("waited_ms", joinProofsLimit.Milliseconds()).
		Msg("serving without a member that has neither proved its identity nor been refused: the table may differ from those of others")
	return nil
}

// rebuild publishes a new view of the same members, and returns it.
func (r *Router) rebuild() *View {
	r.viewMu.Lock()
	defer r.viewMu.Unlock()
	old := r.view.Load()
	r.replaceLocked(old, old.Members, old.Peers)
	return r.view.Load()
}

// watchCertificates withdraws the proof of members whose certificates are no longer valid, and
// keeps track of this node's own certificate. It runs with TLS only.
func (r *Router) watchCertificates() {
	creds, asked := r.cfg.TLS.Own(), make(map[*mesh.Peer]time.Time)
	for {
		next := deadline.Earlier(time.Now().Add(proofCheck), r.checkOwn())
		newTrust := r.cfg.TLS.Own() != creds
		creds = r.cfg.TLS.Own()
		latest := make(map[*mesh.Peer]time.Time, len(asked))
		for _, p := range r.view.Load().Peers {
			if at, ok := asked[p.Peer]; ok {
				latest[p.Peer] = at
			}
			due, needed := r.renewal(p, newTrust)
			if again := latest[p.Peer].Add(maxProofRetry); needed && !newTrust && again.After(time.Now()) {
				due, needed = deadline.Earlier(due, again), false
			}
			if needed {
				latest[p.Peer] = time.Now()
				r.tasks.Go(func() { r.renew(p) })
			}
			next = deadline.Earlier(next, due)
		}
		asked = latest
		timer := time.NewTimer(time.Until(next))
		select {
		case <-timer.C:
		case <-r.ctx.Done():
			timer.Stop()
			return
		}
	}
}

// renewal reports whether a member must prove its identity anew, and when to check again at the
// latest. A zero time sets no limit. If the member's certificate has ended, renewal makes it lapse.
func (r *Router) renewal(p *Peer, newTrust bool) (due time.Time, needed bool) {
	if p.proof == lapsed {
		return due, true
	}
	if p.proof != proven || len(p.chain) == 0 {
		return due, false
	}
	end, now := notAfter(p.chain), time.Now()
	margin := min(maxProofMargin, end.Sub(p.chain[0].NotBefore)/10)
	switch {
	case now.After(end):
		r.lapse(p, r.cfg.TLS.Verify(p.chain))
		return due, true
	case newTrust && r.cfg.TLS.Verify(p.chain) != nil, !now.Before(end.Add(-margin)):
		return end.Add(time.Millisecond), true
	}
	return end.Add(-margin), false
}

// notAfter returns the time at which the first of a chain's certificates expires.
func notAfter(chain []*x509.Certificate) time.Time {
	end := chain[0].NotAfter
	for _, c := range chain[1:] {
		end = deadline.Earlier(end, c.NotAfter)
	}
	return end
}

// renew asks a member for the certificate that it uses now. It opens a new connection, because open
// ones keep their old certificate.
func (r *Router) renew(p *Peer) {
	select {
	case r.prover.again <- struct{}{}:
		defer func() { <-r.prover.again }()
	case <-r.ctx.Done():
		return
	}
	conn, err := r.Endpoint.Dial(r.ctx, p.Addr(), p.Name())
	var chain []*x509.Certificate
	if err == nil {
		chain, err = shown(conn, p.boot)
		conn.Close()
	}
	if err == nil {
		if p.proof == lapsed {
			r.stats.Add(stats.IdentitiesProven)
			r.log.Info().Str("member", p.Name()).Msg("a member has proved its identity again")
		}
		r.found(finding{peer: p.Peer, proof: proven, chain: chain})
		return
	}
	if bad := r.cfg.TLS.Verify(p.chain); bad != nil && p.proof == proven {
		r.lapse(p, errors.Join(bad, err))
	}
}

// lapse records that a member's certificates no longer prove its identity.
func (r *Router) lapse(p *Peer, why error) {
	r.found(finding{peer: p.Peer, proof: lapsed, chain: p.chain, err: fmt.Errorf("%w any more: %w", errIdentity, why)})
}

// lapses reports whether a finding of invalid certificates ends the proof of a member: it must
// still be proven by those certificates. If so, lapses also logs and counts that.
func (r *Router) lapses(p *Peer, f finding) bool {
	if p.proof != proven || len(p.chain) == 0 || p.chain[0] != f.chain[0] {
		return false // already known, or the member has newer certificates
	}
	r.stats.Add(stats.IdentitiesLapsed)
	r.log.Warn().Err(f.err).Str("member", p.Name()).Str("addr", p.Addr()).
		Msg("member is not routed to: its certificate is good no more")
	return true
}

// checkOwn checks this node's own certificate. It returns when to check again at the latest. A zero
// time sets no limit.
func (r *Router) checkOwn() time.Time {
	err, was := r.cfg.TLS.Valid(), r.prover.own.Load()
	switch {
	case err != nil && was == nil:
		r.prover.own.Store(&err)
		r.log.Error().Err(err).Msg("this node's certificate is good no more: it is not ready, and owns nothing, until there is a new one")
		r.rebuild()
	case err == nil && was != nil:
		r.prover.own.Store(nil)
		r.log.Info().Msg("this node's certificate is good again")
		r.rebuild()
	}
	if err != nil {
		return time.Time{}
	}
	return r.cfg.TLS.Own().Certificate.Leaf.NotAfter.Add(time.Millisecond)
}
