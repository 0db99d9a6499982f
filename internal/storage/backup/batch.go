package backup

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/meshnode/meshnode/store"
)

const (
	batchItems, batchBytes = 1000, 1 << 20
	largeState             = 16 << 10 // bytes; see restorer.large
	// maxRounds limits the attempts to restore a batch, which only a late write can make conflict.
	maxRounds = 5
	// expiryMargin is the minimum remaining lifetime of a result to be restored, because one that
	// expires before the commit makes it conflict. Restore waits for the skipped ones to expire.
	expiryMargin = 500 * time.Millisecond
)

// add appends item to the batch. It first flushes a batch that is full or of another type.
func (re *restorer) add(ctx context.Context, item store.Item) (err error) {
	size := len(item.Entity.Key)
	switch m := item.Message; {
	case item.Record != nil:
		size += len(item.Record.State)
	case item.Result != nil:
		size += len(item.Result.Value)
	default:
		size += len(m.Body) + len(m.Header) + len(m.Reply) + len(m.Error)
	}
	if n := len(re.batch); n == batchItems || re.size+size > batchBytes || n > 0 && tagOf(&re.batch[0]) != tagOf(&item) {
		err = re.flush(ctx)
	}
	re.batch, re.size = append(re.batch, item), re.size+size
	return err
}

func (re *restorer) flush(ctx context.Context) error {
	batch := re.batch
	re.batch, re.size = nil, 0
	if len(batch) == 0 {
		return nil
	}
	restore := re.restoreMessages
	if batch[0].Record != nil {
		restore = re.restoreEntities
	} else if batch[0].Result != nil {
		restore = re.restoreResults
	}
	for range maxRounds {
		outcomes, err := restore(ctx, batch)
		if err != nil {
			return err
		}
		if !slices.ContainsFunc(outcomes, func(o store.Outcome) bool { return o.Err != nil }) {
			return nil
		}
	}
	return errors.New("the restore keeps conflicting with other writes")
}

func (re *restorer) restoreEntities(ctx context.Context, items []store.Item) ([]store.Outcome, error) {
	reads := make([]store.Read, len(items))
	for i, item := range items {
		reads[i].Entity = item.Entity
	}
	values, err := re.load(ctx, reads)
	if err != nil {
		return nil, err
	}
	txns := make([]store.Txn, len(items))
	for i, item := range items {
		old, r := values[i].Record, item.Record
		change := store.Change{Entity: r.Entity, Version: old.Version}
		if old.Version == 0 || old.Schema != r.Schema || !bytes.Equal(old.State, r.State) {
			change.Op, change.Schema, change.State = store.Put, r.Schema, r.State
		}
		txns[i].Changes = []store.Change{change}
	}
	outcomes, err := re.commit(ctx, txns)
	for i, o := range outcomes {
		change := txns[i].Changes[0]
		if o.Err == nil && change.Op == store.Put && change.Version != 0 {
			re.report.Overwritten++
		}
		if len(items[i].Record.State) > largeState {
			re.large[change.Entity] = o.Version
		}
	}
	return outcomes, err
}

// restoreResults uses one transaction per entity, because PostgreSQL needs a round trip for each
// additional transaction on the same entity.
func (re *restorer) restoreResults(ctx context.Context, items []store.Item) ([]store.Outcome, error) {
	reads := make([]store.Read, len(items))
	changes := make(map[store.EntityID]*store.Change)
	for i, item := range items {
		reads[i] = store.Read{Type: store.ReadResult, Entity: item.Entity, ID: item.Result.Call}
		if changes[item.Entity] == nil {
			changes[item.Entity] = &store.Change{Entity: item.Entity, Version: re.large[item.Entity]}
			if re.large[item.Entity] == 0 {
				reads = append(reads, store.Read{Entity: item.Entity})
			}
		}
	}
	values, err := re.load(ctx, reads)
	if err != nil {
		return nil, err
	}
	for i := len(items); i < len(reads); i++ {
		changes[reads[i].Entity].Version = values[i].Record.Version
	}
	for i, item := range items {
		if c := changes[item.Entity]; values[i].Result == nil && item.Result.Expires.Sub(values[i].Now) > expiryMargin {
			c.Results = append(c.Results, *item.Result)
		}
	}
	var txns []store.Txn
	for _, item := range items {
		if c := changes[item.Entity]; c != nil && len(c.Results) > 0 {
			txns = append(txns, store.Txn{Changes: []store.Change{*c}})
			delete(changes, item.Entity)
		}
	}
	outcomes, err := re.commit(ctx, txns)
	for i, o := range outcomes {
		if o.Err != nil {
			delete(re.large, txns[i].Changes[0].Entity)
		}
	}
	return outcomes, err
}

// restoreMessages sends the missing messages, and then gives them their status and progress.
func (re *restorer) restoreMessages(ctx context.Context, items []store.Item) ([]store.Outcome, error) {
	reads := make([]store.Read, len(items))
	for i, item := range items {
		reads[i] = store.Read{Type: store.ReadMessage, Entity: item.Entity, ID: item.Message.ID}
	}
	values, err := re.load(ctx, reads)
	if err != nil {
		return nil, err
	}
	var send store.Txn // only a shared transaction keeps the order of the messages
	for i, item := range items {
		if values[i].Message == nil && (item.Message.Status != store.Done || item.Expires.After(values[i].Now)) {
			send.Send = append(send.Send, *item.Message)
		}
	}
	if _, err := re.commit(ctx, []store.Txn{re.fenced(send)}); err != nil {
		return nil, err
	}
	if values, err = re.load(ctx, reads); err != nil { // also detects a conflict of send
		return nil, err
	}
	var txns []store.Txn
	for i, item := range items {
		stored, m, now := values[i].Message, item.Message, values[i].Now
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
	return re.commit(ctx, txns)
}

// fenced adds a check of the marker to txn, so that a delayed commit cannot change or send a
// message after its delivery has begun.
func (re *restorer) fenced(txn store.Txn) store.Txn {
	txn.Changes = []store.Change{{Entity: marker(), Version: re.version}}
	if txn.Size() > store.MaxTxnSize {
		txn.Changes = nil // a single message of the maximum size goes unfenced
	}
	return txn
}
