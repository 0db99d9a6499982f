package delivery

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/meshnode/meshnode/entity/internal/kernel/message"
	"github.com/meshnode/meshnode/entity/internal/kernel/schedule"
	"github.com/meshnode/meshnode/entity/internal/storage/storeclient"
	"github.com/meshnode/meshnode/entity/store"
)

const retimePage = 256

// Retime moves the timers that have a wall time to the current offset. It handles a page of those whose
// Seq exceeds cursor, and returns the next cursor, or 0 after the last page.
func Retime(ctx context.Context, c *storeclient.Client, cursor uint64) (next uint64, err error) {
	page, err := c.Messages(ctx, store.MessageQuery{Status: store.Pending, Timers: true, After: cursor, Limit: retimePage})
	if err != nil {
		return 0, err
	}
	errs := make([]error, len(page))
	var wg sync.WaitGroup // so that they share batches
	for i := range page {
		if _, moved := retimed(&page[i], c.Now(), c.Offset()); moved {
			wg.Go(func() { errs[i] = retime(ctx, c, page[i].Target, page[i].ID) })
		}
	}
	if wg.Wait(); len(page) >= retimePage {
		next = page[len(page)-1].Seq
	}
	return next, cmp.Or(errs...)
}

func retime(ctx context.Context, c *storeclient.Client, target store.EntityID, id string) error {
	v, err := c.Load(ctx, store.Read{Type: store.ReadMessage, Entity: target, ID: id}) // a page has no bodies
	if err != nil || v.Message == nil {
		return err
	}
	m, moved := retimed(v.Message, v.Now, c.Offset())
	if !moved {
		return nil
	}
	unchanged := store.Update{Target: m.Target, ID: id, Seq: m.Seq, From: store.Pending, To: store.Pending}
	outcome, err := c.Commit(ctx, store.Txn{Updates: []store.Update{unchanged}, Send: []store.Message{m}})
	if errors.Is(outcome.Err, store.ErrConflict) { // it has fired or was set anew
		return nil
	}
	return cmp.Or(err, outcome.Err)
}

// retimed returns the replacement for a timer, and whether it needs one. It is pure. A timer whose delivery
// has begun stays as it is.
func retimed(old *store.Message, now time.Time, offset time.Duration) (m store.Message, moved bool) {
	header, err := message.HeaderOf(old)
	if err != nil || old.Status != store.Pending || old.Claimed || old.Code != 0 {
		return m, false
	}
	at := header.WallTime(old)
	if at.IsZero() {
		return m, false
	}
	if header.Unconfirmed && !message.DueAt(at, offset).Before(old.Due) {
		return m, false
	}
	header.Unconfirmed = false // The confirmed clock has caught up.
	if header.Schedule != "" { // its tick may have been computed while wall time was far ahead
		soon := now.Add(offset + schedule.Slack)
		if next, err := schedule.Next(header.Schedule, soon, soon); err == nil && next.Before(at) {
			at = next
		}
	}
	m = *old
	header.At = at.UnixMicro()
	m.Due, m.Header = message.DueAt(at, offset), header.Encode()
	return m, !m.Due.Equal(old.NextAttempt)
}
