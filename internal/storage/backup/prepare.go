package backup

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/storage/storeclient"
	"github.com/meshnode/meshnode/store"
)

// prepare empties the store if that was requested, and relates its time to that of the backup.
//
// Store time must reach that of the backup, so that new versions exceed the old ones. If it is further
// ahead, all times of the backup are shifted, so that each delay keeps the rest of its duration.
func (re *restorer) prepare(ctx context.Context) (err error) {
	var resultsExpire time.Time
	if re.replace {
		if resultsExpire, err = re.empty(ctx); err != nil {
			return err
		}
	}
	for range maxRounds {
		values, err := re.load(ctx, []store.Read{{Entity: storeclient.ClockID()}})
		if err != nil {
			return err
		}
		clock := storeclient.ParseClock(&values[0].Record)
		now := values[0].Now
		backupNow := latest(now.Add(clock.Offset-re.report.Offset), time.UnixMicro(int64(re.report.MaxVersion)))
		target := latest(now, backupNow, resultsExpire)
		if re.shift = target.Sub(backupNow); target.Equal(now) {
			return nil
		}
		// First the offset, because after a failure in between, timers are late instead of early.
		clock.Offset -= target.Sub(now)
		outcomes, err := re.commit(ctx, []store.Txn{clock.Txn()})
		if err != nil {
			return err
		}
		if outcomes[0].Err == nil {
			re.advanced = true
			return re.store.Advance(ctx, target)
		}
	}
	return errors.New("the restore keeps conflicting with changes of the clock")
}

// announceClock waits until the nodes have read the offset that prepare has changed, and makes them move
// the restored timers to it.
func (re *restorer) announceClock(ctx context.Context) error {
	pause.For(ctx, storeclient.RestoreGrace)
	values, err := re.load(ctx, []store.Read{{Entity: storeclient.ClockID()}})
	if err == nil {
		clock := storeclient.ParseClock(&values[0].Record)
		clock.Changed = values[0].Now
		_, err = re.commit(ctx, []store.Txn{clock.Txn()})
	}
	return err
}

func latest(times ...time.Time) time.Time { return slices.MaxFunc(times, time.Time.Compare) }

// shifted converts the times of an item to the store's.
func (re *restorer) shifted(item store.Item) store.Item {
	if r := item.Result; r != nil {
		r.Expires = r.Expires.Add(re.shift)
	} else if m := item.Message; m != nil {
		// Due must stay after an attempt, because the ids of the calls that it has made derive from it.
		neverAttempted := m.Attempts == 0 || !m.Claimed && m.Code == 0
		if due := m.Due.Add(re.shift); neverAttempted && due.Year() <= 9999 { // a store accepts no later year
			m.Due = due
		}
		m.NextAttempt = m.NextAttempt.Add(re.shift)
		item.Expires = item.Expires.Add(re.shift)
	}
	return item
}

// empty deletes all entities and messages. Results and the replies of messages cannot be deleted, so it
// returns the store time by which they have expired.
func (re *restorer) empty(ctx context.Context) (expired time.Time, err error) {
	errBatch := errors.New("the batch is full")
	for {
		var txns []store.Txn
		err := re.store.Export(ctx, func(item store.Item) error {
			switch m := item.Message; {
			case !isData(&item) && item.Entity.Kind != storeclient.JobKind:
			case item.Record != nil:
				txns = append(txns, store.Txn{Changes: []store.Change{{Entity: item.Entity, Version: item.Record.Version, Op: store.Delete}}})
			case item.Row != nil:
				return errBatch // its entity is in txns, and the next export has none of its rows
			case item.Result != nil:
				expired = latest(expired, item.Result.Expires)
			case m.Status == store.Done:
				expired = latest(expired, item.Expires)
			default:
				txns = append(txns, re.fenced(store.Txn{Updates: []store.Update{{Target: m.Target, ID: m.ID, Seq: m.Seq, From: m.Status, To: store.Done}}}))
			}
			if len(txns) == emptyBatch {
				return errBatch
			}
			return nil
		})
		if err != nil && !errors.Is(err, errBatch) || len(txns) == 0 {
			return expired, err
		}
		for batch := range slices.Chunk(txns, batchItems) {
			if _, err := re.load(ctx, nil); err != nil { // another restore has taken over
				return expired, err
			}
			if _, err := re.commit(ctx, batch); err != nil {
				return expired, err
			}
		}
	}
}

// emptyBatch is the number of deletions that empty collects from one export.
const emptyBatch = 50_000
