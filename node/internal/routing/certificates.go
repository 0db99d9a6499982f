package routing

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/membership/gossip"
	"github.com/meshnode/meshnode/node/internal/deadline"
	"github.com/meshnode/meshnode/node/internal/stats"
	"github.com/meshnode/meshnode/transport/mtls"
	"github.com/meshnode/meshnode/transport/mux"
)

const (
	certCheckInterval = 5 * time.Second  // maximum interval between certificate checks
	maxRenewMargin    = time.Minute      // renew this long before expiry, or 10% of the lifetime if less
	joinVerifyTimeout = 15 * time.Second // how long a joining node waits for verifications
)

// Await waits until every serving member has been verified or rejected, for at most
// joinVerifyTimeout. It fails if ctx is done or the membership cannot be synchronized.
func (vf *Verifier) Await(ctx context.Context, cluster *gossip.Cluster) error {
	if !vf.IsNeeded() {
		return nil
	}
	if err := cluster.Sync(ctx); err != nil { // otherwise some serving members may be unknown
		return err
	}
	heard := cluster.Snapshot().Version
	bounded, cancel := context.WithTimeout(ctx, joinVerifyTimeout)
	defer cancel()
	err := vf.router.WaitView(bounded, func(v *View) bool { return v.Members.Version >= heard && v.pending() == "" })
	if err == nil || ctx.Err() != nil {
		return ctx.Err()
	}
	vf.timedOut.Store(true)
	v := vf.router.rebuild()
	vf.cfg.Log.Warn().Str("member", v.pending()).Int64("waited_ms", joinVerifyTimeout.Milliseconds()).
		Msg("timed out waiting to verify a member's identity; serving without it, so the table may differ from those of other nodes")
	return nil
}

// Watch periodically checks this node's certificate and those of its peers. It verifies
// a peer again if its certificate is about to expire or is no longer valid, or may have changed. It runs only if IsNeeded is true.
func (vf *Verifier) Watch() {
	creds := vf.cfg.TLS.Own()
	refusals := mtls.CertificatesRefused(vf.cfg.TLS)
	attempted := make(map[*mux.Peer]time.Time)
	for {
		next := deadline.Earlier(time.Now().Add(certCheckInterval), vf.checkOwnCert())
		newTrust := vf.cfg.TLS.Own() != creds
		creds = vf.cfg.TLS.Own()
		latest := make(map[*mux.Peer]time.Time, len(attempted))
		v := vf.router.View()
		var rechecks []*Peer
		if count := mtls.CertificatesRefused(vf.cfg.TLS); count != refusals {
			refusals = count
			rechecks = recheckCandidates(v, attempted)
		}
		for _, p := range v.Peers {
			if at, ok := attempted[p.Peer]; ok {
				latest[p.Peer] = at
			}
			due, needed := vf.checkPeerCert(p, newTrust)
			needed = needed || slices.Contains(rechecks, p)
			if again := latest[p.Peer].Add(maxVerifyBackoff); needed && !newTrust && again.After(time.Now()) {
				due = deadline.Earlier(due, again)
				needed = false
			}
			if needed {
				latest[p.Peer] = time.Now()
				vf.router.Go(func() { vf.reverify(p) })
			}
			next = deadline.Earlier(next, due)
		}
		attempted = latest
		if !pause.Sleep(vf.ctx, time.Until(next)) {
			return
		}
	}
}

// checkPeerCert reports whether p must be verified again, and the latest time for the next check
// (zero: no limit). It marks an expired p. newTrust says that this node's credentials have changed.
func (vf *Verifier) checkPeerCert(p *Peer, newTrust bool) (due time.Time, needed bool) {
	if p.identity == identityExpired {
		return due, true
	}
	if p.identity != identityVerified || len(p.chain) == 0 {
		return due, false
	}
	end := mux.ChainExpiry(p.chain)
	now := time.Now()
	margin := min(maxRenewMargin, end.Sub(p.chain[0].NotBefore)/10)
	switch {
	case now.After(end):
		vf.withdraw(p, vf.cfg.TLS.Verify(p.chain))
		return due, true
	case newTrust && vf.cfg.TLS.Verify(p.chain) != nil, !now.Before(end.Add(-margin)):
		return end.Add(time.Millisecond), true
	}
	return end.Add(-margin), false
}

// reverify verifies a member's current certificate. It dials a new connection, because an open one
// keeps the certificate of its handshake.
func (vf *Verifier) reverify(p *Peer) {
	select {
	case vf.retrySlots <- struct{}{}:
		defer func() { <-vf.retrySlots }()
	case <-vf.ctx.Done():
		return
	}
	conn, err := p.DialAnew(vf.ctx)
	var chain []*x509.Certificate
	if err == nil {
		chain, err = peerChain(conn, p.boot)
		conn.Close()
	}
	if err != nil {
		vf.noteFailedReverification(p, err)
		return
	}
	if p.identity == identityExpired {
		vf.cfg.Stats.Add(stats.IdentitiesProven)
		vf.cfg.Log.Info().Str("member", p.Name()).Msg("member identity verified again")
	}
	if p.identity != identityVerified || !slices.EqualFunc(chain, p.chain, (*x509.Certificate).Equal) {
		vf.submitResult(verifyResult{peer: p.Peer, boot: p.boot, identity: identityVerified, chain: chain})
	}
}

// noteFailedReverification withdraws the verification of p if the failed dial, or else its known chain, gives a reason. The
// dial comes first, because it has seen the present certificate.
func (vf *Verifier) noteFailedReverification(p *Peer, dialErr error) {
	knownErr := vf.cfg.TLS.Verify(p.chain)
	failsOnlyNewHandshakes := isOtherCA(dialErr) && knownErr == nil && p.identity == identityVerified
	if failsOnlyNewHandshakes && vf.isStillAcceptedBy(p) {
		return
	}
	switch {
	case isOtherCA(dialErr), isRejection(dialErr) && (knownErr != nil || p.hasOtherCA):
		vf.withdraw(p, dialErr)
	case knownErr != nil && p.identity == identityVerified:
		vf.withdraw(p, errors.Join(knownErr, dialErr))
	}
}

// withdraw records that a member's certificate chain has expired, or that one of the two no longer trusts the other's CA.
func (vf *Verifier) withdraw(p *Peer, why error) {
	vf.submitResult(verifyResult{peer: p.Peer, boot: p.boot, identity: identityExpired, chain: p.chain, err: fmt.Errorf("%w: certificate no longer valid: %w", errIdentity, why)})
}

// acceptWithdrawal reports whether the withdrawal f applies to p, that is, whether p is still verified by
// the chain in f, or was withdrawn for another cause. It logs and counts a new one.
func (vf *Verifier) acceptWithdrawal(p *Peer, f verifyResult) bool {
	if len(p.chain) == 0 || p.chain[0] != f.chain[0] {
		return false // verified by a newer certificate
	}
	if p.identity != identityVerified {
		return p.hasOtherCA != isOtherCA(f.err)
	}
	vf.cfg.Stats.Add(stats.IdentitiesLapsed)
	vf.cfg.Log.Warn().Err(f.err).Str("member", p.Name()).Str("addr", p.Addr()).
		Msg("not routing to member: its certificate is no longer valid")
	return true
}

// checkOwnCert validates this node's own certificate and publishes a new view if its validity has
// changed. It returns the latest time for the next check (zero: no limit).
func (vf *Verifier) checkOwnCert() time.Time {
	err := vf.cfg.TLS.Valid()
	was := vf.ownCertErr.Load()
	switch {
	case err != nil && was == nil:
		vf.ownCertErr.Store(&err)
		vf.cfg.Log.Error().Err(err).Msg("this node's certificate is no longer valid: the node is not ready and owns no keys until it is replaced")
		vf.router.rebuild()
	case err == nil && was != nil:
		vf.ownCertErr.Store(nil)
		vf.cfg.Log.Info().Msg("this node's certificate is valid again")
		vf.router.rebuild()
	}
	if err != nil {
		return time.Time{}
	}
	return vf.cfg.TLS.Own().Certificate.Leaf.NotAfter.Add(time.Millisecond)
}
