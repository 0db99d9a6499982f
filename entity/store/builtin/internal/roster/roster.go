// Package roster decides which nodes hold the replicas of the built-in store. It is pure: the leader
// describes the Situation, and carries out the Change that Plan returns, one at a time.
package roster

import (
	"cmp"
	"slices"
	"time"
)

// Member is a replica in a configuration. It is a learner unless Voter or Outgoing is set.
type Member struct {
	ID       uint64 `json:"id"` // random, and never reused
	Node     string `json:"node"`
	Zone     string `json:"zone,omitempty"`
	Voter    bool   `json:"voter,omitempty"`
	Outgoing bool   `json:"outgoing,omitempty"` // a voter of the old half of a joint configuration
}

// Votes reports whether m is a voter in either half of the configuration.
func (m Member) Votes() bool { return m.Voter || m.Outgoing }

// Config is a committed Raft configuration. It is immutable.
type Config struct {
	Index   uint64   `json:"index"` // of the log entry that holds the configuration change
	Members []Member `json:"members"`
}

func (c Config) Member(id uint64) (Member, bool) {
	if i := slices.IndexFunc(c.Members, func(m Member) bool { return m.ID == id }); i >= 0 {
		return c.Members[i], true
	}
	return Member{}, false
}

// Joint reports whether a change of the voters is in progress.
func (c Config) Joint() bool {
	return slices.ContainsFunc(c.Members, func(m Member) bool { return m.Outgoing })
}

// Voters returns the number of voters, not counting those that are being removed.
func (c Config) Voters() int { return count(c.Members, func(m Member) bool { return m.Voter }) }

// Slack returns how many more voters can fail without loss of the quorum, given those that are up.
// It is negative if there is no quorum.
func (c Config) Slack(up func(Member) bool) int {
	slack := func(votes func(Member) bool) int {
		return count(c.Members, func(m Member) bool { return votes(m) && up(m) }) - majority(count(c.Members, votes))
	}
	n := slack(func(m Member) bool { return m.Voter })
	if c.Joint() {
		n = min(n, slack(func(m Member) bool { return m.Outgoing }))
	}
	return n
}

func majority(voters int) int { return voters/2 + 1 }

func count[T any](all []T, match func(T) bool) (n int) {
	for _, x := range all {
		if match(x) {
			n++
		}
	}
	return n
}

// Presence is the state of a replica according to its node's latest report.
type Presence uint8

const (
	Absent   Presence = iota // it has not answered, or cannot run the replica
	Present                  // it runs the replica, or is about to
	Leaving                  // it is shutting down
	Disowned                 // its directory no longer holds the replica
)

// Replica is a member as the leader sees it.
type Replica struct {
	Member
	Presence Presence
	Silent   time.Duration // since its last response to this leader
	CaughtUp bool          // it responds, and follows the log closely
	Cordoned bool          // its node is to give up the replica, by an operator's wish or for a rebuild
}

// Situation is the input of Plan.
type Situation struct {
	Leader       uint64
	Replicas     []Replica // of a configuration that is not joint
	Spares       []Member  // nodes that can hold a replica, with the id that each has proposed
	Target       int       // the requested number of voters
	ReplaceAfter time.Duration
}

// Change is one step towards the wanted configuration. Its zero value does nothing.
type Change struct {
	TransferTo uint64  // the next leader
	Add        *Member // a new learner
	Promote    []uint64
	Remove     []uint64
}

func (c Change) IsZero() bool {
	return c.TransferTo == 0 && c.Add == nil && len(c.Promote)+len(c.Remove) == 0
}

// learnerTimeout is how long a learner may be silent before another spare is tried.
const learnerTimeout = 10 * time.Second

// isHealthy also checks Presence, because a replica still counts as caught up just after its exit.
func (r Replica) isHealthy() bool { return r.CaughtUp && r.Presence == Present }

// Plan returns the next change. It never removes the leader, never reduces the voters below Target,
// and changes the voters only to a set whose majority is healthy.
func (s *Situation) Plan() Change {
	if successor := s.successor(); successor != 0 {
		return Change{TransferTo: successor}
	}
	wanted := s.wanted()
	isWanted := func(id uint64) bool { return slices.ContainsFunc(wanted, func(r Replica) bool { return r.ID == id }) }
	var change Change
	var voters, surplus []Replica
	for _, r := range s.Replicas {
		switch {
		case !r.Voter && !isWanted(r.ID):
			return Change{Remove: []uint64{r.ID}}
		case !r.Voter && r.isHealthy():
			change.Promote = append(change.Promote, r.ID)
			voters = append(voters, r)
		case r.Voter && isWanted(r.ID):
			voters = append(voters, r)
		case r.Voter:
			surplus = append(surplus, r)
		}
	}
	slices.SortFunc(surplus, s.compare)
	// Unwanted voters stay until their replacements are promoted.
	keep := min(max(s.Target-len(voters), 0), len(surplus))
	if len(surplus) > 0 && surplus[0].ID == s.Leader { // it hands off once another voter exists
		keep = max(keep, 1)
	}
	for _, r := range surplus[keep:] {
		change.Remove = append(change.Remove, r.ID)
	}
	voters = append(voters, surplus[:keep]...)
	if !change.IsZero() && count(voters, func(r Replica) bool { return r.CaughtUp }) >= majority(len(voters)) {
		return change
	}
	for _, spare := range s.Spares {
		if isWanted(spare.ID) {
			return Change{Add: &spare}
		}
	}
	return Change{}
}

// MayLeave reports whether the node of a replica may exit now: either the other replicas keep a
// leader and can lose one more voter, or waiting would not help.
func (s *Situation) MayLeave(id uint64) bool {
	switch {
	case !slices.ContainsFunc(s.Replicas, func(r Replica) bool { return r.ID == id && r.Voter }):
		return true
	case id == s.Leader && s.successor() != 0:
		return false
	case !s.isQuorumEndangered():
		return true
	}
	// Waiting helps only if the voters are changing, or a present one is catching up.
	worthAwaiting := func(r Replica) bool { return !r.Voter || (r.Presence == Present && !r.CaughtUp) }
	return s.Plan().IsZero() && !slices.ContainsFunc(s.wanted(), worthAwaiting)
}

// IsSettled reports whether the requested voters exist and are healthy, and there are no others.
func (s *Situation) IsSettled() bool {
	return len(s.Replicas) == s.Target && count(s.Replicas, isHealthyVoter) == s.Target
}

func isHealthyVoter(r Replica) bool { return r.Voter && r.isHealthy() }

// successor returns the voter that a leaving or cordoned leader hands off to, or 0. It prefers the newest,
// because machines are usually replaced oldest first, and a change of the leader restarts all copying.
func (s *Situation) successor() uint64 {
	var leader Replica
	for _, r := range s.Replicas {
		if r.ID == s.Leader {
			leader = r
		}
	}
	voters := count(s.Replicas, func(r Replica) bool { return r.Voter })
	if voters < len(s.Replicas) && count(s.Replicas, isHealthyVoter) < majority(voters) {
		return 0 // the quorum outlives this leader only if the learner completes its copy
	}
	for _, r := range slices.Backward(s.Replicas) {
		betterLeader := leader.Presence == Leaving || (leader.Cordoned && !r.Cordoned)
		if isHealthyVoter(r) && betterLeader {
			return r.ID
		}
	}
	return 0
}

// isQuorumEndangered reports whether voters are shutting down, and the rest could not lose another.
func (s *Situation) isQuorumEndangered() bool {
	return slices.ContainsFunc(s.Replicas, func(r Replica) bool { return r.Voter && r.Presence == Leaving }) &&
		count(s.Replicas, isHealthyVoter) <= majority(count(s.Replicas, func(r Replica) bool { return r.Voter }))
}

// wanted returns up to Target replicas and spares that should be the voters. It spreads them over
// the zones first, and then prefers the current ones.
func (s *Situation) wanted() (chosen []Replica) {
	urgent := s.isQuorumEndangered()
	candidates := slices.DeleteFunc(slices.Clone(s.Replicas), func(r Replica) bool {
		switch {
		case r.Cordoned:
			return true
		case r.ID == s.Leader:
			return urgent && r.Presence == Leaving
		case !r.Voter:
			return r.Presence == Disowned || r.Presence == Leaving || r.Silent >= learnerTimeout
		}
		return r.Presence == Disowned || r.Silent >= s.ReplaceAfter || (urgent && r.Presence != Present)
	})
	slices.SortFunc(candidates, s.compare)
	for _, spare := range s.Spares {
		candidates = append(candidates, Replica{Member: spare})
	}
	inZone := make(map[string]int)
	for len(chosen) < s.Target && len(candidates) > 0 {
		best := 0
		for i, c := range candidates {
			if inZone[c.Zone] < inZone[candidates[best].Zone] {
				best = i
			}
		}
		chosen = append(chosen, candidates[best])
		inZone[candidates[best].Zone]++
		candidates = slices.Delete(candidates, best, best+1)
	}
	return chosen
}

// compare orders replicas by their priority to be kept, highest first.
func (s *Situation) compare(a, b Replica) int {
	rank := func(r Replica) int { // the index of the first condition that holds
		return slices.Index([]bool{
			r.ID == s.Leader, isHealthyVoter(r), r.Voter && r.CaughtUp && r.Presence != Absent, r.Voter && r.Presence == Present,
			!r.Voter, // a learner goes on copying after the voter that it replaces has exited, which at first still seems caught up
			r.Voter && r.CaughtUp, r.Voter && r.Presence != Disowned, true,
		}, true)
	}
	return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a.Node, b.Node))
}
