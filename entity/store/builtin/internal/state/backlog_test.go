package state

import (
	"testing"

	"github.com/meshnode/meshnode/entity/store"
)

func TestBlockedMessagesOfAnOldCheckpointAreCounted(t *testing.T) {
	m := newMachine(t)
	send := func(ids ...string) {
		var txn store.Txn
		for _, id := range ids {
			txn.Send = append(txn.Send, store.Message{ID: id, Target: store.EntityID{Kind: "a"}, Method: "M", Ordered: true})
		}
		mustApply(t, m, &Request{Op: Commit, Txns: []store.Txn{txn}})
	}
	send("a", "b", "c")
	m.Blocked = 0
	m.Counted = false
	send("d")
	for want := 3; want >= 0; want-- {
		if got := mustApply(t, m, &Request{Op: Backlog}).Backlog.Blocked; got != want {
			t.Errorf("%d messages are blocked; want %d", got, want)
		}
		mustApply(t, m, complete(mustApply(t, m, claimRequest(Claim, 1)).Messages...))
	}
}
