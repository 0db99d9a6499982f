// Package pace sets the speed of long jobs, such as migrations, exports and scrubs.
package pace

import (
	"context"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
)

const (
	// Beside calls, a job sleeps for cooldownFactor times as long as it has worked, but at most for maxCooldown.
	cooldownFactor = 2
	maxCooldown    = 250 * time.Millisecond
	idleBatch      = 128
	busyBatch      = 32
	// entityBytes is the size that counts as one more entity, so a batch beside calls has about 1 MiB.
	entityBytes = 32 << 10
	// intervalFactor gives periodic work at most a hundredth of the time.
	intervalFactor = 100
)

// Pacer paces one job, which calls Cooldown after each batch. It is not safe for concurrent use.
//
// Invariant: with a rate, the job is never more than one batch ahead of it. Without one, it sleeps only after a batch that
// has run beside calls.
type Pacer struct {
	rate  int       // items per second, or 0
	busy  bool      // as of the latest batch
	began time.Time // the current batch
}

// New returns the pacer of a job that begins now. rate is in items per second. With 0, the job yields to calls instead.
func New(rate int) *Pacer { return &Pacer{rate: rate, busy: true, began: time.Now()} }

// Batch returns how many entities the job should work on at once.
func (p *Pacer) Batch() int {
	switch {
	case p.rate > 0:
		return min(p.rate/10+1, idleBatch)
	case p.busy:
		return busyBatch
	}
	return idleBatch
}

// Weight returns how much an entity of this size counts toward Batch. A small entity counts as 1.
func Weight(bytes int) int { return 1 + bytes/entityBytes }

// Cooldown sleeps after a batch of items. busy says whether calls have arrived since the previous one. It returns false once ctx is done.
func (p *Pacer) Cooldown(ctx context.Context, items int, busy bool) bool {
	var cooldown time.Duration
	if worked := time.Since(p.began); p.rate > 0 {
		cooldown = time.Duration(items)*time.Second/time.Duration(p.rate) - worked
	} else if busy {
		cooldown = min(cooldownFactor*worked, maxCooldown)
	}
	p.busy = busy
	p.began = time.Now().Add(max(cooldown, 0)) // A timer's delay does not lower the rate.
	return pause.Sleep(ctx, cooldown)
}

// Interval returns the time until periodic work is due again, given when it has begun.
func Interval(shortest time.Duration, began time.Time) time.Duration {
	return max(shortest, intervalFactor*time.Since(began))
}

// Remaining estimates in whole seconds how long the left items take, at the speed of those done since began. It is 0 if that is unknown.
func Remaining(left, done int64, began time.Time) time.Duration {
	if left <= 0 || done <= 0 {
		return 0
	}
	return max((time.Since(began) / time.Duration(done) * time.Duration(left)).Round(time.Second), time.Second)
}
