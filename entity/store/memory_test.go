package store_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/store/storetest"
)

func TestMemory(t *testing.T) {
	storetest.Run(t, func(*testing.T) store.Store { return store.NewMemory() })
}

func TestMemoryRejectsQueriesWithoutLimit(t *testing.T) {
	s := store.NewMemory()
	if _, err := s.Scan(t.Context(), store.ScanQuery{Kind: "kind"}); err == nil {
		t.Error("Scan succeeded")
	}
	if _, err := s.Find(t.Context(), store.FindQuery{Kind: "kind", Index: "index"}); err == nil {
		t.Error("Find succeeded")
	}
	if _, err := s.Messages(t.Context(), store.MessageQuery{}); err == nil {
		t.Error("Messages succeeded")
	}
}

// BenchmarkMemoryClaim claims one message among many that are Blocked or not due.
func BenchmarkMemoryClaim(b *testing.B) {
	for _, waiting := range []int{1000, 1_000_000} {
		b.Run(fmt.Sprint(waiting), func(b *testing.B) {
			s := store.NewMemory()
			for i := range waiting {
				m := store.Message{ID: fmt.Sprint(i), Target: store.EntityID{Kind: "kind"}, Method: "Method", Ordered: i%2 == 0}
				m.Delay = time.Duration(i%2) * time.Hour
				if o, err := s.Commit(b.Context(), []store.Txn{{Send: []store.Message{m}}}); err != nil || o[0].Err != nil {
					b.Fatal(o, err)
				}
			}
			for b.Loop() {
				if c, err := s.Claim(b.Context(), store.ClaimRequest{Limit: 10, DefaultKindLimit: 10, Lease: 0}); err != nil || len(c.Messages) != 1 {
					b.Fatal(len(c.Messages), err)
				}
			}
		})
	}
}
