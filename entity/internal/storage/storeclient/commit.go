package storeclient

import (
	"context"
	"errors"
	"time"

	"github.com/meshnode/meshnode/entity/store"
)

// Job is a transaction that waits for the next group commit. Its methods must not block.
type Job interface {
	// Prepare returns the transaction, just before it is sent. If ok is false, the job is dropped.
	Prepare() (txn store.Txn, ok bool)
	// Finish reports the outcome of a prepared job. If err is not nil, the outcome is unknown.
	Finish(outcome store.Outcome, err error)
}

// Submit queues a job for the next group commit. Jobs that are queued together may commit in any order.
func (c *Client) Submit(job Job) { c.commits.add(job) }

// prepare returns the next batch of from. It queues the other jobs again.
func (c *Client) prepare(from batchQueue[Job], queued []Job) ([]Job, []store.Txn, []grant) {
	jobs := make([]Job, 0, len(queued))
	txns := make([]store.Txn, 0, len(queued))
	grants := make([]grant, 0, len(queued))
	total := 0
	now := time.Now()
	for i, job := range queued {
		if total >= batchBytes {
			from.putBack(queued[i:])
			break
		}
		var g grant
		if p, ok := job.(*preparedJob); ok {
			g, p.grant = p.grant, grant{}
		}
		isGranted := g.ahead > 0
		txn, ok := job.Prepare()
		if !ok || c.holdUnavailable(from, job, &txn) {
			if isGranted {
				c.releaseShares(false, g)
			}
			continue
		}
		txn.NoWait = true
		size := txn.Size()
		if from == c.commits && isLarge(&txn, size) {
			c.stats.largeTxns.Add(1)
			c.largeCommits.add(prepared(job, &txn))
			continue
		}
		if !isGranted {
			g, isGranted = c.shares.acquire(job, &txn, size, from == c.largeCommits, now)
		}
		if isGranted {
			jobs = append(jobs, job)
			txns = append(txns, txn)
			grants = append(grants, g)
			total += size
		}
	}
	return jobs, txns, grants
}

func (c *Client) flushCommits(from batchQueue[Job], queued []Job) (sent bool) {
	jobs, txns, grants := c.prepare(from, queued)
	if len(jobs) == 0 {
		return false
	}
	began := time.Now()
	outcomes, err := doUnlessRestoring(c, opCommit, func(ctx context.Context) ([]store.Outcome, error) {
		outcomes, err := c.store.Commit(ctx, txns)
		return checkLength(outcomes, err, len(txns))
	})
	c.releaseShares(true, grants...)
	if err != nil {
		c.stats.unknown.Add(uint64(len(jobs)))
		for _, job := range jobs {
			job.Finish(store.Outcome{}, err)
		}
		return true
	}
	c.observeClock(outcomes[0].Now, began)
	for i, job := range jobs {
		switch outcome := &outcomes[i]; {
		case outcome.Err == nil:
			c.stats.committed.Add(1)
			c.noteMessages(&txns[i], outcome.Now)
		case errors.Is(outcome.Err, store.ErrBusy):
			c.retryBusy(from, job, txns[i], errLocked)
			continue
		case errors.Is(outcome.Err, store.ErrConflict):
			c.stats.conflicts.Add(1)
		default:
			c.stats.rejected.Add(1)
		}
		job.Finish(outcomes[i], nil)
	}
	return true
}

// commit is the Job of Client.Commit. outcome and err are set before done is closed.
type commit struct {
	ctx     context.Context
	txn     store.Txn
	outcome store.Outcome
	err     error
	done    chan struct{}
}

func (j *commit) Prepare() (store.Txn, bool) { return j.txn, j.ctx.Err() == nil }

func (j *commit) Finish(outcome store.Outcome, err error) {
	j.outcome = outcome
	j.err = err
	close(j.done)
}

// Commit applies one transaction in the next group commit. If the error is not nil, the outcome is
// unknown. The caller must not modify txn afterwards.
func (c *Client) Commit(ctx context.Context, txn store.Txn) (store.Outcome, error) {
	j := &commit{ctx: ctx, txn: txn, done: make(chan struct{})}
	c.Submit(j)
	select {
	case <-j.done:
		return j.outcome, j.err
	case <-ctx.Done():
		return store.Outcome{}, ctx.Err()
	}
}

// noteMessages records when the messages of a committed transaction become deliverable. now is the
// store's time of the commit.
func (c *Client) noteMessages(txn *store.Txn, now time.Time) {
	for i := range txn.Send {
		if m := &txn.Send[i]; m.Due.IsZero() {
			c.noteDue(m.Delay)
		} else {
			c.noteDue(m.Due.Sub(now))
		}
	}
	for i := range txn.Updates {
		if u := &txn.Updates[i]; u.To == store.Pending {
			c.noteDue(u.Delay)
		} else if u.To == store.Dead { // it may have blocked others
			c.noteDue(0)
		}
	}
}

func (c *Client) noteDue(after time.Duration) {
	due := time.Now().Add(after)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.earliest.IsZero() || due.Before(c.earliest) {
		c.earliest = due
		select {
		case c.sent <- struct{}{}:
		default:
		}
	}
}

// Sent returns a channel that receives a value when a commit makes TakeEarliest's time earlier.
func (c *Client) Sent() <-chan struct{} { return c.sent }

// TakeEarliest returns the earliest local time at which a message becomes deliverable, among those
// that this client has committed since the last call. It returns the zero time if there are none.
func (c *Client) TakeEarliest() (due time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	due = c.earliest
	c.earliest = time.Time{}
	return due
}
