package routing

import (
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/internal/transport/mesh"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node/internal/rpcwire"
	"github.com/meshnode/meshnode/node/internal/stats"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport"
)

// DirectRole returns the role of a non-member that is connected to this node: certificateRole or
// the default. If verified is false, there is no TLS, and every caller is admin.
func DirectRole(verified bool, certificateRole string) rpc.Role {
	if !verified {
		return rpc.RoleAdmin
	}
	role, _ := dispatch.ParseRole(certificateRole) // none: the default role
	return dispatch.EffectiveRole(role)
}

// MemberWait limits each wait for gossip to announce a new member: by an incoming call for its
// sender, by a handler that calls that sender back, and by both sides of AwaitRouted.
const MemberWait = 2 * time.Second

// IdentityOf returns the caller identity of a connected peer according to v. A matching name is not
// enough to count as a member: a non-member can hold a certificate from the same CA or, without
// TLS, claim any name.
func (v *View) IdentityOf(p mesh.Identity) rpc.Identity {
	who := rpc.Identity{Name: p.Subject, Verified: p.Verified, Role: DirectRole(p.Verified, p.Role)}
	if known := v.peerByIdentity(p); known != nil {
		who.Member = known.identity == identityVerified
		who.Verified = who.Verified && known.identity != identityExpired
		if who.Member {
			who.Role = rpc.RoleAdmin
		} else if known.identity == identityExpired { // its connections outlive its certificate
			who.Role = rpc.RoleCall
		}
	}
	return who
}

// peerByIdentity returns the member with the name and boot id of p, or nil.
func (v *View) peerByIdentity(p mesh.Identity) *Peer {
	if known := v.Peers[p.Name]; known != nil && known.boot == p.Boot {
		return known
	}
	return nil
}

// Vouches reports whether p is a member that is verified, or was until its certificate expired.
// Such a peer may make durable calls, and its connections may outlive their certificate: either a
// newer one has verified it, or it must still hand off its partitions.
func (r *Router) Vouches(p mesh.Identity) bool {
	known := r.view.Load().peerByIdentity(p)
	return known != nil && (known.identity == identityVerified || known.identity == identityExpired)
}

// errIdentity means that a member's identity could not be verified, or its verification expired.
var errIdentity = errors.New("node: member identity verification failed")

// identityState is the state of a member's identity verification. Anyone with the gossip key can
// announce any name, so a member is verified only if it presents a certificate for its name at its
// gossiped address.
type identityState uint8

const (
	identityPending  identityState = iota // no result yet
	identityRejected                      // verification has failed so far, and is retried
	identityVerified                      // while its certificate is valid; a restart creates a new Peer
	identityExpired                       // its certificate is no longer valid; verification is retried
)

// String returns the state as the members command prints it.
func (s identityState) String() string {
	return [...]string{"pending", "refused", "proven", "expired"}[s]
}

const (
	maxConcurrentVerify = 8 // limit for first attempts, and separately for retries
	minVerifyBackoff    = 50 * time.Millisecond
	maxVerifyBackoff    = 5 * time.Second
	// maxVerifyFailures is how many consecutive, possibly transient failures count as a rejection.
	// Until then, a joining node waits for the member, for at most joinVerifyTimeout.
	maxVerifyFailures = 3
)

// verifier holds the state of identity verification. It is used only with TLS.
//
// Invariant: at most one goroutine applies results. The others queue theirs for it, so that a burst
// of verifications rebuilds the tables only a few times.
type verifier struct {
	firstSlots, retrySlots chan struct{} // separate semaphores, so that retries do not delay new members

	timedOut   atomic.Bool           // joinVerifyTimeout expired, so the join no longer waits
	ownCertErr atomic.Pointer[error] // why this node's own certificate is invalid; nil if it is valid

	mu       sync.Mutex
	queue    []verifyResult
	applying bool
}

// verifyResult is the outcome of verifying one peer.
type verifyResult struct {
	peer     *mesh.Peer
	identity identityState
	chain    []*x509.Certificate // the chain that was verified or has expired
	err      error               // why the peer is not verified
}

// startVerify verifies a new peer in the background. Without TLS every peer counts as verified. So
// does every peer of a client, which trusts the member list of its contact node.
func (r *Router) startVerify(p *Peer) {
	if r.cfg.TLS == nil || r.cfg.External {
		p.identity = identityVerified
		return
	}
	who, boot := p.Peer, p.boot
	r.tasks.Go(func() { r.verify(who, boot) })
}

// verify retries with backoff until the member is verified or removed, or the node stops.
func (r *Router) verify(p *mesh.Peer, boot uint64) {
	random := rand.New(rand.NewPCG(r.cfg.Seed, boot))
	slots := r.verifier.firstSlots
	for failures := 0; ; {
		chain, err := r.verifyOnce(slots, p, boot)
		slots = r.verifier.retrySlots
		switch {
		case err == nil:
			r.stats.Add(stats.IdentitiesProven)
			r.submitResult(verifyResult{peer: p, identity: identityVerified, chain: chain})
			return
		case errors.Is(err, mesh.ErrClosed) || r.ctx.Err() != nil:
			return
		case !errors.Is(err, mesh.ErrBackoff):
			failures++
			r.stats.Add(stats.IdentitiesRefused)
			if failures&(failures-1) == 0 { // log the 1st, 2nd, 4th, 8th failure and so on
				r.log.Warn().Err(fmt.Errorf("%w: %w", errIdentity, err)).Str("member", p.Name()).Str("addr", p.Addr()).
					Int("tries", failures).Msg("not routing to member")
			}
			if failures == maxVerifyFailures || failures < maxVerifyFailures && isRejection(err) {
				r.submitResult(verifyResult{peer: p, identity: identityRejected, err: err})
			}
		}
		wait := min(minVerifyBackoff<<min(failures, 16), maxVerifyBackoff)
		if !pause.For(r.ctx, wait/2+time.Duration(random.Int64N(int64(wait/2)+1))) {
			return
		}
	}
}

// verifyOnce connects to p and returns its certificate chain. The TLS handshake checks the name,
// and verifyOnce checks that the boot id is the one that gossip announced.
func (r *Router) verifyOnce(slots chan struct{}, p *mesh.Peer, boot uint64) ([]*x509.Certificate, error) {
	select {
	case slots <- struct{}{}:
		defer func() { <-slots }()
	case <-r.ctx.Done():
		return nil, r.ctx.Err()
	}
	conn, err := p.Conn(r.ctx)
	if err != nil {
		return nil, rpcwire.Cause(err)
	}
	return peerChain(conn, boot)
}

// peerChain returns the certificate chain of conn's peer. It fails if the peer's boot id is not
// boot.
func peerChain(conn *mesh.Conn, boot uint64) ([]*x509.Certificate, error) {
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

// submitResult applies f to the view, or queues it if another goroutine is applying results.
func (r *Router) submitResult(f verifyResult) {
	p := &r.verifier
	p.mu.Lock()
	defer p.mu.Unlock()
	p.queue = append(p.queue, f)
	if p.applying {
		return
	}
	p.applying = true
	for len(p.queue) > 0 {
		batch := p.queue
		p.queue = nil
		p.mu.Unlock()
		r.applyResults(batch)
		p.mu.Lock()
	}
	p.applying = false
}

func (r *Router) applyResults(batch []verifyResult) {
	r.viewMu.Lock()
	defer r.viewMu.Unlock()
	old := r.view.Load()
	peers := maps.Clone(old.Peers)
	changed := false
	for _, f := range batch {
		if p := peers[f.peer.Name()]; p != nil && p.Peer == f.peer {
			if f.identity == identityExpired && !r.acceptExpiry(p, f) {
				continue
			}
			next := *p
			next.identity, next.chain, next.verifyErr = f.identity, f.chain, ""
			if f.err != nil {
				next.verifyErr = f.err.Error()
			}
			peers[f.peer.Name()] = &next
			changed = true
		}
	}
	if changed {
		r.replaceLocked(old, old.Members, peers)
	}
}

// pending returns the name of a serving member whose verification is pending, or "" if there is
// none.
func (v *View) pending() string {
	for _, m := range v.Members.Members {
		if p := v.Peers[m.Name]; p != nil && p.identity == identityPending && m.State == membership.StateServing {
			return m.Name
		}
	}
	return ""
}

// VerifiedNames returns a new sorted slice with the names of this node and all verified live
// members.
func (v *View) VerifiedNames() []string {
	names := make([]string, 0, len(v.Members.Members))
	for _, m := range v.Members.Members {
		if p := v.Peers[m.Name]; p == nil || p.identity == identityVerified {
			names = append(names, m.Name)
		}
	}
	return names
}
