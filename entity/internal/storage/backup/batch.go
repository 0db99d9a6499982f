package backup

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/meshnode/meshnode/entity/internal/storage/sysrecord"
	"github.com/meshnode/meshnode/entity/store"
)

const (
	batchItems = 1000
	batchBytes = 1 << 20
	// maxRounds limits the attempts to restore a batch. An entity takes up to five, and a late write adds a conflict.
	maxRounds = 10
	// expiryMargin is the minimum remaining lifetime of a result to be restored, because one that
	// expires before the commit makes it conflict. Restore waits for the skipped ones to expire.
	expiryMargin = 500 * time.Millisecond
)

// add appends item to the batch. It first flushes a batch that is full or of another type.
func (re *restorer) add(ctx context.Context, item store.Item) (err error) {
	re.encoded = appendItem(re.encoded[:0], &item)
	size := len(re.encoded)
	if n := len(re.batch); n == batchItems || re.size+size > batchBytes || n > 0 && tagOf(&re.batch[0]) != tagOf(&item) {
		err = re.flush(ctx)
	}
	re.batch = append(re.batch, item)
	re.size += size
	return err
}

func (re *restorer) flush(ctx context.Context) error {
	batch := re.batch
	re.batch, re.size = nil, 0
	if len(batch) == 0 {
		return nil
	}
	restore := re.restoreMessages
	switch tagOf(&batch[0]) {
	case tagEntity:
		restore = re.restoreEntities
	case tagRow:
		restore = re.restoreRows
	case tagResult:
		restore = re.restoreResults
	}
	for range maxRounds {
		if done, err := restore(ctx, batch); done || err != nil {
			return err
		}
	}
	return errors.New("the restore keeps conflicting with other writes")
}

func (re *restorer) restoreEntities(ctx context.Context, items []store.Item) (done bool, err error) {
	reads := make([]store.Read, len(items))
	for i, item := range items {
		reads[i].Entity = item.Entity
	}
	values, err := re.load(ctx, reads)
	if err != nil {
		return false, err
	}
	var txn store.Txn
	complete, deleted := true, 0
	for i, item := range items {
		change, last := nextChange(&values[i].Record, item.Record)
		txn.Changes = append(txn.Changes, change)
		complete = complete && last
		if change.Op == store.Delete {
			deleted++
		}
	}
	if done, err = re.apply(ctx, re.fenced(txn)); done {
		re.report.Overwritten += deleted
	}
	return done && complete, err
}

// nextChange returns the next step from a stored record to that of the backup, and whether it is the last one.
func nextChange(stored, want *store.Record) (c store.Change, last bool) {
	c = store.Change{Entity: want.Entity, Version: stored.Version}
	switch sameMeta := bytes.Equal(stored.Meta, want.Meta); {
	case stored.Version == 0:
		c.Op = store.Put
		c.Schema = want.Schema
		c.State = want.State
		c.Meta = want.Meta
		c.Indexes = want.Indexes
		// A Patch or a Reindex may have grown the record beyond what one transaction holds.
		if last = (&store.Txn{Changes: []store.Change{c}}).Size() <= store.MaxTxnSize; !last {
			c.Meta, c.Indexes = nil, nil
		}
	case stored.Schema != want.Schema || !bytes.Equal(stored.State, want.State) || !sameMeta && len(stored.Meta) > 0:
		c.Op = store.Delete // a call has written it, and a Put would keep that call's rows
	case !sameMeta:
		c.Op = store.Patch
		c.Meta = want.Meta
	case !slices.Equal(stored.Indexes, want.Indexes):
		c.Op = store.Reindex
		c.Indexes = want.Indexes
	default:
		last = true
	}
	return c, last
}

// checks returns a Check of the current version of each entity of items, and each entity's place among them.
func (re *restorer) checks(ctx context.Context, items []store.Item) ([]store.Change, map[store.EntityID]int, error) {
	var reads []store.Read
	place := make(map[store.EntityID]int)
	for _, item := range items {
		if _, ok := place[item.Entity]; !ok {
			place[item.Entity] = len(reads)
			reads = append(reads, store.Read{Type: store.ReadRows, Entity: item.Entity}) // without the state
		}
	}
	values, err := re.load(ctx, reads)
	if err != nil {
		return nil, nil, err
	}
	changes := make([]store.Change, len(reads))
	for i := range changes {
		changes[i] = store.Change{Entity: reads[i].Entity, Version: values[i].Record.Version}
	}
	return changes, place, nil
}

func (re *restorer) restoreRows(ctx context.Context, items []store.Item) (done bool, err error) {
	changes, place, err := re.checks(ctx, items)
	if err != nil {
		return false, err
	}
	slices.SortFunc(items, func(a, b store.Item) int { return strings.Compare(a.Row.Key, b.Row.Key) })
	for _, item := range items {
		c := &changes[place[item.Entity]]
		c.Op = store.Patch
		c.Rows = append(c.Rows, *item.Row)
	}
	return re.apply(ctx, re.fenced(store.Txn{Changes: changes}))
}

// restoreResults uses one transaction per entity, so that a result that expires meanwhile does not fail the whole batch.
func (re *restorer) restoreResults(ctx context.Context, items []store.Item) (done bool, err error) {
	changes, place, err := re.checks(ctx, items)
	if err != nil {
		return false, err
	}
	reads := make([]store.Read, len(items))
	for i, item := range items {
		reads[i] = store.Read{Type: store.ReadResult, Entity: item.Entity, ID: item.Result.Call}
	}
	values, err := re.load(ctx, reads)
	if err != nil {
		return false, err
	}
	for i, item := range items {
		if c := &changes[place[item.Entity]]; values[i].Result == nil && item.Result.Expires.Sub(values[i].Now) > expiryMargin {
			c.Results = append(c.Results, *item.Result)
		}
	}
	var txns []store.Txn
	for _, c := range changes {
		if len(c.Results) > 0 {
			txns = append(txns, store.Txn{Changes: []store.Change{c}})
		}
	}
	return re.apply(ctx, txns...)
}

// restoreMessages sends the missing messages, and then gives them their status and progress.
func (re *restorer) restoreMessages(ctx context.Context, items []store.Item) (done bool, err error) {
	reads := make([]store.Read, len(items))
	for i, item := range items {
		reads[i] = store.Read{Type: store.ReadMessage, Entity: item.Entity, ID: item.Message.ID}
	}
	values, err := re.load(ctx, reads)
	if err != nil {
		return false, err
	}
	var send store.Txn // only a shared transaction keeps the order of the messages
	for i, item := range items {
		if values[i].Message == nil && (item.Message.Status != store.Done || item.Expires.After(values[i].Now)) {
			send.Send = append(send.Send, *item.Message)
		}
	}
	if _, err := re.commit(ctx, []store.Txn{re.fenced(send)}); err != nil {
		return false, err
	}
	if values, err = re.load(ctx, reads); err != nil { // also detects a conflict of send
		return false, err
	}
	var txns []store.Txn
	for i, item := range items {
		stored := values[i].Message
		m := item.Message
		now := values[i].Now
		untried := m.Status == store.Pending && m.Code == 0 && m.Crashes == 0 && !m.Claimed
		if stored == nil || stored.Status != store.Pending || untried {
			continue
		}
		until := m.NextAttempt
		if m.Status == store.Done {
			until = item.Expires
		}
		u := store.Update{Target: m.Target, ID: m.ID, Seq: stored.Seq, From: store.Pending, To: m.Status, Delay: max(until.Sub(now), 0), Progress: m.Progress}
		txns = append(txns, re.fenced(store.Txn{Updates: []store.Update{u}}))
	}
	return re.apply(ctx, txns...)
}

// apply commits txns, and reports whether none has conflicted.
func (re *restorer) apply(ctx context.Context, txns ...store.Txn) (bool, error) {
	outcomes, err := re.commit(ctx, txns)
	return err == nil && !slices.ContainsFunc(outcomes, func(o store.Outcome) bool { return o.Err != nil }), err
}

// fenced adds a check of the marker to txn, so that a delayed commit changes nothing once the nodes
// use the store again.
func (re *restorer) fenced(txn store.Txn) store.Txn {
	checked := txn
	checked.Changes = append(slices.Clip(txn.Changes), store.Change{Entity: sysrecord.RestoreMarker.ID, Version: re.version})
	if checked.Size() > store.MaxTxnSize {
		return txn // a single record of the maximum size goes unfenced
	}
	return checked
}
