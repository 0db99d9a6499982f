package postgres

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/store"
	"github.com/meshnode/meshnode/store/internal/clock"
)

const syncTimeout = 5 * time.Second

// clockSync keeps store time independent of jumps of the server's clock.
type clockSync struct {
	lock    chan struct{} // held during a sync; not a mutex, because a sync waits for the server
	latest  atomic.Pointer[clock.Reading]
	firstID atomic.Uint64 // of the store in the first reading
}

// isStale reports whether the node has not seen the clock lately. It must then do so before a call: another
// node may have resumed the clock without the time that this one knows to have passed.
func (c *clockSync) isStale() bool {
	r := c.latest.Load()
	return r == nil || time.Since(r.Received) > clock.Window
}

// syncClock confirms or corrects store time, and moves it forward to the given time, unless that is zero.
// It returns a reading that is no older than the call.
func (s *Store) syncClock(ctx context.Context, advanceTo time.Time) (*clock.Reading, error) {
	began := time.Now()
	select {
	case s.clock.lock <- struct{}{}:
		defer func() { <-s.clock.lock }()
	case <-ctx.Done():
		return nil, classify(ctx.Err())
	}
	if r := s.clock.latest.Load(); r != nil && r.Sent.After(began) && advanceTo.IsZero() {
		return r, nil
	}
	for range maxAttempts {
		r := clock.Reading{Sent: time.Now()}
		var id int64
		if err := s.run(ctx, selectAll, "read_clock", newArgs(), scanRow(&id, &r.Server, &r.Correction, &r.Confirmed, &r.Resumed)); err != nil {
			return nil, err
		}
		r.ID, r.Received = uint64(id)|1<<63, time.Now()                   // an id is never 0
		if first := s.clock.firstID.Load(); first != 0 && first != r.ID { // confirming its time would admit the calls in flight
			s.clock.latest.Store(&r)
			return &r, nil
		}
		next := clock.Reconcile(s.clock.latest.Load(), r)
		if !advanceTo.IsZero() {
			next.Advance(advanceTo)
		}
		if done, err := s.writeClock(ctx, &r, next, advanceTo.IsZero()); err != nil {
			return nil, err
		} else if done {
			s.clock.firstID.CompareAndSwap(0, r.ID)
			s.clock.latest.Store(&r)
			return &r, nil
		}
	}
	return nil, fmt.Errorf("%w: the nodes keep conflicting over its clock", store.ErrUnavailable)
}

// writeClock replaces the row of r by next, in the database and in r. It returns false if another node
// was faster. If optional is set, a session that may not write succeeds, so that it can still read.
func (s *Store) writeClock(ctx context.Context, r *clock.Reading, next clock.Row, optional bool) (done bool, err error) {
	if next == r.Row {
		return true, nil
	}
	a := newArgs().int(r.Confirmed).int(r.Correction).int(next.Confirmed).int(next.Correction).bool(next.Resumed).out(1)
	err = s.run(ctx, "CALL", "write_clock", a, scanRow(&done))
	if optional && (errors.Is(err, store.ErrReadOnly) || hasCode(err, codeNoPrivilege)) {
		next.Resumed, done, err = r.Resumed, true, nil
	} else if jump := time.Duration(r.Correction-next.Correction) * time.Microsecond; done && optional && !next.Resumed && jump != 0 {
		s.log.Warn().Dur("jump_ms", jump).Msg("the clock of PostgreSQL has jumped; store time does not follow it")
	}
	r.Row = next
	return done, err
}

// confirmLoop confirms store time until the store is closed. Calls report its errors.
func (s *Store) confirmLoop() {
	for pause.For(s.closed, clock.ConfirmInterval) {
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
	info := store.Info{ID: r.ID, Now: time.UnixMicro(r.Now()).UTC(), Resumed: r.Resumed, Wall: time.UnixMicro(r.Server).UTC()}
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
