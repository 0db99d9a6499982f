package routing

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/membership/gossip"
	"github.com/meshnode/meshnode/internal/transport/mesh"
	"github.com/meshnode/meshnode/node/internal/deadline"
	"github.com/meshnode/meshnode/node/internal/stats"
)

const (
	certCheckInterval = 5 * time.Second  // maximum interval between certificate checks
	maxRenewMargin    = time.Minute      // renew this long before expiry, or 10% of the lifetime if less
	joinVerifyTimeout = 15 * time.Second // how long a joining node waits for verifications
)

// ownCertValid reports whether this node's own certificate was valid when last checked.
func (r *Router) ownCertValid() bool { return r.verifier.ownCertErr.Load() == nil }

// isVerified reports whether the identity of a member of v, which may be this node, is verified.
// Without TLS every member counts as verified.
func (r *Router) isVerified(v *View, name string) bool {
	if name == r.cfg.Name {
		return r.ownCertValid()
	}
	return v.Peers[name].identity == identityVerified
}

// partlyVerified reports whether this node is joining and still waits to verify a serving member. A
// table built from v would then contain only the members that were verified first.
func (r *Router) partlyVerified(v *View) bool {
	return r.cfg.TLS != nil && !v.Joined && !r.verifier.timedOut.Load() && v.pending() != ""
}

// waitVerified waits until every serving member has been verified or rejected, for at most
// joinVerifyTimeout. It fails if ctx is done or the membership cannot be synchronized.
func (r *Router) waitVerified(ctx context.Context, cluster *gossip.Cluster) error {
	if r.cfg.TLS == nil {
		return nil
	}
	if err := cluster.Sync(ctx); err != nil { // otherwise some serving members may be unknown
		return err
	}
	heard := cluster.Snapshot().Version
	bounded, cancel := context.WithTimeout(ctx, joinVerifyTimeout)
	defer cancel()
	err := r.WaitView(bounded, func(v *View) bool { return v.Members.Version >= heard && v.pending() == "" })
	if err == nil || ctx.Err() != nil {
		return ctx.Err()
	}
	r.verifier.timedOut.Store(true)
	v := r.rebuild()
	r.log.Warn().Str("member", v.pending()).Int64("waited_ms", joinVerifyTimeout.Milliseconds()).
		Msg("timed out waiting to verify a member's identity; serving without it, so the table may differ from those of other nodes")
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

// watchCertificates periodically checks this node's certificate and those of its peers. It verifies
// a peer again if its certificate is about to expire or is no longer valid. It runs only with TLS.
func (r *Router) watchCertificates() {
	creds, attempted := r.cfg.TLS.Own(), make(map[*mesh.Peer]time.Time)
	for {
		next := deadline.Earlier(time.Now().Add(certCheckInterval), r.checkOwnCert())
		newTrust := r.cfg.TLS.Own() != creds
		creds = r.cfg.TLS.Own()
		latest := make(map[*mesh.Peer]time.Time, len(attempted))
		for _, p := range r.view.Load().Peers {
			if at, ok := attempted[p.Peer]; ok {
				latest[p.Peer] = at
			}
			due, needed := r.checkPeerCert(p, newTrust)
			if again := latest[p.Peer].Add(maxVerifyBackoff); needed && !newTrust && again.After(time.Now()) {
				due, needed = deadline.Earlier(due, again), false
			}
			if needed {
				latest[p.Peer] = time.Now()
				r.tasks.Go(func() { r.reverify(p) })
			}
			next = deadline.Earlier(next, due)
		}
		attempted = latest
		if !pause.For(r.ctx, time.Until(next)) {
			return
		}
	}
}

// checkPeerCert reports whether p must be verified again, and the latest time for the next check
// (zero: no limit). It marks an expired p. newTrust says that this node's credentials have changed.
func (r *Router) checkPeerCert(p *Peer, newTrust bool) (due time.Time, needed bool) {
	if p.identity == identityExpired {
		return due, true
	}
	if p.identity != identityVerified || len(p.chain) == 0 {
		return due, false
	}
	end, now := notAfter(p.chain), time.Now()
	margin := min(maxRenewMargin, end.Sub(p.chain[0].NotBefore)/10)
	switch {
	case now.After(end):
		r.markExpired(p, r.cfg.TLS.Verify(p.chain))
		return due, true
	case newTrust && r.cfg.TLS.Verify(p.chain) != nil, !now.Before(end.Add(-margin)):
		return end.Add(time.Millisecond), true
	}
	return end.Add(-margin), false
}

// notAfter returns the earliest expiry time in a certificate chain.
func notAfter(chain []*x509.Certificate) time.Time {
	return slices.MinFunc(chain, func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }).NotAfter
}

// reverify verifies a member's current certificate. It dials a new connection, because an open one
// keeps the certificate of its handshake.
func (r *Router) reverify(p *Peer) {
	select {
	case r.verifier.retrySlots <- struct{}{}:
		defer func() { <-r.verifier.retrySlots }()
	case <-r.ctx.Done():
		return
	}
	conn, err := r.Endpoint.Dial(r.ctx, p.Addr(), p.Name())
	var chain []*x509.Certificate
	if err == nil {
		chain, err = peerChain(conn, p.boot)
		conn.Close()
	}
	if err == nil {
		if p.identity == identityExpired {
			r.stats.Add(stats.IdentitiesProven)
			r.log.Info().Str("member", p.Name()).Msg("member identity verified again")
		}
		r.submitResult(verifyResult{peer: p.Peer, identity: identityVerified, chain: chain})
		return
	}
	if bad := r.cfg.TLS.Verify(p.chain); bad != nil && p.identity == identityVerified {
		r.markExpired(p, errors.Join(bad, err))
	}
}

// markExpired records that a member's certificate chain has expired or is no longer trusted.
func (r *Router) markExpired(p *Peer, why error) {
	r.submitResult(verifyResult{peer: p.Peer, identity: identityExpired, chain: p.chain, err: fmt.Errorf("%w: certificate no longer valid: %w", errIdentity, why)})
}

// acceptExpiry reports whether the expiry f applies to p, that is, whether p is still verified by
// the chain in f. If so, it logs and counts the expiry.
func (r *Router) acceptExpiry(p *Peer, f verifyResult) bool {
	if p.identity != identityVerified || len(p.chain) == 0 || p.chain[0] != f.chain[0] {
		return false // already expired, or verified by a newer certificate
	}
	r.stats.Add(stats.IdentitiesLapsed)
	r.log.Warn().Err(f.err).Str("member", p.Name()).Str("addr", p.Addr()).
		Msg("not routing to member: its certificate is no longer valid")
	return true
}

// checkOwnCert validates this node's own certificate and publishes a new view if its validity has
// changed. It returns the latest time for the next check (zero: no limit).
func (r *Router) checkOwnCert() time.Time {
	err, was := r.cfg.TLS.Valid(), r.verifier.ownCertErr.Load()
	switch {
	case err != nil && was == nil:
		r.verifier.ownCertErr.Store(&err)
		r.log.Error().Err(err).Msg("this node's certificate is no longer valid: the node is not ready and owns no keys until it is replaced")
		r.rebuild()
	case err == nil && was != nil:
		r.verifier.ownCertErr.Store(nil)
		r.log.Info().Msg("this node's certificate is valid again")
		r.rebuild()
	}
	if err != nil {
		return time.Time{}
	}
	return r.cfg.TLS.Own().Certificate.Leaf.NotAfter.Add(time.Millisecond)
}
