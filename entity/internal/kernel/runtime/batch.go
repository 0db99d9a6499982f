package runtime

import (
	"sync"
	"time"

	"github.com/meshnode/meshnode/entity/internal/kernel/backend"
	"github.com/meshnode/meshnode/entity/internal/kernel/message"
	"github.com/meshnode/meshnode/rpc"
)

// This file orders a call among the others that deliver a batch of messages (see message.Receipt). A message
// enters the mailbox once its predecessor has run. So they share commits, and yet a direct call waits for
// at most one of them.
//
// Invariant: a message runs only on a state that has consumed its predecessor. That state may be uncommitted;
// if it is rolled back, so is the message.

// batchLinks connects the calls of consecutive messages, which arrive in any order. The zero value is empty.
//
// Invariant: a link is in open from the arrival of one call to that of the other, for at most message.BatchWait.
type batchLinks struct {
	mu   sync.Mutex
	open map[linkID]batchLink
}

type linkID struct {
	key   string
	batch uint64
	index int // of the successor
}

type batchLink struct {
	commit chan *backend.Pending // receives that of the predecessor, or nil if it has failed
	expiry *time.Timer
}

// join returns the channel that both calls share.
func (b *batchLinks) join(id linkID) chan *backend.Pending {
	b.mu.Lock()
	defer b.mu.Unlock()
	if link, ok := b.open[id]; ok {
		link.expiry.Stop()
		delete(b.open, id)
		return link.commit
	}
	if b.open == nil {
		b.open = map[linkID]batchLink{}
	}
	b.open[id] = batchLink{make(chan *backend.Pending, 1), time.AfterFunc(message.BatchWait, func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		delete(b.open, id)
	})}
	return b.open[id].commit
}

// awaitPredecessor blocks until the call may enter the mailbox.
func (c *call) awaitPredecessor() error {
	if !c.machine.message || c.ForwardAttempted { // it has waited before
		return nil
	}
	// Uncommitted calls count against MaxQueued, so leave half of it to direct calls.
	window := max(c.kind.cfg.MaxQueued/2, 1)
	c.Followed = c.Receipt.More && (int(c.Receipt.Index)+1)%window != 0
	if c.Receipt.Index == 0 {
		return nil
	}
	c.reportOrdered()
	timeout := time.NewTimer(message.BatchWait)
	defer timeout.Stop()
	select {
	case c.predecessor = <-c.kind.batches.join(linkID{c.Key, c.Receipt.Batch, int(c.Receipt.Index)}):
	case <-timeout.C:
	case <-c.Done():
	}
	if c.predecessor == nil {
		return c.errPostponed()
	}
	if int(c.Receipt.Index)%window != 0 && !c.borrows() { // a transaction is in no pipeline, so it would miss a rollback
		return nil
	}
	select {
	case <-c.predecessor.Done:
		return nil
	case <-timeout.C:
	case <-c.Done():
	}
	return c.errPostponed()
}

// checkPredecessor fails if the predecessor was rolled back. Call it after Begin: a later rollback makes the
// run stale.
func (c *call) checkPredecessor() error {
	if commit := c.predecessor; commit != nil {
		select {
		case <-commit.Done:
			if commit.Err != nil {
				return c.errPostponed()
			}
		default:
		}
	}
	return nil
}

// notifySuccessor passes on the commit that consumes the call's message. Only the first one counts.
func (c *call) notifySuccessor(commit *backend.Pending) {
	if !c.machine.message || !c.Receipt.More || c.notifiedSuccessor {
		return
	}
	c.notifiedSuccessor = true
	select {
	case c.kind.batches.join(linkID{c.Key, c.Receipt.Batch, int(c.Receipt.Index) + 1}) <- commit:
	default: // a duplicate of this call has opened the link
	}
}

// notifyIfCommitted is notifySuccessor for a transaction, whose loan may end before its commit does.
func (c *call) notifyIfCommitted(commit *backend.Pending) {
	select {
	case <-commit.Done:
		if commit.Err == nil {
			c.notifySuccessor(commit)
		}
	default:
	}
}

func (c *call) leaveBatch() {
	c.notifySuccessor(nil)
	c.predecessor = nil // or the last call would retain the states of all
}

func (c *call) errPostponed() error {
	return rpc.Errorf(rpc.Aborted, "an earlier message to %s is not applied yet; this one is delivered again after it", c)
}
