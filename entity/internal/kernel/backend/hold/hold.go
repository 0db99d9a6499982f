// Package hold lets a query finish on a busy entity. If a commit has overtaken a query, the query runs again in a hold:
// a short time in which the entity's next commit waits. Both backends share these rules and limits.
package hold

import (
	"errors"
	"time"

	"github.com/meshnode/meshnode/entity/internal/kernel/backend"
	"github.com/meshnode/meshnode/rpc"
)

const (
	// MaxDelay is the longest that a hold delays a commit.
	MaxDelay = 250 * time.Millisecond
	// maxWait limits a query's wait for its hold to begin. A loan lasts as long as its handler, which may be waiting for
	// this very query.
	maxWait = time.Second
	// maxReruns is how often a query runs again, each time in a hold.
	maxReruns = 3
)

// ErrOvertaken means that the version on which a query runs is no longer current, although the query depends on that.
var ErrOvertaken = errors.New("the entity has changed during the query; it runs again")

// Rerun calls runHeld until it returns another result than ErrOvertaken, or else fails with Aborted. Call it after the
// query's first run was overtaken.
func Rerun(c *backend.Call, cfg *backend.Config, runHeld func() error) error {
	cfg.Stats.Overtaken.Add(1)
	for range maxReruns {
		if err := runHeld(); err != ErrOvertaken {
			return err
		}
		cfg.Stats.Overtaken.Add(1)
	}
	return rpc.Errorf(rpc.Aborted, "%s %.128q keeps changing while %s or Authorize reads rows or other entities; "+
		"finish those reads within %v, or use a method", cfg.Kind, c.Key, c.Info.Method, MaxDelay)
}

// Await waits for a bounded time until begins is closed. A nil channel means that the hold has begun.
func Await(c *backend.Call, begins <-chan struct{}) {
	if begins == nil {
		return
	}
	select {
	case <-begins:
	case <-time.After(maxWait):
	case <-c.Done():
	}
}

// Hold counts the queries that run between two commits of an entity.
type Hold struct{ queries int }

// Leave removes a query that has joined h.
func (h *Hold) Leave() { h.queries-- }

// Queue has the holds of one entity. The zero value has none. The entity's lock guards a Queue and its holds.
//
// Invariant: a query that arrives while a commit waits joins the next hold, so neither queries nor commits starve.
type Queue struct{ current, next *Hold }

// Join adds a query to the current hold, or to the next one if a commit is pending.
func (q *Queue) Join(commitPending bool) *Hold {
	h := &q.current
	if commitPending {
		h = &q.next
	}
	if *h == nil {
		*h = new(Hold)
	}
	(*h).queries++
	return *h
}

// Active reports whether a commit must wait.
func (q *Queue) Active() bool { return q.current != nil && q.current.queries > 0 }

// Advance begins the next hold. Call it when the pending commits have ended.
func (q *Queue) Advance() {
	q.current = q.next
	q.next = nil
}
