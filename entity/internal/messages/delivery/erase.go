package delivery

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/meshnode/meshnode/entity/internal/kernel/message"
	"github.com/meshnode/meshnode/entity/internal/storage/storeclient"
	"github.com/meshnode/meshnode/entity/store"
)

// placeholderDelay keeps the replacement of an erased message from being delivered, if Erase is interrupted.
const placeholderDelay = 100 * 365 * 24 * time.Hour

// IsErased reports whether m is what Erase leaves of a message.
func IsErased(m *store.Message) bool {
	return m.Status == store.Done && message.FailureOf(m.Progress).Action == message.Erased
}

// Erase removes all of a message except its id, target and method. Those remain for the retention, so that a retry of
// its sender is skipped. A sender that waits for the outcome gets Canceled.
func Erase(ctx context.Context, s *storeclient.Client, id store.MessageID, retention time.Duration) error {
	for {
		v, err := s.Load(ctx, store.Read{Type: store.ReadMessage, Entity: id.Target, ID: id.ID})
		if err != nil || v.Message == nil || IsErased(v.Message) {
			return err
		}
		outcome, err := s.Commit(ctx, nextErasure(v.Message, retention))
		if err = cmp.Or(err, outcome.Err); err != nil && !errors.Is(err, store.ErrConflict) {
			return err
		}
	}
}

// nextErasure returns the next step of Erase. No update removes a header, which has the sender's claims. So the first
// step replaces the message by an empty placeholder, and the second completes that.
func nextErasure(m *store.Message, retention time.Duration) store.Txn {
	if len(m.Header)+len(m.Body) == 0 {
		u := store.Update{Target: m.Target, ID: m.ID, Seq: m.Seq, From: m.Status, To: store.Done}
		u.Progress = message.Erased.Progress()
		u.Delay = retention
		return store.Txn{Updates: []store.Update{u}}
	}

	u, outcomes := Discard(m)
	send := []store.Message{{ID: m.ID, Target: m.Target, Method: m.Method, Delay: placeholderDelay}}
	for _, outcome := range outcomes {
		if outcome.Target != m.Target { // It would recreate the entity.
			send = append(send, outcome)
		}
	}
	return store.Txn{Updates: []store.Update{u}, Send: send}
}

// Discard returns the update that deletes m, and the outcome Canceled if its sender waits for one. Commit them together.
func Discard(m *store.Message) (u store.Update, outcomes []store.Message) {
	u = store.Update{Target: m.Target, ID: m.ID, Seq: m.Seq, From: m.Status, To: store.Done}
	u.Progress = message.Canceled.Progress()
	if m.Status == store.Pending {
		outcomes = replaceDeadLetter(m, &u)
	}
	return u, outcomes
}
