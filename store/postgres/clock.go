package postgres

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/store"
)

const (
	// confirmInterval is how often some node confirms store time.
	confirmInterval = 500 * time.Millisecond
	// window is how long a confirmation lasts. It is also in routines/. A jump of the server's clock
	// within it cannot be told from the passing of time.
	window = 1500 * time.Millisecond
	// slack and 1/driftRatio of the elapsed time are how far the server's clock may differ from a node's
	// monotonic clock without having jumped.
	slack, driftRatio = 100 * time.Millisecond, 1000
	syncTimeout       = 5 * time.Second
)

// clockRow is the row of the table store, with the server's time when it was read. Times are Unix microseconds.
type clockRow struct {
	server, correction, confirmed int64
	resumed                       bool
}

func (r *clockRow) now() int64 { return r.server + r.correction }

// reading is a clockRow that the server has read between two instants of the node's monotonic clock.
type reading struct {
	clockRow
	id             uint64
	sent, received time.Time
}

// reconcile returns the row as it should be. previous is the node's last reading, or nil. It is pure.
//
// Store time never falls behind the confirmed time, so a node whose own clock was suspended cannot set it back.
func reconcile(previous *reading, r reading) clockRow {
	next, now := r.clockRow, r.now()
	plausible := now >= r.confirmed && now <= r.confirmed+window.Microseconds()
	if previous == nil || previous.id != r.id {
		if !plausible { // no node has been running, or the clock has just jumped
			now, next.resumed = r.confirmed, true
		}
	} else {
		least, most := r.sent.Sub(previous.received), r.received.Sub(previous.sent) // the time between the readings
		margin := slack + most/driftRatio
		expected := previous.now() + least.Microseconds()
		jumpedBack := now < expected-margin.Microseconds() || now < r.confirmed
		jumpedForward := !plausible && now > previous.now()+(most+margin).Microseconds()
		if jumpedBack || jumpedForward {
			now = max(expected, r.confirmed)
		}
		next.resumed = r.resumed && previous.resumed
	}
	if now != r.now() || next.resumed != r.resumed || now-r.confirmed >= (confirmInterval-slack).Microseconds() {
		next.correction, next.confirmed = now-r.server, now
	}
	return next
}

// clockSync keeps store time independent of jumps of the server's clock.
type clockSync struct {
	lock    chan struct{} // held during a sync; not a mutex, because a sync waits for the server
	latest  atomic.Pointer[reading]
	firstID atomic.Uint64 // of the store in the first reading
}

// isStale reports whether the node has not seen the clock lately. It must then do so before a call: another
// node may have resumed the clock without the time that this one knows to have passed.
func (c *clockSync) isStale() bool {
	r := c.latest.Load()
	return r == nil || time.Since(r.received) > window
}

// syncClock confirms or corrects store time, and moves it forward to the given time, unless that is zero.
// It returns a reading that is no older than the call.
func (s *Store) syncClock(ctx context.Context, advanceTo time.Time) (*reading, error) {
	began := time.Now()
	select {
	case s.clock.lock <- struct{}{}:
		defer func() { <-s.clock.lock }()
	case <-ctx.Done():
		return nil, classify(ctx.Err())
	}
	if r := s.clock.latest.Load(); r != nil && r.sent.After(began) && advanceTo.IsZero() {
		return r, nil
	}
	for range maxAttempts {
		r := reading{sent: time.Now()}
		var id int64
		if err := s.run(ctx, selectAll, "read_clock", newArgs(), scanRow(&id, &r.server, &r.correction, &r.confirmed, &r.resumed)); err != nil {
			return nil, err
		}
		r.id, r.received = uint64(id)|1<<63, time.Now()                   // an id is never 0
		if first := s.clock.firstID.Load(); first != 0 && first != r.id { // confirming its time would admit the calls in flight
			s.clock.latest.Store(&r)
			return &r, nil
		}
		next := reconcile(s.clock.latest.Load(), r)
		if !advanceTo.IsZero() {
			now := max(next.now(), advanceTo.UnixMicro())
			next.correction, next.confirmed, next.resumed = now-r.server, now, false
		}
		if done, err := s.writeClock(ctx, &r, next, advanceTo.IsZero()); err != nil {
			return nil, err
		} else if done {
			s.clock.firstID.CompareAndSwap(0, r.id)
			s.clock.latest.Store(&r)
			return &r, nil
		}
	}
	return nil, fmt.Errorf("%w: the nodes keep conflicting over its clock", store.ErrUnavailable)
}

// writeClock replaces the row of r by next, in the database and in r. It returns false if another node
// was faster. If optional is set, a session that may not write succeeds, so that it can still read.
func (s *Store) writeClock(ctx context.Context, r *reading, next clockRow, optional bool) (done bool, err error) {
	if next == r.clockRow {
		return true, nil
	}
	a := newArgs().int(r.confirmed).int(r.correction).int(next.confirmed).int(next.correction).bool(next.resumed).out(1)
	err = s.run(ctx, "CALL", "write_clock", a, scanRow(&done))
	if optional && (errors.Is(err, store.ErrReadOnly) || hasCode(err, codeNoPrivilege)) {
		next.resumed, done, err = r.resumed, true, nil
	} else if jump := time.Duration(r.correction-next.correction) * time.Microsecond; done && optional && !next.resumed && jump != 0 {
		s.log.Warn().Dur("jump_ms", jump).Msg("the clock of PostgreSQL has jumped; store time does not follow it")
	}
	r.clockRow = next
	return done, err
}

// confirmLoop confirms store time until the store is closed. Calls report its errors.
func (s *Store) confirmLoop() {
	for pause.For(s.closed, confirmInterval) {
		ctx, cancel := context.WithTimeout(s.closed, syncTimeout)
		if _, err := s.syncClock(ctx, time.Time{}); err != nil && ctx.Err() != nil {
			s.leaveServer()
		}
		cancel()
	}
}

// Info implements store.Store. The store is degraded for a node whose role or session cannot write.
func (s *Store) Info(ctx context.Context) (store.Info, error) {
	r, err := s.syncClock(ctx, time.Time{})
	if err != nil {
		return store.Info{}, err
	}
	info := store.Info{ID: r.id, Now: time.UnixMicro(r.now()).UTC(), Resumed: r.resumed, Wall: time.UnixMicro(r.server).UTC()}
	if info.Lost, err = s.findLoss(ctx); err != nil {
		return info, err
	}
	err = s.run(ctx, "SELECT", "why_degraded", newArgs(), scanRow(&info.Degraded))
	return info, err
}

// Advance implements store.Store.
func (s *Store) Advance(ctx context.Context, t time.Time) error {
	_, err := s.syncClock(ctx, t)
	return err
}
