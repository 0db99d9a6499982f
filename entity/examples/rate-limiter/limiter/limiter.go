// Package limiter is a rate limiter with one token bucket per key.
package limiter

import (
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/rpc"
)

// Expiry is how long an unused bucket is kept. A bucket must be able to refill within it.
const Expiry = time.Hour

// Limit allows Burst requests at once, and one more per Interval.
type Limit struct {
	Burst    int64
	Interval time.Duration
}

// Bucket is the state of one key. The zero value is a full bucket.
type Bucket struct {
	FullAt int64 // when all spent tokens will have been replaced, in Unix microseconds
}

// Method takes a token from the bucket of a key, and reports whether there was one.
type Method = entity.Method[Bucket, Limit, bool]

var (
	// InMemory is fast, but a crash refills the buckets of the lost node.
	InMemory = entity.NewMethod[Limit, bool](entity.New[Bucket]("rate", entity.InMemory(), entity.Idle(Expiry)), "Take")
	// Durable commits each spent token to the store, so a crash changes no decision.
	Durable = entity.NewMethod[Limit, bool](entity.New[Bucket]("quota", entity.Expire(Expiry)), "Take")
)

// Serve registers the same handler for both kinds of bucket.
func Serve(host *entity.Host) {
	InMemory.Handle(host, take)
	Durable.Handle(host, take)
}

func take(_ *entity.Context, bucket *Bucket, limit *Limit) (*bool, error) { return bucket.take(limit) }

func (bucket *Bucket) take(limit *Limit) (*bool, error) {
	now := time.Now().UnixMicro()
	interval := limit.Interval.Microseconds()
	if interval <= 0 || limit.Burst <= 0 || limit.Burst > Expiry.Microseconds()/interval {
		return nil, rpc.Errorf(rpc.InvalidArgument, "the limit must be positive, and refill within %v", Expiry)
	}
	fullAt := max(bucket.FullAt, now) + interval
	allowed := fullAt-now <= limit.Burst*interval
	if allowed {
		bucket.FullAt = fullAt
	}
	return &allowed, nil
}
