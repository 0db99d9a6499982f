// Package rates limits the rates of many users, without keeping anything for those who are idle.
package rates

import (
	"sync"
	"time"

	"golang.org/x/time/rate"
)

// burstSeconds is the time in which an empty token bucket fills.
const burstSeconds = 2

// Buckets holds the token buckets of the recently active users. It is safe for concurrent use. The zero value is empty.
//
// Invariant: a bucket is dropped only after burstSeconds without use, and once it is full, so that it equals a new one.
type Buckets struct {
	mu       sync.Mutex
	current  map[string]*rate.Limiter // used since rotated
	previous map[string]*rate.Limiter
	rotated  time.Time
}

// Of returns a user's bucket, for one use.
func (r *Buckets) Of(user string, perSecond int) *rate.Limiter {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	if now.Sub(r.rotated) > burstSeconds*time.Second {
		for name, idle := range r.previous {
			if idle.TokensAt(now) < float64(idle.Burst()) { // It is paying off a debt.
				r.current[name] = idle
			}
		}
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
	return bucket
}

// maxDebtSeconds is about the longest time for which Debit exhausts a bucket.
const maxDebtSeconds = 60

// Debit takes tokens for work that is done already, even if the bucket lacks them.
func (r *Buckets) Debit(user string, perSecond, tokens int) {
	bucket := r.Of(user, perSecond)
	for ; tokens > 0 && bucket.Tokens() > -maxDebtSeconds*float64(perSecond); tokens -= bucket.Burst() {
		bucket.ReserveN(time.Now(), min(tokens, bucket.Burst()))
	}
}
