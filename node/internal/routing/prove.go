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

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node/internal/rpcwire"
	"github.com/meshnode/meshnode/node/internal/stats"
	"github.com/meshnode/meshnode/transport"
	"github.com/meshnode/meshnode/transport/mesh"
)

// errIdentity means that a member has not proved its identity, or no longer does.
var errIdentity = errors.New("node: a member did not prove its identity")

// proof is what this node knows about the identity of a member. Anybody with the gossip key can
// appear under any name. A member is proven if it holds the certificate of its name and answers at
// the gossiped address.
type proof uint8

const (
	unproven proof = iota // asked; no answer yet
	doubted               // it could not prove it so far, and is asked again
	proven                // while its certificate is valid; a restarted process is another peer
	lapsed                // proven before, but its certificate is no longer valid; asked again
)

// String returns the proof as the members command lists it.
func (p proof) String() string { return [...]string{"pending", "refused", "proven", "expired"}[p] }

const (
	maxProofs     = 8 // concurrent requests for a first proof, and as many for later ones
	minProofRetry = 50 * time.Millisecond
	maxProofRetry = 5 * time.Second
	// doubts is how many failures in a row count as a refusal, if each may be temporary. Until
	// then, a joining node waits for the proof.
	doubts = 3
)

// prover makes members prove their identity. It is used with TLS only.
//
// Invariant: at most one goroutine applies findings. Others leave theirs to that goroutine, so that
// many proofs make few tables.
type prover struct {
	first, again chan struct{} // slots: members that fail again and again do not delay new ones

	late atomic.Bool           // a joining node no longer waits for proofs
	own  atomic.Pointer[error] // why this node's own certificate is invalid; nil: it is valid

	mu       sync.Mutex
	found    []finding
	applying bool
}

// finding is the result of asking one peer for its proof.
type finding struct {
	peer  *mesh.Peer
	proof proof
	chain []*x509.Certificate // the certificates that prove it, or no longer do
	err   error               // why it is not proven
}

func (p *prover) init() {
	p.first, p.again = make(chan struct{}, maxProofs), make(chan struct{}, maxProofs)
}

// wantProof makes a new peer prove its identity. Without TLS every peer counts as proven. So does
// each that a member has told a client of.
func (r *Router) wantProof(p *Peer) {
	if r.cfg.TLS == nil || r.cfg.External {
		p.proof = proven
		return
	}
	who, boot := p.Peer, p.boot
	r.tasks.Go(func() { r.prove(who, boot) })
}

// prove asks a member until it has proved its identity or is gone.
func (r *Router) prove(p *mesh.Peer, boot uint64) {
	random := rand.New(rand.NewPCG(r.cfg.Seed, boot))
	slots := r.prover.first
	for failures := 0; ; {
		chain, err := r.ask(slots, p, boot)
		slots = r.prover.again
		switch {
		case err == nil:
			r.stats.Add(stats.IdentitiesProven)
			r.found(finding{peer: p, proof: proven, chain: chain})
			return
		case errors.Is(err, mesh.ErrClosed) || r.ctx.Err() != nil:
			return
		case !errors.Is(err, mesh.ErrBackoff):
			failures++
			r.stats.Add(stats.IdentitiesRefused)
			if failures&(failures-1) == 0 { // log the 1st, 2nd, 4th, 8th failure and so on
				r.log.Warn().Err(fmt.Errorf("%w: %w", errIdentity, err)).Str("member", p.Name()).Str("addr", p.Addr()).
					Int("tries", failures).Msg("member is not routed to")
			}
			if failures == doubts || failures < doubts && isRefusal(err) {
				r.found(finding{peer: p, proof: doubted, err: err})
			}
		}
		wait := min(minProofRetry<<min(failures, 16), maxProofRetry)
		timer := time.NewTimer(wait/2 + time.Duration(random.Int64N(int64(wait/2)+1)))
		select {
		case <-timer.C:
		case <-r.ctx.Done():
			timer.Stop()
			return
		}
	}
}

// ask obtains a connection to the peer and returns the certificates that the peer showed. TLS
// connects only to the node of that name. ask also checks that it is the very process that gossip
// announced.
func (r *Router) ask(slots chan struct{}, p *mesh.Peer, boot uint64) ([]*x509.Certificate, error) {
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
	return shown(conn, boot)
}

// shown returns the certificates of a connection, if the process at its other end has the given
// boot id.
func shown(conn *mesh.Conn, boot uint64) ([]*x509.Certificate, error) {
	if got := conn.Peer().Boot; got != boot {
		return nil, fmt.Errorf("%w: boot id %x answers, not %x", transport.ErrWrongPeer, got, boot)
	}
	return conn.Certificates(), nil
}

// isRefusal reports whether err means that another node is there, rather than that nobody could be
// reached.
func isRefusal(err error) bool {
	for _, known := range []error{
		transport.ErrCertificate, transport.ErrWrongPeer, transport.ErrNoTLS, transport.ErrTLSRequired,
	} {
		if errors.Is(err, known) {
			return true
		}
	}
	return false
}

// found applies a finding to the view, or leaves that to the goroutine that is already doing so.
func (r *Router) found(f finding) {
	p := &r.prover
	p.mu.Lock()
	defer p.mu.Unlock()
	p.found = append(p.found, f)
	if p.applying {
		return
	}
	p.applying = true
	for len(p.found) > 0 {
		batch := p.found
		p.found = nil
		p.mu.Unlock()
		r.applyProofs(batch)
		p.mu.Lock()
	}
	p.applying = false
}

func (r *Router) applyProofs(batch []finding) {
	r.viewMu.Lock()
	defer r.viewMu.Unlock()
	old := r.view.Load()
	peers := maps.Clone(old.Peers)
	changed := false
	for _, f := range batch {
		if p := peers[f.peer.Name()]; p != nil && p.Peer == f.peer {
			if f.proof == lapsed && !r.lapses(p, f) {
				continue
			}
			next := *p
			next.proof, next.chain, next.doubt = f.proof, f.chain, ""
			if f.err != nil {
				next.doubt = f.err.Error()
			}
			peers[f.peer.Name()] = &next
			changed = true
		}
	}
	if changed {
		r.replaceLocked(old, old.Members, peers)
	}
}

// pending returns the name of a serving member that may still prove its identity, or an empty
// string.
func (v *View) pending() string {
	for _, m := range v.Members.Members {
		if p := v.Peers[m.Name]; p != nil && p.proof == unproven && m.State == membership.StateServing {
			return m.Name
		}
	}
	return ""
}

// VerifiedNames returns the live members that have proved their identity, this node included, sorted.
// The slice is the caller's.
func (v *View) VerifiedNames() []string {
	names := make([]string, 0, len(v.Members.Members))
	for _, m := range v.Members.Members {
		if p := v.Peers[m.Name]; p == nil || p.proof == proven {
			names = append(names, m.Name)
		}
	}
	return names
}
