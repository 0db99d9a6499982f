package roster

import (
	"testing"
	"time"
)

func TestLearnerGoesOnCopyingJustAfterItsVoterHasExited(t *testing.T) {
	voter := func(id uint64, presence Presence) Replica {
		return Replica{Member: Member{ID: id, Voter: true}, Presence: presence, CaughtUp: true}
	}
	s := Situation{Leader: 1, Target: 3, ReplaceAfter: time.Minute, Replicas: []Replica{
		voter(1, Present), voter(2, Present), voter(3, Absent), {Member: Member{ID: 4}, Presence: Present},
	}}
	if change := s.Plan(); !change.IsZero() {
		t.Errorf("got %+v", change)
	}
}
