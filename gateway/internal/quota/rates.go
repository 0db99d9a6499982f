package quota

import (
	"sync"
	"time"

	"golang.org/x/time/rate"
)

// burstSeconds is the time in which an empty token bucket fills.
const burstSeconds = 2

// rates holds the token buckets of the recently active users.
//
// Invariant: a bucket is dropped only after burstSeconds without use, when it equals a new one.
type rates struct {
	mu       sync.Mutex
	current  map[string]*rate.Limiter // used since rotated
	previous map[string]*rate.Limiter
	rotated  time.Time
}

func (r *rates) allow(user string, perSecond int) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	if now.Sub(r.rotated) > burstSeconds*time.Second {
		r.previous = r.current
		r.current = make(map[string]*rate.Limiter)
		r.rotated = now
	}
	bucket := r.current[user]
	if bucket == nil {
		bucket = r.previous[user]
		if bucket == nil {
			bucket = rate.NewLimiter(rate.Limit(perSecond), burstSeconds*perSecond)
		}
		r.current[user] = bucket
	}
	return bucket.AllowN(now, 1)
}
