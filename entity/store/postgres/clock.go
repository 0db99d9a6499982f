package postgres

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/store/internal/clock"
	"github.com/meshnode/meshnode/internal/base/pause"
)

// syncTimeout limits a periodic confirmation. A server that exceeds it counts as silent.
const syncTimeout = 5 * time.Second

// idMarker is set in the id of every store, so that no id is 0.
const idMarker = 1 << 63

// clockSync keeps store time independent of jumps of the server's clock.
type clockSync struct {
	// lock is held during a sync. It is not a mutex, because a sync waits for the server.
	lock chan struct{}
	// latest is nil before the first reading.
	latest atomic.Pointer[clock.Reading]
	// firstID is the id of the store in the first reading, or 0 before that. Calls fail for any other store.
	firstID atomic.Uint64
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

	// Another sync may have begun and ended while this one waited for the lock.
	advances := !advanceTo.IsZero()
	latest := s.clock.latest.Load()
	if !advances && latest != nil && latest.Sent.After(began) {
		return latest, nil
	}

	for range maxAttempts {
		r, err := s.readClock(ctx)
		if err != nil {
			return nil, err
		}

		// Confirming the time of a store that has replaced the first would admit the calls in flight.
		firstID := s.clock.firstID.Load()
		replaced := firstID != 0 && firstID != r.ID
		if replaced {
			s.clock.latest.Store(r)
			return r, nil
		}

		next := clock.Reconcile(s.clock.latest.Load(), *r)
		if advances {
			next.Advance(advanceTo)
		}
		done, err := s.writeClock(ctx, r, next, !advances)
		if err != nil {
			return nil, err
		}
		if done {
			s.clock.firstID.CompareAndSwap(0, r.ID)
			s.clock.latest.Store(r)
			return r, nil
		}
	}
	return nil, fmt.Errorf("%w: the nodes keep conflicting over its clock", store.ErrUnavailable)
}

func (s *Store) readClock(ctx context.Context) (*clock.Reading, error) {
	if s.clock.firstID.Load() == 0 {
		if err := s.checkName(ctx); err != nil {
			return nil, err
		}
	}
	r := &clock.Reading{Sent: time.Now()}
	var id int64
	read := scanRow(&id, &r.Server, &r.Correction, &r.Confirmed, &r.Resumed)
	if err := s.run(ctx, selectAll, "read_clock", newArgs(), read); err != nil {
		return nil, err
	}
	r.Received = time.Now()
	r.ID = uint64(id) | idMarker
	return r, nil
}

// writeClock replaces the row of r by next, in the database and in r. It returns false if another node
// was faster. If optional is set, a session that may not write succeeds, so that it can still read.
func (s *Store) writeClock(ctx context.Context, r *clock.Reading, next clock.Row, optional bool) (bool, error) {
	if next == r.Row {
		return true, nil
	}

	a := newArgs().
		int(r.Confirmed).
		int(r.Correction).
		int(next.Confirmed).
		int(next.Correction).
		bool(next.Resumed).
		out(1)
	var done bool
	err := s.run(ctx, "CALL", "write_clock", a, scanRow(&done))

	mayNotWrite := errors.Is(err, store.ErrReadOnly) || hasCode(err, codeNoPrivilege)
	if optional && mayNotWrite {
		next.Resumed = r.Resumed
		r.Row = next
		return true, nil
	}

	// The correction also changes, without a jump, when the clock is advanced or resumed.
	jump := time.Duration(r.Correction-next.Correction) * time.Microsecond
	jumped := jump != 0 && optional && !next.Resumed
	if done && jumped {
		s.log.Warn().Dur("jump_ms", jump).Msg("the clock of PostgreSQL has jumped; store time does not follow it")
	}
	r.Row = next
	return done, err
}

// confirmLoop confirms store time until the store is closed. Calls report its errors.
func (s *Store) confirmLoop() {
	for pause.Sleep(s.closed, clock.ConfirmInterval) {
		ctx, cancel := context.WithTimeout(s.closed, syncTimeout)
		_, err := s.syncClock(ctx, time.Time{})
		timedOut := err != nil && ctx.Err() != nil
		if timedOut {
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
	info := store.Info{
		ID:      r.ID,
		Now:     time.UnixMicro(r.Now()).UTC(),
		Resumed: r.Resumed,
		Wall:    time.UnixMicro(r.Server).UTC(),
	}
	info.Lost, err = s.findLoss(ctx)
	if err != nil {
		return info, err
	}
	var active int
	if err := s.run(ctx, "SELECT", "active_version", newArgs(), scanRow(&active)); err != nil {
		return info, err
	}
	info.ClusterVersion = active - versionOffset
	err = s.run(ctx, "SELECT", "why_degraded", newArgs(), scanRow(&info.Degraded))
	return info, err
}

// Advance implements store.Store.
func (s *Store) Advance(ctx context.Context, t time.Time) error {
	_, err := s.syncClock(ctx, t)
	return err
}
