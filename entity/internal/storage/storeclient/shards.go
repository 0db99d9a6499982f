package storeclient

import (
	"cmp"
	"errors"

	"github.com/meshnode/meshnode/entity/store"
)

// checkShard is store.Sharded's, for any store.
func (c *Client) checkShard(e store.EntityID) error {
	if c.sharded == nil {
		return nil
	}
	return c.sharded.CheckShard(e)
}

// failUnavailable fails a load that needs an unavailable shard, and reports whether it has.
func (c *Client) failUnavailable(l *load) bool {
	for i := range l.reads {
		if l.err = c.checkShard(l.reads[i].Entity); l.err != nil {
			c.stats.failures[opLoad][causeOf(l.err)].Add(1)
			c.lastError.Store(new(l.err))
			close(l.done)
			return true
		}
	}
	return false
}

// holdUnavailable keeps a transaction that needs an unavailable shard out of its batch, and reports whether it has.
// The transaction waits as for a lock. It fails at once only if the reload of its entities will too, because its call
// would otherwise run again without a pause.
func (c *Client) holdUnavailable(from batchQueue[Job], job Job, txn *store.Txn) bool {
	if c.checkShard(store.EntityID{}) == nil {
		return false
	}
	var err error
	for i := range txn.Changes {
		err = cmp.Or(err, c.checkShard(txn.Changes[i].Entity))
	}
	if errors.Is(err, store.ErrNoQuorum) {
		c.stats.unknown.Add(1)
		job.Finish(store.Outcome{}, err)
		return true
	}
	for i := range txn.Updates {
		err = cmp.Or(err, c.checkShard(txn.Updates[i].Target))
	}
	for i := range txn.Remove {
		err = cmp.Or(err, c.checkShard(txn.Remove[i].Target))
	}
	for i := range txn.Send {
		err = cmp.Or(err, c.checkShard(txn.Send[i].Target))
	}
	if err != nil {
		c.retryBusy(from, job, *txn, err)
	}
	return err != nil
}
