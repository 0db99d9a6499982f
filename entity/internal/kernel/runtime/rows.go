package runtime

import (
	"fmt"
	"maps"

	"github.com/meshnode/meshnode/entity/internal/kernel/backend"
	"github.com/meshnode/meshnode/entity/internal/kernel/rows"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/rpc"
)

// collections is a run's access to the rows of its entity.
//
// Invariant: once the backend has failed a read, the run fails, even if its handler ignores the error.
type collections struct {
	lock    chan struct{} // guards the other fields; not a mutex, because a read waits for the store
	txn     *rows.Txn     // nil before its first use
	failure error
}

// ReadRows calls read with the entity's collections, and returns its error. Such calls run one at a time.
func (r *Run) ReadRows(read func(*rows.Txn) error) error {
	r.BeginOperation()
	defer r.EndOperation()
	cs := r.lockCollections()
	if cs == nil {
		return r.errReturned()
	}
	defer func() { <-cs.lock }()
	if cs.txn == nil {
		cs.txn = rows.Begin(r.input.Collections, func(q store.RowQuery) (page rows.Page, _ error) {
			if cs.failure == nil {
				page, cs.failure = r.input.Rows(q)
			}
			return page, cs.failure
		})
	}
	err := read(cs.txn)
	if cs.failure != nil {
		return r.errRead(cs.failure)
	} else if err != nil {
		r.call.kind.stats.rowErrors.Add(1)
	}
	return err
}

// WriteRows is ReadRows for a function that writes, and does not block.
func (r *Run) WriteRows(write func(*rows.Txn) error) error {
	return r.ReadRows(func(t *rows.Txn) error {
		return r.update(func(e *backend.Effects) error {
			if e.Op == store.Delete {
				return rpc.Errorf(rpc.FailedPrecondition, "%s deletes its entity, so it can write no more rows", r.Info().Method)
			}
			err := write(t)
			r.wroteRows = r.wroteRows || t.Changed()
			return err
		})
	})
}

// RememberRow keeps the stored bytes of a row with unknown fields, so that a write in this run can preserve those fields.
func (r *Run) RememberRow(collection string, row rows.Row) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.remembered == nil {
		r.remembered = map[rowID][]byte{}
	}
	r.remembered[rowID{collection, row.Key}] = row.Value
}

// RememberedRow returns the value of a row that RememberRow has kept, or nil.
func (r *Run) RememberedRow(collection, key string) []byte {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.remembered[rowID{collection, key}]
}

// ForgetRow undoes RememberRow.
func (r *Run) ForgetRow(collection, key string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.remembered, rowID{collection, key})
}

// ForgetRows undoes RememberRow for a whole map.
func (r *Run) ForgetRows(collection string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.remembered, func(id rowID, _ []byte) bool { return id.collection == collection })
}

type rowID struct{ collection, key string }

// WroteRows reports whether the run has changed a collection.
func (r *Run) WroteRows() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.wroteRows
}

// DiscardStaged discards the run's writes of rows and its calls to participants, before its handler starts over. Nothing
// may use them meanwhile.
func (r *Run) DiscardStaged() {
	if r.txn != nil && !r.IsParticipant() {
		r.txn.Discard()
		clear(r.txn.calls)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.collections = nil
	r.wroteRows = false
}

// lockCollections returns nil if the handler has returned.
func (r *Run) lockCollections() *collections {
	r.mu.Lock()
	if r.collections == nil && !r.returned {
		r.collections = &collections{lock: make(chan struct{}, 1)}
	}
	cs := r.collections
	r.mu.Unlock()
	if cs == nil {
		return nil
	}
	cs.lock <- struct{}{}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.returned {
		<-cs.lock
		return nil
	}
	return cs
}

// awaitReads waits for a read that outlasts the handler, and returns the error of any read that the backend has failed.
func (r *Run) awaitReads() error {
	cs := r.collections
	if cs == nil {
		return nil
	}
	cs.lock <- struct{}{}
	defer func() { <-cs.lock }()
	if cs.failure != nil {
		return r.errRead(cs.failure)
	}
	return nil
}

func (r *Run) errRead(cause error) error {
	return rpc.Errorf(rpc.Unavailable, "cannot read the rows of %s: %s", r.call, rpc.AsError(cause).Message)
}

// RowError counts and logs a row that this node cannot decode or encode. It returns err with the row's name before
// its message. key may be nil.
func (r *Run) RowError(collection string, key any, err *rpc.Error) error {
	k := r.call.kind
	row := "a new row"
	if key != nil {
		row = fmt.Sprintf("the row %.128q", fmt.Sprint(key))
	}
	err = rpc.Errorf(err.Code, "%s of %q in %s %s", row, collection, r.call, err.Message).After(err.RetryAfter)
	k.stats.rowErrors.Add(1)
	k.log.Error().Str("kind", k.cfg.Name).Str("error", err.Message).Msg("row cannot be read or written")
	return err
}
