// Package turns decides which messages a claim takes, as store.ClaimRequest describes it.
//
// The built-in store replays claims from its log, so a change to these decisions needs a new state.Format.
package turns

import (
	"iter"
	"slices"
	"time"
)

// Queue is the pending messages of one kind that are not blocked, in the order of their next attempts.
type Queue interface {
	Kind() string
	// Head returns the next attempt of the first message that is not taken. ok is false if there is none.
	Head() (at time.Time, ok bool)
	// Take adds that message to the claim, and returns its size in bytes.
	Take() (size int)
}

// Claim holds the limits of one claim.
type Claim struct {
	Limit     int
	MaxBytes  int // 0 for no limit
	MaxKinds  int
	KindLimit func(kind string) int
	Cursor    string
	Now       time.Time
}

// Cycle returns the queues of all kinds in the order of their names, beginning at cursor and wrapping around.
// seek returns the queue of the first kind whose name is at least from, or nil.
func Cycle(cursor string, seek func(from string) Queue) iter.Seq[Queue] {
	return func(yield func(Queue) bool) {
		for q := seek(cursor); q != nil; q = seek(After(q.Kind())) {
			if !yield(q) {
				return
			}
		}
		if cursor == "" {
			return
		}
		for q := seek(""); q != nil && q.Kind() < cursor; q = seek(After(q.Kind())) {
			if !yield(q) {
				return
			}
		}
	}
}

// After returns the lowest name that is greater than kind.
func After(kind string) string { return kind + "\x00" }

// Run takes messages from the queues, which are in the order of Cycle. It returns Next and Cursor of store.Claims.
//
// Invariant: the cursor passes only kinds that have had their turn, so every kind eventually gets one.
func (c Claim) Run(queues iter.Seq[Queue]) (next time.Time, cursor string) {
	var selected []Queue
	var unexamined Queue // the first one beyond MaxKinds
	examined := 0
	for q := range queues {
		if examined == c.MaxKinds {
			unexamined = q
			break
		}
		examined++
		if c.KindLimit(q.Kind()) > 0 {
			selected = append(selected, q)
		}
	}

	cursor, allHadTurn := c.take(slices.Clone(selected))
	if unexamined != nil {
		next = c.Now
		if allHadTurn {
			cursor = unexamined.Kind()
		}
	}
	for _, q := range selected {
		if at, ok := q.Head(); ok && (next.IsZero() || at.Before(next)) {
			next = at
		}
	}
	return next, cursor
}

// take takes one message of each kind per round. It overwrites active.
func (c Claim) take(active []Queue) (cursor string, allHadTurn bool) {
	cursor = c.Cursor
	var count, bytes int
	for round := 1; len(active) > 0; round++ {
		remaining := active[:0]
		for _, q := range active {
			if at, ok := q.Head(); !ok || at.After(c.Now) {
				continue
			}
			full := count >= c.Limit || c.MaxBytes > 0 && bytes >= c.MaxBytes
			if full {
				return cursor, round > 1
			}
			count++
			bytes += q.Take()
			cursor = After(q.Kind())
			if round < c.KindLimit(q.Kind()) {
				remaining = append(remaining, q)
			}
		}
		active = remaining
	}
	return cursor, true
}
