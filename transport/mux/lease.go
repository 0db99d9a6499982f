package mux

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/base/backoff"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/transport/callctx"
	"github.com/meshnode/meshnode/transport/wire"
)

// A caller that abandons an attempt cannot take its bytes back. They may arrive after the retry has succeeded, and undo
// a later write. So a retriable attempt may start only under a lease, which its caller grants for the whole connection:
//
//   - Each such attempt extends the lease to Conn.leaseLength after it was sent.
//   - A receiver whose lease has expired asks for a renewal, and holds the attempt meanwhile. It refuses the attempt
//     only if no renewal arrives.
//   - While attempts wait in a queue, the receiver renews the lease before it expires (renewal.go).
//   - A caller cancels the attempt that it abandons. Any later extension follows that cancel frame on the connection.
//   - The caller retries only after the lease has expired. The attempt has then started, or it never will.
//   - The retry names the attempt, and waits for it if it runs at the same receiver.
//
// Times on the wire count from the moment at which their sender read the other side's hello. No wall clock is involved.

const (
	// minLease allows for short pauses of either process, and keeps renewals within the peer's limit on pings.
	minLease = 50 * time.Millisecond
	// maxRenewal bounds how long a receiver can make its caller delay a retry.
	maxRenewal = 30 * time.Second
	// A peer's clock may run faster by one part in 2^driftShift, which is twice the largest correction of ntpd.
	driftShift = 10
	// renewalTimeoutLeases limits the wait for a renewal, in lease lengths, because a waiting attempt holds memory.
	renewalTimeoutLeases = 20
)

// ErrLeaseExpired means that an attempt was not started, because its caller may have abandoned it.
var ErrLeaseExpired = errors.New("transport: the call is late, and its caller has not confirmed that it still waits")

// Abandoned describes an attempt with Request.Retriable whose outcome is unknown.
type Abandoned struct {
	// StartBy is the time after which the attempt cannot start. Do not retry it earlier.
	StartBy time.Time
	// ID identifies the attempt. Append it to the Meta.Replaces of each retry.
	ID []byte
}

// An attempt's id is that of its connection, followed by that of its call. A retry waits for the last maxReplaced.
const (
	attemptIDBytes = 16
	maxReplaced    = 16
)

// AppendTo adds the attempt to a value of Meta.Replaces, and drops the oldest one if there are too many.
func (a *Abandoned) AppendTo(replaces []byte) []byte {
	return lastAttempts(slices.Concat(replaces, a.ID))
}

func lastAttempts(ids []byte) []byte { return ids[max(len(ids)-maxReplaced*attemptIDBytes, 0):] }

// withAbandoned adds CallError.Abandoned to the error of the call r, if it applies.
func (c *Conn) withAbandoned(err error, req *Request, r *Reply) error {
	failed, ok := err.(*CallError)
	if !ok || failed.Unsent || !req.Retriable {
		return err
	}
	id := binary.BigEndian.AppendUint64(nil, c.id)
	id = binary.BigEndian.AppendUint64(id, r.id)
	c.outCalls.mu.Lock()
	defer c.outCalls.mu.Unlock()
	startBy := c.ep.start.Add(time.Duration(c.outCalls.granted))
	return &CallError{Err: failed.Err, Abandoned: &Abandoned{StartBy: startBy, ID: id}}
}

// leaseLength returns for how long an attempt may be delayed before it needs a renewal.
func (c *Conn) leaseLength() time.Duration {
	if own, _ := c.ep.remotes.estimate(c.remote); own.Measured() {
		return max(minLease, own.Timeout(1))
	}
	return minLease
}

// grantLocked extends the peer's lease for an attempt that is sent at now, and returns its Meta.StartBy.
func (t *outCalls) grantLocked(now int64) uint64 {
	q := &t.probe
	end := now + cmp.Or(q.lease, int64(minLease))
	if q.pinged && q.lastRead.Load() == q.mark {
		end = min(end, q.pingedAt+q.after) // The ping times out then, so the lease does not delay the failover.
	}
	t.granted = max(t.granted, end)
	return uint64(max((end-t.origin)/int64(time.Microsecond), 1))
}

// handleRenew extends the peer's lease by the microseconds that it asks for.
func (c *Conn) handleRenew(micros uint64) error {
	if err := c.countPing(); err != nil {
		return err
	}
	length := time.Duration(min(micros, uint64(maxRenewal.Microseconds()))) * time.Microsecond
	length += length >> driftShift
	now := time.Since(c.ep.start)
	t := &c.outCalls
	t.mu.Lock()
	t.granted = max(t.granted, int64(now+length))
	t.mu.Unlock()

	clock := uint64((now - time.Duration(t.origin)).Microseconds() + 1)
	c.out.mu.Lock() // The queue's limit does not apply, because the peer never repeats a renewal.
	c.controlLocked(byFlusher, func(buf []byte) []byte { return wire.AppendGrant(buf, clock) })
	return nil
}

// peerClock translates the peer's times into local ones, both in nanoseconds.
//
// Invariant: at the local time local, the peer's clock showed at most peer.
type peerClock struct{ local, peer int64 }

// earliest returns a local time before which the peer's clock does not reach the given microseconds.
func (p peerClock) earliest(micros uint64) int64 {
	ahead := int64(micros)*int64(time.Microsecond) - p.peer
	return p.local + ahead - ahead>>driftShift
}

// observe takes into account that the peer's clock showed micros between the local times asked and answered.
func (p *peerClock) observe(micros uint64, asked, answered int64) {
	at := p.earliest(micros)
	isImprecise := at < asked
	isWrong := at > answered // One of the clocks has stood still, as during the migration of a virtual machine.
	if isImprecise || isWrong {
		*p = peerClock{local: asked, peer: int64(micros) * int64(time.Microsecond)}
	}
}

// heldLease is the receiver's side of a connection's lease. Times are in nanoseconds since the endpoint's start.
//
// Invariant: until is no later than the end of the lease at the caller. At most one renewal is in flight.
type heldLease struct {
	clock peerClock    // used only by the reader
	used  atomic.Bool  // a retriable attempt has arrived
	until atomic.Int64 // written only by the reader

	mu         sync.Mutex
	granted    chan struct{} // closed when the renewal in flight is answered; nil if there is none
	askedAt    int64         // of the latest renewal
	length     time.Duration // of the latest renewal
	missed     time.Duration // a length that would have expired during the latest renewal's round trip, or 0
	queued     int           // the attempts that use Lease.KeepAlive
	isRenewing bool          // keepRenewed is running
}

// extendLease sets the startBy of a retriable attempt, and extends the lease to it. It runs on the reader.
func (c *Conn) extendLease(in *Incoming) {
	const step = int64(time.Millisecond) // so that most calls write no shared memory
	l := &c.lease
	in.startBy = l.clock.earliest(in.Meta.StartBy)
	if in.startBy > l.until.Load()+step {
		l.until.Store(in.startBy)
	}
	if !l.used.Load() {
		l.used.Store(true)
		c.ep.leased.LoadOrStore(c.id, c)
	}
}

// renewLease asks for a lease, unless a renewal is in flight. The channel is closed when that has been answered.
func (c *Conn) renewLease(length time.Duration) <-chan struct{} {
	l := &c.lease
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.granted != nil {
		return l.granted
	}
	if length > 0 {
		length = backoff.Next(l.missed, length, maxRenewal)
	}
	l.granted = make(chan struct{})
	l.askedAt = int64(time.Since(c.ep.start))
	l.length = length.Truncate(time.Microsecond)
	c.out.mu.Lock()
	c.controlLocked(byFlusher, func(buf []byte) []byte { return wire.AppendRenew(buf, uint64(length.Microseconds())) })
	return l.granted
}

// handleGrant completes a renewal. clock is the peer's time in microseconds.
func (c *Conn) handleGrant(clock uint64) error {
	l := &c.lease
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.granted == nil {
		return errUnexpectedFrame
	}
	now := c.reader.lastRead
	end := l.askedAt + int64(l.length)
	l.clock.observe(clock, l.askedAt, now)
	l.until.Store(max(l.until.Load(), end))
	switch needed := time.Duration(now-l.askedAt) * 4 / 3; { // The waiting attempts need some time to start.
	case needed > l.length:
		l.missed = l.length
	case needed <= l.missed, l.queued == 0: // Queued attempts keep the longer lease until the shorter one would suffice.
		l.missed = 0
	}
	close(l.granted)
	l.granted = nil
	return nil
}

// syncClock reads the peer's clock with an empty renewal, before the allowance for drift makes timely attempts look late.
// It returns false if the connection does not need that.
func (c *Conn) syncClock() bool {
	needed := c.lease.used.Load() && !c.goaway.Load()
	if needed {
		c.renewLease(0)
	}
	return needed
}

// AwaitReplaced cancels those attempts in a Meta.Replaces that this endpoint serves, and waits until their handlers have
// returned. It fails if ctx is done first.
func (ep *Endpoint) AwaitReplaced(ctx context.Context, replaces []byte) error {
	for ids := lastAttempts(replaces); len(ids) >= attemptIDBytes; ids = ids[attemptIDBytes:] {
		found, ok := ep.leased.Load(binary.BigEndian.Uint64(ids))
		if !ok {
			continue
		}
		c := found.(*Conn)
		call := binary.BigEndian.Uint64(ids[attemptIDBytes/2:])
		// Polling costs the other calls nothing.
		for polls := 0; c.inCalls.abandon(call); polls++ {
			if !pause.Sleep(ctx, backoff.Delay(polls, time.Millisecond, minLease)) {
				return ctx.Err()
			}
		}
	}
	return nil
}

// abandon cancels the retriable attempt id, and reports whether its handler has yet to reply.
func (s *inCalls) abandon(id uint64) (running bool) {
	s.mu.Lock()
	in := s.findLocked(id)
	if in == nil || !in.started || in.head.Meta.StartBy == 0 || in.answered.Load() {
		s.mu.Unlock()
		return false
	}
	e := in.cancelLocked(callctx.ErrAbandoned)
	s.mu.Unlock()
	e.apply(context.Canceled)
	return true
}

// forgetLeases removes the closed connections without running handlers from Endpoint.leased.
func (ep *Endpoint) forgetLeases() {
	for id, value := range ep.leased.Range {
		if c := value.(*Conn); c.isClosed() && c.inCalls.count() == 0 {
			ep.leased.Delete(id)
		}
	}
}
