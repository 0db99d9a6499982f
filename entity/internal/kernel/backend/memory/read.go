package memory

import (
	"context"
	"time"

	"github.com/meshnode/meshnode/entity/internal/kernel/backend"
	"github.com/meshnode/meshnode/entity/internal/kernel/backend/hold"
)

func (b *Backend) Read(c *backend.Call, _ bool, use func(backend.Snapshot) bool) error {
	b.readers.Store(c, nil)
	defer b.readers.Delete(c)
	if err := b.readOnce(c, use); err != hold.ErrOvertaken {
		return err
	}
	return hold.Rerun(c, &b.cfg, func() error { return b.readHeld(c, use) })
}

// readOnce returns hold.ErrOvertaken if use returns true.
func (b *Backend) readOnce(c *backend.Call, use func(backend.Snapshot) bool) error {
	var s backend.Snapshot
	b.view(c, func(e *entity) {
		s.Version = e.version()
		if s.State, e.lastUsed = e.state, b.seconds(); s.Collections != nil {
			s.Rows = e.rows.Clone().Read
		}
	})
	if use(s) {
		return hold.ErrOvertaken
	}
	return nil
}

// catchUpFactor limits the time between two holds, as a multiple of the delay that the first has caused. Holds thus take
// at most a fifth of the time of an entity whose mailbox never empties.
const catchUpFactor = 4

// heldCommits alternates between an entity's holds and its commits. The shard's lock guards it.
//
// A durable entity commits all calls that a hold has delayed at once. Here each call commits by itself, so the next hold
// begins only when those calls have caught up. Otherwise the entity would serve one call per hold.
//
// Invariant: caughtUp is not nil from when a commit starts to wait until the next hold begins.
type heldCommits struct {
	holds    hold.Queue
	resume   context.CancelFunc // ends the wait of a commit; nil if none waits
	caughtUp chan struct{}
}

// readHeld is readOnce between two commits.
func (b *Backend) readHeld(c *backend.Call, use func(backend.Snapshot) bool) error {
	sh := b.shardOf(c)
	sh.mu.Lock()
	e := sh.entities[c.Key]
	if e == nil {
		sh.mu.Unlock()
		return b.readOnce(c, use)
	}
	if e.held == nil {
		e.held = new(heldCommits)
	}
	held := e.held
	begins := held.caughtUp
	joined := held.holds.Join(begins != nil)
	sh.mu.Unlock()

	defer func() {
		sh.mu.Lock()
		defer sh.mu.Unlock()
		joined.Leave()
		if held.resume != nil && !held.holds.Active() {
			held.resume()
		}
	}()
	hold.Await(c, begins)
	return b.readOnce(c, use)
}

// awaitHoldLocked precedes a commit, and releases the lock while a hold delays that commit.
func (e *entity) awaitHoldLocked(c *backend.Call) {
	held := e.held
	if held.caughtUp == nil && held.holds.Active() {
		caughtUp := make(chan struct{})
		held.caughtUp = caughtUp
		began := time.Now()
		delay, resume := context.WithTimeout(c, hold.MaxDelay)
		defer resume()
		held.resume = resume
		e.shard.mu.Unlock()
		<-delay.Done()
		e.shard.mu.Lock()
		held.resume = nil

		time.AfterFunc(catchUpFactor*time.Since(began), func() {
			e.shard.mu.Lock()
			defer e.shard.mu.Unlock()
			if held.caughtUp == caughtUp {
				held.beginNext()
			}
		})
	}
	if held.caughtUp != nil && e.mailbox.Waiting() == 0 {
		held.beginNext() // Its queries need the lock, so they read after this commit.
	}
}

func (held *heldCommits) beginNext() {
	held.holds.Advance()
	close(held.caughtUp)
	held.caughtUp = nil
}
