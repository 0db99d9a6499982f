package faultstore_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshnode/meshnode/entity/internal/checks/faultstore"
	"github.com/meshnode/meshnode/entity/store"
)

const batchSize = 40

func batch() (txns []store.Txn) {
	for i := range batchSize {
		id := store.EntityID{Kind: "kind", Key: fmt.Sprint(i)}
		txns = append(txns, store.Txn{Changes: []store.Change{{Entity: id, Op: store.Put, State: []byte("state")}}})
	}
	return txns
}

func keys(t *testing.T, s store.Store) (keys []string) {
	page, err := s.Scan(t.Context(), store.ScanQuery{Kind: "kind", Limit: batchSize})
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range page {
		keys = append(keys, r.Entity.Key)
	}
	return keys
}

func TestFaults(t *testing.T) {
	for name, c := range map[string]struct {
		faults      faultstore.Faults
		write, read error
		applied     int
	}{
		"Healthy":   {applied: batchSize},
		"Slow":      {faults: faultstore.Faults{Latency: 100 * time.Millisecond, Jitter: 100 * time.Millisecond}, applied: batchSize},
		"SlowReply": {faultstore.Faults{Latency: 600 * time.Millisecond}, context.DeadlineExceeded, store.ErrUnavailable, batchSize},
		"Stalled":   {faultstore.Faults{Stalled: true}, store.ErrUnavailable, context.DeadlineExceeded, 0},
		"Down":      {faultstore.Faults{Down: true}, store.ErrUnavailable, store.ErrUnavailable, 0},
		"ReadOnly":  {faultstore.Faults{ReadOnly: true}, store.ErrReadOnly, nil, 0},
		"Full":      {faultstore.Faults{Full: true}, store.ErrFull, nil, 0},
		"LostReply": {faultstore.Faults{LostReply: 1}, store.ErrUnavailable, store.ErrUnavailable, batchSize},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				inner := store.NewMemory()
				s := faultstore.New(inner, 1)
				s.Set(c.faults)
				check := func(method string, want error, call func(context.Context) (any, error)) {
					ctx, cancel := context.WithTimeout(t.Context(), time.Second)
					defer cancel()
					if _, err := call(ctx); !errors.Is(err, want) {
						t.Errorf("%s: got error %v; want %v", method, err, want)
					}
				}
				check("Commit", c.write, func(ctx context.Context) (any, error) { return s.Commit(ctx, batch()) })
				check("Claim", c.write, func(ctx context.Context) (any, error) {
					return s.Claim(ctx, store.ClaimRequest{Limit: 1, DefaultKindLimit: 1, Lease: time.Second})
				})
				check("Load", c.read, func(ctx context.Context) (any, error) { return s.Load(ctx, nil) })
				check("Scan", c.read, func(ctx context.Context) (any, error) { return s.Scan(ctx, store.ScanQuery{Limit: 1}) })
				check("Messages", c.read, func(ctx context.Context) (any, error) { return s.Messages(ctx, store.MessageQuery{Limit: 1}) })
				check("Backlog", c.read, func(ctx context.Context) (any, error) { return s.Backlog(ctx) })
				check("Export", c.read, func(ctx context.Context) (any, error) {
					return nil, s.Export(ctx, store.ExportQuery{}, func(store.Item) error { return nil })
				})
				if got := len(keys(t, inner)); got != c.applied {
					t.Errorf("%d transactions were applied; want %d", got, c.applied)
				}
			})
		})
	}
}

func TestStallEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := faultstore.New(store.NewMemory(), 1)
		s.Set(faultstore.Faults{Stalled: true})
		time.AfterFunc(time.Minute, func() { s.Set(faultstore.Faults{}) })
		start := time.Now()
		if _, err := s.Commit(t.Context(), batch()); err != nil || time.Since(start) != time.Minute {
			t.Errorf("Commit returned %v after %v", err, time.Since(start))
		}
	})
}

func TestPartialCommitFollowsSeed(t *testing.T) {
	run := func(seed uint64) string {
		s := faultstore.New(store.NewMemory(), seed)
		s.Set(faultstore.Faults{PartialCommit: 1})
		_, err := s.Commit(t.Context(), batch())
		applied := keys(t, s)
		if !errors.Is(err, store.ErrUnavailable) || len(applied) == 0 || len(applied) == batchSize {
			t.Errorf("Commit applied %d transactions and returned %v", len(applied), err)
		}
		return fmt.Sprint(applied)
	}
	if first, again, other := run(1), run(1), run(2); first != again || first == other {
		t.Errorf("seed 1 applied %s and %s, and seed 2 applied %s", first, again, other)
	}
}

func TestLateCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := faultstore.New(store.NewMemory(), 1)
		s.Set(faultstore.Faults{LateCommit: 1, LateBy: time.Minute})
		ctx, cancel := context.WithCancel(t.Context())
		txns := batch()
		if _, err := s.Commit(ctx, txns); !errors.Is(err, store.ErrUnavailable) || len(keys(t, s)) != 0 {
			t.Fatalf("Commit applied %q and returned %v", keys(t, s), err)
		}
		cancel()
		clear(txns[0].Changes[0].State)
		s.Wait()
		values, err := s.Load(t.Context(), []store.Read{{Entity: txns[0].Changes[0].Entity}})
		if err != nil || string(values[0].Record.State) != "state" {
			t.Errorf("Load returned %+v, %v", values, err)
		}
	})
}

func TestSkew(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, s := t.Context(), faultstore.Skew(store.NewMemory(), -time.Hour)
		id, start := store.EntityID{Kind: "kind"}, time.Now().Add(-time.Hour)
		due := start.Add(time.Second)
		outcomes, _ := s.Commit(ctx, []store.Txn{{
			Changes: []store.Change{{Entity: id, Results: []store.Result{{Call: "call", Expires: due}}}},
			Send:    []store.Message{{ID: "message", Target: id, Method: "Method", Due: due}},
		}})
		values, _ := s.Load(ctx, []store.Read{{Type: store.ReadResult, Entity: id, ID: "call"}, {Type: store.ReadMessage, ID: "message"}})
		page, _ := s.Messages(ctx, store.MessageQuery{Limit: 1})
		early, _ := s.Claim(ctx, store.ClaimRequest{Limit: 1, DefaultKindLimit: 1, Lease: time.Second})
		time.Sleep(time.Second)
		backlog, _ := s.Backlog(ctx)
		claims, _ := s.Claim(ctx, store.ClaimRequest{Limit: 1, DefaultKindLimit: 1, Lease: time.Second})
		for want, times := range map[time.Time][]time.Time{
			start: {outcomes[0].Now, values[0].Now, page[0].Created, early.Now},
			due:   {values[0].Result.Expires, values[1].Message.Due, early.Next, backlog.Oldest, backlog.Now, claims.Messages[0].NextAttempt},
		} {
			for i, got := range times {
				if !got.Equal(want) {
					t.Errorf("time %d is %v; want %v", i, got, want)
				}
			}
		}
	})
}
