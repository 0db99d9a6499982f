package delivery

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"time"

	"github.com/meshnode/meshnode/internal/execution"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
)

const (
	minBackoff, maxBackoff = 100 * time.Millisecond, time.Minute
	// defaultTimeout is the default of Header.Timeout.
	defaultTimeout = 24 * time.Hour
	// rolloutTimeout is how long a call is retried while no node serves its method. It is also how
	// long any call is still retried after an outage.
	rolloutTimeout = 10 * time.Minute
)

// failure is a failed attempt to deliver a message. Times are on the store's clock.
type failure struct {
	message *store.Message // as claimed
	header  *Header
	err     *rpc.Error
	now     time.Time
	// upSince is the time of the node's first successful claim since it started or a claim failed.
	upSince time.Time
}

// update returns the update that schedules a retry or makes the message a dead letter. It is pure.
func (f *failure) update() store.Update {
	m := f.message
	u := store.Update{ID: m.ID, Seq: m.Seq, From: store.Pending, To: store.Pending}
	u.Code, u.Error = uint64(f.err.Code), execution.Truncate(f.err.Message)
	u.Delay = max(backoff(m), min(f.err.RetryAfter, maxBackoff))
	if f.header.Schedule != "" {
		return u
	}
	if m.Timer == "" && isPermanent(f.err) {
		u.To, u.Delay, u.Reply = store.Dead, 0, f.err.Detail
		return u
	}
	timeout := cmp.Or(f.header.Timeout, defaultTimeout)
	if m.Timer == "" && f.err.Code == rpc.Unimplemented && m.Code == u.Code {
		timeout = min(timeout, rolloutTimeout)
	}
	// The second term keeps an outage of the store or the cluster from using up the timeout.
	left := max(m.Due.Add(timeout).Sub(f.now), f.upSince.Add(min(timeout, rolloutTimeout)).Sub(f.now))
	if left > 0 {
		u.Delay = min(u.Delay, left)
		return u
	}
	u.To, u.Delay, u.Reply = store.Dead, 0, f.err.Detail
	u.Error = execution.Truncate(fmt.Sprintf("still failing after %v: %s", timeout, f.err.Message))
	return u
}

// isPermanent reports whether a retry would fail in the same way.
func isPermanent(err *rpc.Error) bool {
	switch err.Code {
	case rpc.InvalidArgument, rpc.NotFound, rpc.AlreadyExists, rpc.PermissionDenied, rpc.Unauthenticated:
		return true
	case rpc.FailedPrecondition: // a node that is starting or stopping rejects calls with it
		return !rpc.NotExecuted(err)
	}
	return err.RetryAfter == rpc.NeverRetry && !err.Internal.Unanswered
}

// backoff returns the delay before the next attempt: 50 to 100 % of a limit that doubles with each
// attempt. The jitter is a hash, so that simulations repeat.
func backoff(m *store.Message) time.Duration {
	limit := min(minBackoff<<min(max(m.Attempts-1, 0), 20), maxBackoff)
	h := fnv.New64a()
	_, _ = fmt.Fprint(h, m.Seq, m.Attempts, m.Target) // never fails
	return limit/2 + time.Duration(h.Sum64()%uint64(limit/2))
}
