package storeclient

import (
	"fmt"
	"time"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/base/pause"
)

var errLocked = fmt.Errorf("%w: another session has locked a record for %v", store.ErrUnavailable, timeout)

// retryBusy queues a transaction again after half the time that it has waited so far, until the timeout. Meanwhile
// it occupies neither a batch nor a connection. After the timeout, it fails with cause.
func (c *Client) retryBusy(to batchQueue[Job], job Job, txn store.Txn, cause error) {
	busy := prepared(job, &txn)
	if busy.since.IsZero() {
		busy.since = time.Now()
	}
	waited := time.Since(busy.since)
	if waited >= timeout {
		c.stats.unknown.Add(1)
		job.Finish(store.Outcome{}, cause)
		return
	}
	c.workers.Go(func() {
		pause.Sleep(c.ctx, min(max(waited/2, time.Millisecond), timeout/10))
		to.add(busy)
	})
}
