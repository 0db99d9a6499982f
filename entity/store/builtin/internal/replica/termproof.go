package replica

// Sender describes the node that has made a request. The zero value is this replica's own.
type Sender struct {
	TermProof
	Format int // the newest that it supports
}

// TermProof says that a replica was still in a term after a read had begun. The zero value says nothing.
//
// Before a leader answers a read, it must know that no later leader has committed anything. Raft asks a majority with
// heartbeats. But with up to three voters, the leader and the voter on the reading node are a majority already: a later
// leader needs one of them in its term. So that read saves four messages, and still trusts no clock.
type TermProof struct {
	ID   uint64
	Term uint64
}

// TermProof returns this replica's id and term, for a read that has begun.
func (r *Replica) TermProof() TermProof {
	term := r.term.Load()
	if r.ctx.Err() != nil { // Its successor in the directory may be in a later term.
		return TermProof{}
	}
	return TermProof{ID: r.id.ID, Term: term}
}

// formsMajority reports whether a term proof and this leader, which is in the given term, are a majority.
func (r *Replica) formsMajority(proof TermProof, term uint64) bool {
	config := r.applied.Config
	if proof.Term != term || proof.ID == r.id.ID || config.Voters() > 3 || config.Joint() {
		return false
	}
	self, _ := config.Member(r.id.ID)
	other, _ := config.Member(proof.ID)
	return self.Voter && other.Voter
}
