package state

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/store/storetest"
)

// sendDue returns a commit of messages that are due in the order of their numbers, to the kinds a and b in turn.
func sendDue(op Op, from, to int) *Request {
	var txn store.Txn
	for i := from; i < to; i++ {
		target := store.EntityID{Kind: []string{"a", "b"}[i%2]}
		txn.Send = append(txn.Send, store.Message{ID: fmt.Sprint(i), Target: target, Method: "M", Due: timeOf(int64(1 + i))})
	}
	return &Request{Op: op, Txns: []store.Txn{txn}}
}

func claimRequest(op Op, limit int) *Request {
	return &Request{Op: op, Claim: store.ClaimRequest{Limit: limit, DefaultKindLimit: limit, Lease: time.Hour}}
}

func complete(messages ...store.Message) *Request {
	var txn store.Txn
	for _, m := range messages {
		txn.Updates = append(txn.Updates, store.Update{Target: m.Target, ID: m.ID, Seq: m.Seq, From: store.Pending, To: store.Done})
	}
	return &Request{Op: Commit, Txns: []store.Txn{txn}}
}

// hashOfEffects hashes each entry, and the items after it.
func hashOfEffects(t *testing.T, entries ...*Request) string {
	m, all := newMachine(t), sha256.New()
	for _, req := range entries {
		mustApply(t, m, req)
		all.Write(append(req.Encode(), dump(t, m)...))
	}
	return hex.EncodeToString(all.Sum(nil))
}

// Version 0.2 has computed the hash.
func TestClaimOfFormat2IsStable(t *testing.T) {
	const want = "36cf2ab88f637c4f3b7469999a80c4c6efa487622c89b924c52ea96a253d842a"
	if got := hashOfEffects(t, sendDue(commitFormat2, 0, 9), claimRequest(claimFormat2, 4), claimRequest(claimFormat2, 9)); got != want {
		t.Errorf("the entries and items have the hash %s", got)
	}
}

func TestFormat3IsStable(t *testing.T) {
	const want = "c3e870b0140932fd0d7690cf6a59fbb817b22b9d1514325e024fe2dc2250b998"
	selective := claimRequest(Claim, 4)
	selective.Claim.KindLimits = map[string]int{"a": 1, "c": 0}
	selective.Claim.Cursor = "b"
	got := hashOfEffects(t, sendDue(commitFormat2, 0, convertKeys+1), sampleRequest(Commit), selective, claimRequest(Claim, 3))
	if got != want || claimKinds != store.MaxKinds {
		t.Errorf("the entries and items have the hash %s, and claims examine %d kinds", got, claimKinds)
	}
}

func TestClaimsConvertTheMessagesOfFormat2(t *testing.T) {
	const old = 2*convertKeys + 10
	m := newMachine(t)
	mustApply(t, m, sendDue(commitFormat2, 0, old))
	mustApply(t, m, claimRequest(claimFormat2, 3))
	if b := mustApply(t, m, &Request{Op: Backlog}).Backlog; m.Format != formatRows || b.Due != old-3 || b.Scheduled != 3 || !b.Oldest.Equal(timeOf(4)) {
		t.Fatalf("format %d, backlog %+v", m.Format, b)
	}

	// Commits go on meanwhile, also for a message that is not converted yet.
	mustApply(t, m, complete(store.Message{Target: store.EntityID{Kind: "b"}, ID: fmt.Sprint(old - 1), Seq: old}))
	mustApply(t, m, sendDue(Commit, old, old+2))
	skipAll := &Request{Op: Claim, Claim: store.ClaimRequest{Limit: 1}}
	for step := range 3 {
		// A replica that restores a snapshot goes on from there.
		snapshot := dump(t, m)
		m = &Machine{DB: newMachine(t).DB, Counters: m.Counters}
		if err := m.Restore(snapshot); err != nil {
			t.Fatal(err)
		}
		if writes, err := m.Writes(skipAll.Encode(), start); !writes || err != nil {
			t.Fatalf("step %d needs no entry: %v", step, err)
		}
		if next := mustApply(t, m, skipAll).Earliest; next.IsZero() != (step == 2) {
			t.Errorf("step %d: Next is %v", step, next)
		}
	}

	if writes, _ := m.Writes(skipAll.Encode(), start); writes || count(t, m, tableOldReady) != 0 || count(t, m, tableReady) != old+1 {
		t.Errorf("%d old keys, %d new ones; a claim writes: %v", count(t, m, tableOldReady), count(t, m, tableReady), writes)
	}
	if claimed := mustApply(t, m, claimRequest(Claim, 2*old)).Messages; len(claimed) != old-2 {
		t.Errorf("claimed %d messages", len(claimed))
	}
}

func TestClaimsPassEachTombstoneOnce(t *testing.T) {
	const rounds, batch = 50, 20
	m := newMachine(t)
	mustApply(t, m, sendDue(Commit, 0, rounds*batch))
	for range rounds {
		mustApply(t, m, complete(mustApply(t, m, claimRequest(Claim, batch)).Messages...))
	}
	for range rounds {
		mustApply(t, m, claimRequest(Claim, batch))
	}
	// Each message leaves two, and the last claim that takes any looks ahead over half of them.
	if skipped := m.DB.Skipped(); skipped > 3*rounds*batch {
		t.Errorf("the claims have passed %d tombstones", skipped)
	}
}

// machineStore has the methods that storetest.RunClaimCost calls.
type machineStore struct {
	store.Store
	*Machine
}

func (s machineStore) Commit(_ context.Context, txns []store.Txn) ([]store.Outcome, error) {
	reply, err := apply(s.Machine, &Request{Op: Commit, Txns: txns})
	for i := range reply.Outcomes {
		reply.Outcomes[i].Now = reply.Now
	}
	return reply.Outcomes, err
}

func (s machineStore) Claim(_ context.Context, r store.ClaimRequest) (store.Claims, error) {
	req := &Request{Op: Claim, Claim: r}
	if _, err := s.Writes(req.Encode(), start); err != nil {
		return store.Claims{}, err
	}
	reply, err := apply(s.Machine, req)
	return store.Claims{Messages: reply.Messages, Now: reply.Now}, err
}

func (s machineStore) Backlog(context.Context) (store.Backlog, error) {
	reply, err := apply(s.Machine, &Request{Op: Backlog})
	return reply.Backlog, err
}

// A scan allocates each key that it reads from the file.
func TestCostOfClaims(t *testing.T) {
	m := newMachine(t)
	storetest.RunClaimCost(t, machineStore{Machine: m}, func(f func()) int {
		if err := m.DB.Checkpoint(nil, start); err != nil {
			t.Fatal(err)
		}
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		f()
		runtime.ReadMemStats(&after)
		return int(after.Mallocs - before.Mallocs)
	})
}
