package routing

import (
	"crypto/x509"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/base/backoff"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/node/internal/rpcwire"
	"github.com/meshnode/meshnode/node/internal/stats"
	"github.com/meshnode/meshnode/transport"
	"github.com/meshnode/meshnode/transport/mtls"
	"github.com/meshnode/meshnode/transport/mux"
)

const (
	maxConcurrentVerify = 8 // limit for first attempts, and separately for retries
	minVerifyBackoff    = 50 * time.Millisecond
	maxVerifyBackoff    = 5 * time.Second
	// maxVerifyFailures is how many consecutive, possibly transient failures count as a rejection.
	// Until then, a joining node waits for the member, for at most joinVerifyTimeout.
	maxVerifyFailures = 3
)

// Verifier checks the certificates of the members and of this node, and puts the results into the view.
// It does nothing unless IsNeeded is true.
//
// Invariant: at most one goroutine applies results. The others queue theirs for it, so that a burst
// of verifications rebuilds the tables only a few times.
type Verifier struct {
	part
	firstSlots, retrySlots chan struct{} // separate semaphores, so that retries do not delay new members

	timedOut   atomic.Bool           // joinVerifyTimeout expired, so the join no longer waits
	ownCertErr atomic.Pointer[error] // why this node's own certificate is invalid; nil if it is valid

	mu       sync.Mutex
	queue    []verifyResult
	applying bool
}

func newVerifier(p part) *Verifier {
	return &Verifier{part: p, firstSlots: make(chan struct{}, maxConcurrentVerify), retrySlots: make(chan struct{}, maxConcurrentVerify)}
}

// IsNeeded reports whether the members have certificates to verify. With a secret they have none of their own: its
// holder may be any member.
func (vf *Verifier) IsNeeded() bool { return mtls.HasCertificates(vf.cfg.TLS) }

// Settled reports whether a joining node no longer waits to verify a serving member. Until then, a table
// built from v would contain only the members that were verified first.
func (vf *Verifier) Settled(v *View) bool {
	return !vf.IsNeeded() || vf.timedOut.Load() || v.pending() == ""
}

// Describe returns the Identity and Doubt of admin.MemberInfo, and whether they keep m from owning keys.
func (vf *Verifier) Describe(v *View, m *member.Info) (identity, verificationError string, excluded bool) {
	if p := v.Peers[m.Name]; p != nil && vf.IsNeeded() && p.boot == m.Boot {
		return p.identity.String(), p.verifyErr, p.identity != identityVerified
	}
	if v.ownCertErr != nil && m.Name == vf.cfg.Name {
		return identityExpired.String(), (*v.ownCertErr).Error(), true
	}
	if v.trustErr != nil && m.Name == vf.cfg.Name {
		return identityRejected.String(), v.trustErr.Error(), true
	}
	return "", "", false
}

type verifyResult struct {
	peer     *mux.Peer
	boot     uint64 // A restarted member may keep its handle, so that alone does not identify the process.
	identity identityState
	chain    []*x509.Certificate // the chain that was verified or has expired
	err      error               // why the peer is not verified
}

// start verifies a new peer in the background. Without certificates every peer counts as verified. So
// does every peer of a client, which trusts the member list of its contact node.
func (vf *Verifier) start(p *Peer) {
	if !vf.IsNeeded() || vf.cfg.External {
		p.identity = identityVerified
		return
	}
	who, boot := p.Peer, p.boot
	vf.router.Go(func() { vf.verify(who, boot) })
}

// verify retries with backoff until the member is verified or removed, or the node stops.
func (vf *Verifier) verify(p *mux.Peer, boot uint64) {
	random := rand.New(rand.NewPCG(vf.cfg.Seed, boot))
	slots := vf.firstSlots
	for failures := 0; ; {
		chain, err := vf.verifyOnce(slots, p, boot)
		slots = vf.retrySlots
		current := vf.router.View().Peers[p.Name()]
		hasRestarted := current != nil && current.boot > boot && current.Peer == p
		switch {
		case err == nil:
			vf.cfg.Stats.Add(stats.IdentitiesProven)
			vf.submitResult(verifyResult{peer: p, boot: boot, identity: identityVerified, chain: chain})
			return
		case hasRestarted || errors.Is(err, transport.ErrClosed) || vf.ctx.Err() != nil:
			return
		case !errors.Is(err, transport.ErrBackoff):
			failures++
			vf.cfg.Stats.Add(stats.IdentitiesRefused)
			if failures&(failures-1) == 0 { // log the 1st, 2nd, 4th, 8th failure and so on
				vf.cfg.Log.Warn().Err(fmt.Errorf("%w: %w", errIdentity, err)).Str("member", p.Name()).Str("addr", p.Addr()).
					Int("tries", failures).Msg("not routing to member")
			}
			isEarlyRejection := failures < maxVerifyFailures && isRejection(err)
			causeChanged := current != nil && isRejection(err) && current.hasOtherCA != isOtherCA(err)
			if failures == maxVerifyFailures || isEarlyRejection || causeChanged {
				vf.submitResult(verifyResult{peer: p, boot: boot, identity: identityRejected, err: err})
			}
		}
		wait := backoff.Delay(failures, minVerifyBackoff, maxVerifyBackoff)
		if !pause.Sleep(vf.ctx, backoff.Jitter(wait, random.Uint64())) {
			return
		}
	}
}

// verifyOnce connects to p and returns its certificate chain. The TLS handshake checks the name,
// and verifyOnce checks that the boot id is the one that gossip announced.
func (vf *Verifier) verifyOnce(slots chan struct{}, p *mux.Peer, boot uint64) ([]*x509.Certificate, error) {
	select {
	case slots <- struct{}{}:
		defer func() { <-slots }()
	case <-vf.ctx.Done():
		return nil, vf.ctx.Err()
	}
	conn, err := p.Conn(vf.ctx) // Handshakes are slow when many nodes start at once, and relays would add to them.
	if err != nil && !isRejection(err) {
		if relayed, relayErr := p.Reach(vf.ctx, mux.TryRelays); relayErr == nil {
			conn, err = relayed, nil
		}
	}
	if err != nil {
		return nil, rpcwire.Cause(err)
	}
	return peerChain(conn, boot)
}

// peerChain returns the certificate chain of conn's peer. It fails if the peer's boot id is not
// boot.
func peerChain(conn *mux.Conn, boot uint64) ([]*x509.Certificate, error) {
	if got := conn.Peer().Boot; got != boot {
		return nil, fmt.Errorf("%w: peer has boot id %x, want %x", transport.ErrWrongPeer, got, boot)
	}
	return conn.Certificates(), nil
}

// isRejection reports whether err is a definite identity or TLS mismatch, as opposed to a network
// failure.
func isRejection(err error) bool {
	return errors.Is(err, transport.ErrCertificate) || errors.Is(err, transport.ErrWrongPeer) ||
		errors.Is(err, transport.ErrNoTLS) || errors.Is(err, transport.ErrTLSRequired)
}

// isOtherCA reports whether err means that one side of a handshake does not know the CA of the other.
func isOtherCA(err error) bool { return errors.Is(err, transport.ErrUnknownCA) }

// submitResult applies f to the view, or queues it if another goroutine is applying results.
func (vf *Verifier) submitResult(f verifyResult) {
	vf.mu.Lock()
	defer vf.mu.Unlock()
	vf.queue = append(vf.queue, f)
	if vf.applying {
		return
	}
	vf.applying = true
	for len(vf.queue) > 0 {
		batch := vf.queue
		vf.queue = nil
		vf.mu.Unlock()
		vf.router.editPeers(func(peers map[string]*Peer) bool { return vf.applyResults(batch, peers) })
		vf.mu.Lock()
	}
	vf.applying = false
}

func (vf *Verifier) applyResults(batch []verifyResult, peers map[string]*Peer) (changed bool) {
	for _, f := range batch {
		if p := peers[f.peer.Name()]; p != nil && p.Peer == f.peer && p.boot == f.boot {
			if f.identity == identityExpired && !vf.acceptWithdrawal(p, f) {
				continue
			}
			next := *p
			next.identity = f.identity
			next.chain = f.chain
			next.hasOtherCA = isOtherCA(f.err)
			next.verifyErr = ""
			if f.err != nil {
				next.verifyErr = f.err.Error()
			}
			peers[f.peer.Name()] = &next
			changed = true
		}
	}
	return changed
}
