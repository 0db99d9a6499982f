package mux

import (
	"context"
	"time"
)

// minRenewalGap keeps continuous renewals within the peer's limit on pings, and leaves room for real pings. The peer
// rounds its refills down, so renewals that are less than two refills apart would use up all of them.
const minRenewalGap = 2 * pingEvery

// Lease is the permission that a caller grants to start the retriable attempts of one connection; see lease.go. It is safe for
// concurrent use.
type Lease Conn

// Lease returns the lease that the call's handler needs to start, or nil if it needs none.
func (in *Incoming) Lease() *Lease {
	if in.inline || in.Meta.StartBy == 0 { // runsInline has checked an inline call's lease.
		return nil
	}
	return (*Lease)(in.conn)
}

// MayStart reports whether the call's handler may start now. ctx is the call's context.
func (in *Incoming) MayStart(ctx context.Context) bool {
	lease := in.Lease()
	// Read the lease before the context. If the caller canceled the attempt and then extended the lease, this sees the
	// cancellation.
	return lease == nil || lease.now() < in.startBy || lease.Valid() && ctx.Err() == nil
}

// AwaitStart blocks until MayStart is true. It fails if the caller may have abandoned the attempt. The wait can last for
// a second or more, so hold nothing meanwhile that other callers need.
func (in *Incoming) AwaitStart(ctx context.Context) error {
	for waits := 0; !in.MayStart(ctx); waits++ {
		err := ctx.Err()
		if err == nil {
			if waits == 0 {
				in.conn.ep.stats.add(callsLate, 1)
			}
			err = in.Lease().Await(ctx)
		}
		if err != nil {
			in.conn.ep.stats.add(callsAbandoned, 1)
			return err
		}
	}
	return nil
}

func (l *Lease) now() int64 { return int64(time.Since(l.ep.start)) }

// Valid reports whether the lease has not expired.
func (l *Lease) Valid() bool { return l.now() < l.lease.until.Load() }

// Await asks for renewals until the lease is valid. It fails if ctx is done, or with ErrLeaseExpired.
func (l *Lease) Await(ctx context.Context) error {
	c := (*Conn)(l)
	timeout := time.After(renewalTimeoutLeases * c.leaseLength())
	for !l.Valid() {
		select {
		case <-c.renewLease(c.leaseLength()):
		case <-ctx.Done():
			return ctx.Err()
		case <-timeout:
			return ErrLeaseExpired
		}
	}
	return nil
}

// KeepAlive renews the lease ahead of its expiry until stop is called, so that a queued attempt can start when its turn comes.
func (l *Lease) KeepAlive() (stop func()) {
	held := &l.lease
	held.mu.Lock()
	defer held.mu.Unlock()
	held.queued++
	if !held.isRenewing {
		held.isRenewing = true
		go l.keepRenewed()
	}
	return func() {
		held.mu.Lock()
		defer held.mu.Unlock()
		held.queued--
	}
}

// CountExpired counts an attempt that a queue has failed with ErrLeaseExpired, as AwaitStart would.
func (l *Lease) CountExpired() {
	l.ep.stats.add(callsLate, 1)
	l.ep.stats.add(callsAbandoned, 1)
}

// keepRenewed renews the lease whenever half of it is left. New attempts extend it too, so a busy connection needs no renewal.
func (l *Lease) keepRenewed() {
	c := (*Conn)(l)
	held := &l.lease
	for {
		length := c.leaseLength()
		held.mu.Lock()
		isNeeded := held.queued > 0
		held.isRenewing = isNeeded
		due := max(held.askedAt+int64(minRenewalGap), held.until.Load()-int64(max(length, held.length)/2))
		held.mu.Unlock()
		if !isNeeded {
			return
		}
		var timer <-chan time.Time
		var granted <-chan struct{}
		if wait := time.Duration(due - l.now()); wait > 0 {
			timer = time.After(wait)
		} else {
			granted = c.renewLease(length)
		}
		select {
		case <-timer:
		case <-granted:
		case <-c.closed:
			return
		}
	}
}
