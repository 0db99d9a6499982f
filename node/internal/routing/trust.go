package routing

import (
	"fmt"
	"slices"
	"time"

	"github.com/meshnode/meshnode/transport/mux"
)

// If a CA is replaced on one node after another, without a bundle that trusts both, the members fall into two sides
// that reject each other. Gossip over UDP still joins them, so each side would list all members, and serve all keys. This
// file lets only the larger side serve.

// checkTrust returns an error if this node is on the smaller side: more members have an unknown CA, or do not know its CA, than
// it has verified, itself included. Of two equal sides, the one with the oldest process serves. A member that is pending,
// unreachable or expired is on neither side. boot is this node's boot id.
func checkTrust(boot uint64, peers map[string]*Peer) error {
	accepted := side{size: 1, oldest: boot}
	var rejected side
	for _, p := range peers {
		switch {
		case p.identity == identityVerified:
			accepted.add(p.boot)
		case p.hasOtherCA:
			rejected.add(p.boot)
		}
	}
	if rejected.size < accepted.size || rejected.size == accepted.size && accepted.oldest <= rejected.oldest {
		return nil
	}
	return fmt.Errorf("%d members do not share a CA with this node, and only %d do, itself included; "+
		"give all nodes a bundle with both the old and the new CA", rejected.size, accepted.size)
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
		vf.cfg.Log.Error().Err(next.trustErr).Msg("most members have another CA: the node is not ready and owns no keys")
	case old.trustErr != nil && next.trustErr == nil:
		vf.cfg.Log.Info().Msg("most members share a CA with this node again")
	}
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
