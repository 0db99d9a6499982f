package routing

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/transport/mux"
)

// If a CA is replaced on one node after another, without a bundle that trusts both, the members fall into two sides
// that reject each other. Gossip over UDP still joins them, so each side would list all members, and serve all keys. This
// file lets only the larger side serve.

// checkTrust returns an error if this node is on the smaller side: more serving members have an unknown CA, or do not know
// its CA, than it has verified, itself included. Of two equal sides, the one with the oldest process serves. A member that
// is pending, unreachable or expired is on neither side. Nor is an observer or any other that owns no keys, or its side could
// win with nobody to serve.
func checkTrust(v *View) error {
	var accepted, rejected side
	for _, m := range v.Members.Members {
		switch p := v.Peers[m.Name]; {
		case m.State != membership.StateServing:
		case p == nil || p.identity == identityVerified: // nil is this node
			accepted.add(m.Boot)
		case p.hasOtherCA:
			rejected.add(m.Boot)
		}
	}
	if rejected.size < accepted.size || rejected.size == accepted.size && accepted.oldest <= rejected.oldest {
		return nil
	}
	return fmt.Errorf("the members do not share a CA, and this node is on the side that yields (%d serving members against %d); "+
		"give all nodes a bundle with both the old and the new CA", accepted.size, rejected.size)
}

type side struct {
	size   int
	oldest uint64 // the lowest boot id
}

func (s *side) add(boot uint64) {
	if s.size == 0 || boot < s.oldest {
		s.oldest = boot
	}
	s.size++
}

// logTrust logs whether the node has changed between the smaller and the larger side.
func (vf *Verifier) logTrust(old, next *View) {
	switch {
	case old.trustErr == nil && next.trustErr != nil:
		vf.cfg.Log.Error().Err(next.trustErr).Msg("the other side of a CA split serves: the node is not ready and owns no keys")
	case old.trustErr != nil && next.trustErr == nil:
		vf.cfg.Log.Info().Msg("this node is no longer on the yielding side of a CA split")
	}
}

// isStillAcceptedBy reports whether p treats this node as a member on their open connection. A certificate that arrives
// shortly before its CA fails only new handshakes, and must not split the members that are already connected.
func (vf *Verifier) isStillAcceptedBy(p *Peer) bool {
	conn := p.Current()
	if conn == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(vf.ctx, maxVerifyBackoff)
	defer cancel()
	reply, err := callWithoutRequest(ctx, conn, pingBack.Name())
	if err != nil {
		return false
	}
	defer reply.Release()
	return reply.Code == mux.CodeOK
}

// maxRechecks limits the handshakes of one round of recheckCandidates, because a stranger can cause such a round.
const maxRechecks = 32

// recheckCandidates returns the verified members to verify again after a certificate was refused on this node's port,
// beginning with those that were attempted longest ago. A member with a new CA shows itself only in that way, because its
// open connections keep their certificate, and a failed handshake names nobody.
func recheckCandidates(v *View, attempted map[*mux.Peer]time.Time) []*Peer {
	var verified []*Peer
	for _, m := range v.Members.Members {
		if p := v.Peers[m.Name]; p != nil && p.identity == identityVerified {
			verified = append(verified, p)
		}
	}
	slices.SortStableFunc(verified, func(a, b *Peer) int { return attempted[a.Peer].Compare(attempted[b.Peer]) })
	return verified[:min(len(verified), maxRechecks)]
}
