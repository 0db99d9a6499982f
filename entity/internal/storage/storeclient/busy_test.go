package storeclient

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/store"
)

// lockedStore has a lock on the key "locked" until the given time.
type lockedStore struct {
	store.Store
	until time.Time
}

func (s lockedStore) Commit(ctx context.Context, txns []store.Txn) ([]store.Outcome, error) {
	outcomes, err := s.Store.Commit(ctx, txns)
	for i, txn := range txns {
		switch {
		case txn.Changes[0].Entity.Key != "locked" || time.Now().After(s.until):
		case txn.NoWait:
			outcomes[i].Err = store.ErrBusy
		default:
			time.Sleep(time.Until(s.until))
		}
	}
	return outcomes, err
}

func TestLockedRecordDelaysOnlyItsTransaction(t *testing.T) {
	for held, want := range map[time.Duration]error{time.Second: nil, time.Minute: store.ErrUnavailable} {
		withClient(t, held.String(), func(t *testing.T, c *Client, s *slowStore) {
			worstLatency(c)
			c.store = lockedStore{s, time.Now().Add(held)}
			worst := make(chan time.Duration)
			go func() { worst <- worstLatency(c) }()
			outcome, err := c.Commit(c.ctx, store.Txn{Changes: []store.Change{{Entity: store.EntityID{Key: "locked"}}}})
			if others := <-worst; outcome.Err != nil || !errors.Is(err, want) || others > 3*roundTrip {
				t.Errorf("got %v, %v; want %v; other calls took up to %v", outcome.Err, err, want, others)
			}
		})
	}
}
