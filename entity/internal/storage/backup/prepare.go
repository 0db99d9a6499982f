package backup

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/meshnode/meshnode/entity/internal/storage/storeclient"
	"github.com/meshnode/meshnode/entity/internal/storage/sysrecord"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/base/pause"
)

var errClockConflict = errors.New("the restore keeps conflicting with changes of the clock")

// prepare empties the store if that was requested, and relates its time to that of the backup.
//
// Store time must reach that of the backup, so that new versions exceed the old ones. If it is further
// ahead, all times of the backup are shifted, so that each delay keeps the rest of its duration. Those
// inside opaque bytes are in data time, so the Clock shifts them all at once.
func (re *restorer) prepare(ctx context.Context) (err error) {
	var resultsExpire time.Time
	if re.Replace {
		if resultsExpire, err = re.empty(ctx); err != nil {
			return err
		}
	}
	for range maxRounds {
		values, err := re.load(ctx, []store.Read{sysrecord.Clock.Read()})
		if err != nil {
			return err
		}
		clock := storeclient.ParseClock(&values[0].Record)
		now := values[0].Now
		next, target := re.planClock(clock, now, resultsExpire)
		re.shift = next.Shift - re.report.Shift
		movesTimesOfDay := next.Offset+re.shift != re.report.Offset
		re.announces = next != clock || movesTimesOfDay || target.After(now)
		if !re.announces {
			return nil
		}
		// First the clock, because after a failure in between, timers are late instead of early.
		outcomes, err := re.commit(ctx, []store.Txn{re.fenced(next.Txn())})
		if err != nil {
			return err
		}
		if outcomes[0].Err == nil {
			return re.store.Advance(ctx, target)
		}
	}
	return errClockConflict
}

// currentTimes returns the store's time, and the backup's store time plus the wall time since then.
func (re *restorer) currentTimes(clock storeclient.Clock, loaded time.Time) (now, backupNow time.Time) {
	now = latest(loaded, clock.Restored) // An interrupted restore may have saved the Clock without advancing.
	return now, latest(now.Add(clock.Offset-re.report.Offset), time.UnixMicro(re.report.Taken))
}

// planClock returns the Clock for the restored data, and the store time from which it holds. It sets Report.Late.
func (re *restorer) planClock(clock storeclient.Clock, now, resultsExpire time.Time) (next storeclient.Clock, target time.Time) {
	now, backupNow := re.currentTimes(clock, now)
	taken := time.UnixMicro(re.report.Taken)
	// Only wall clocks tell the backup's age, so it counts like downtime.
	re.report.Late = 0
	if age := backupNow.Sub(taken); re.report.Taken != 0 && age > re.maxDowntime {
		re.report.Late = age - re.maxDowntime
		backupNow = taken.Add(re.maxDowntime)
	}
	target = latest(now, backupNow, resultsExpire, re.afterBackups)

	next = clock
	next.Offset -= target.Sub(now)
	next.Shift = re.report.Shift + target.Sub(backupNow)
	next.Late = re.report.Late
	if next != clock || re.Replace { // Viewers and subscribers must learn that the data has gone back.
		next.Restored = target
		next.LateBefore = target
	}
	return next, target
}

// announceClock waits until the nodes have read the Clock that prepare has changed, and makes them move
// the restored timers to it.
func (re *restorer) announceClock(ctx context.Context) error {
	pause.Sleep(ctx, storeclient.RestoreGrace)
	for range maxRounds {
		values, err := re.load(ctx, []store.Read{sysrecord.Clock.Read()})
		if err != nil {
			return err
		}
		clock := storeclient.ParseClock(&values[0].Record)
		clock.Changed = values[0].Now
		if done, err := re.apply(ctx, clock.Txn()); done || err != nil {
			return err
		}
	}
	return errClockConflict
}

func latest(times ...time.Time) time.Time { return slices.MaxFunc(times, time.Time.Compare) }

// shifted converts the times of an item to the store's.
func (re *restorer) shifted(item store.Item) store.Item {
	if r := item.Result; r != nil {
		r.Expires = r.Expires.Add(re.shift)
	} else if m := item.Message; m != nil {
		if due := m.Due.Add(re.shift); due.Year() <= 9999 { // a store accepts no later year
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
		err := re.store.Export(ctx, store.ExportQuery{}, func(item store.Item) error {
			record, _ := sysrecord.Of(item.Entity)
			switch m := item.Message; {
			case record.Restore == sysrecord.Keep:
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
