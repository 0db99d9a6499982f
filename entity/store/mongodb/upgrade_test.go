//go:build process

package mongodb

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/base/clusterversion"
	"github.com/meshnode/meshnode/internal/checks/testkit"
)

// writeAsFirstFormat leaves the messages as release 0.2 writes them.
func writeAsFirstFormat(t *testing.T, s *Store) {
	_, err := s.records.UpdateMany(t.Context(), bson.M{"t": typeMessage}, bson.M{"$unset": bson.M{"m.kind": ""}})
	wantError(t, err, nil)
}

// createFirstFormat returns a store of release 0.2. The kind "busy" has a backlog, which is older than the one
// deliverable message of the kind "quiet\x00\xff". That one blocks another.
func (d deployment) createFirstFormat(t *testing.T) *Store {
	s := d.create(t, newStore)
	var txn store.Txn
	for i := range maxIDs + 10 {
		target := store.EntityID{Kind: "busy", Key: fmt.Sprint(i % 10)}
		txn.Send = append(txn.Send, store.Message{ID: fmt.Sprint(i), Target: target, Method: "M", Due: time.Unix(1, 0)})
	}
	for _, id := range []string{"first", "second"} {
		txn.Send = append(txn.Send, store.Message{ID: id, Target: store.EntityID{Kind: "quiet\x00\xff"}, Method: "M", Ordered: true})
	}
	commit(t, s, txn)
	writeAsFirstFormat(t, s)
	wantError(t, s.records.Indexes().DropOne(t.Context(), byKind), nil)
	setFirstFormat(t, s)
	return s
}

func setFirstFormat(t *testing.T, s *Store) {
	_, err := s.meta.UpdateByID(t.Context(), metaID, bson.M{"$set": bson.M{"format": int64(firstFormat)}, "$unset": bson.M{"active": ""}})
	wantError(t, err, nil)
}

func claimOne(t *testing.T, s *Store, busyLimit int) []store.Message {
	r := store.ClaimRequest{Limit: 1, Lease: time.Hour, KindLimits: map[string]int{"busy": busyLimit}, DefaultKindLimit: 1}
	claims, err := s.Claim(t.Context(), r)
	wantError(t, err, nil)
	return claims.Messages
}

// wantUpgraded delivers the messages of createFirstFormat that are behind the backlog.
func wantUpgraded(t *testing.T, s *Store) {
	t.Helper()
	var meta metadata
	if err := s.meta.FindOne(t.Context(), bson.M{"_id": metaID}).Decode(&meta); err != nil || meta.Format != formatOf(clusterversion.Oldest) {
		t.Errorf("format %d, %v", meta.Format, err)
	}
	b, err := s.Backlog(t.Context())
	wantError(t, err, nil)
	if len(b.Kinds) != 2 || b.Kinds[0].Due+1 != b.Due {
		t.Fatalf("backlog %+v", b)
	}
	for _, id := range []string{"first", "second"} {
		claimed := claimOne(t, s, 0)
		if len(claimed) != 1 || claimed[0].ID != id {
			t.Fatalf("claimed %+v; want %s", claimed, id)
		}
		m := claimed[0]
		commit(t, s, store.Txn{Updates: []store.Update{{Target: m.Target, ID: id, Seq: m.Seq, From: store.Pending, To: store.Done}}})
	}
}

func (d deployment) testUpgradeFromFirstFormat(t *testing.T) {
	t.Run("SeveralNodesAtOnce", func(t *testing.T) {
		old := d.createFirstFormat(t)
		var wg sync.WaitGroup
		for _, url := range []string{d.url, d.otherURL, d.url, d.otherURL} {
			s := attach(t, newStore, url, old.db.Name())
			wg.Go(func() {
				if err := s.addKinds(t.Context()); err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		wantUpgraded(t, attach(t, newStore, d.url, old.db.Name()))
	})

	for name, crash := range map[string]func(*testing.T, *Store){
		"CrashAfterTheIndex":  setFirstFormat,
		"CrashAfterTheFormat": func(*testing.T, *Store) {},
	} {
		t.Run(name, func(t *testing.T) {
			crashed := attach(t, newStore, d.url, d.createFirstFormat(t).db.Name())
			wantError(t, crashed.Ping(t.Context()), nil)
			crash(t, crashed)
			s := attach(t, Open, d.url, crashed.db.Name())
			testkit.Eventually(t, testkit.Timeout, "the kinds of the messages", s.hasAllKinds.Load)
			wantUpgraded(t, s)
		})
	}
}

// A node that has missed a finalization must keep away from what the others have written since.
func (d deployment) testNewerDocument(t *testing.T) {
	s := d.create(t, newStore)
	version := commit(t, s, put("a", 0)).Version
	_, err := s.records.UpdateMany(t.Context(), bson.M{}, bson.M{"$set": bson.M{"z": int64(clusterversion.Newest + 1)}})
	wantError(t, err, nil)
	other := attach(t, newStore, d.url, s.db.Name())
	_, err = other.Load(t.Context(), []store.Read{{Entity: entity("a")}})
	wantError(t, err, clusterversion.ErrTooOld)
	if results, err := other.Commit(t.Context(), []store.Txn{put("a", version)}); err == nil && results[0].Err == nil {
		t.Error("it has overwritten the document")
	}
}

func (d deployment) testUnreadableEntry(t *testing.T) {
	for want, change := range map[string]bson.M{
		"damaged":                     {"$unset": bson.M{"d": 1}},
		store.ErrIncompatible.Error(): {"$set": bson.M{"z": int64(clusterversion.Newest + 1)}},
	} {
		s, txn := d.create(t, newStore), put("a", 0)
		txn.Changes[0].Indexes = []store.IndexEntry{{Index: "i", Value: "v"}}
		commit(t, s, txn)
		_, err := s.records.UpdateMany(t.Context(), bson.M{"t": typeEntry}, change)
		wantError(t, err, nil)
		found, err := s.Find(t.Context(), store.FindQuery{Kind: entity("a").Kind, Index: "i", To: "z", Limit: 1})
		if !strings.Contains(fmt.Sprint(err), want) || len(found.Page) > 0 {
			t.Errorf("%v, error %v; want %s", found, err, want)
		}
	}
}
