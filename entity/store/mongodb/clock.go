package mongodb

import (
	"context"
	"errors"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/store/internal/clock"
	"github.com/meshnode/meshnode/internal/base/clusterversion"
)

// maxReadingAge is how long a node derives store time from one reading. It outlasts an election on the clock's shard.
const maxReadingAge = 20 * time.Second

// maxOutageAge replaces maxReadingAge while the clock's shard is down. Clocks drift by far less than pruneDelay in it.
const maxOutageAge = 6 * time.Hour

// skip is how far Advance has lately moved the clock of a sharded store. A node that cannot reach the clock's shard has
// missed that, so pruning stays behind by as much. Times are in microseconds.
//
// Invariant: at the store time Until, all readings from before these advances are older than maxOutageAge.
type skip struct{ Total, Until int64 }

// at returns how far a node may be behind the store time now.
func (k skip) at(now int64) int64 {
	if now >= k.Until {
		return 0
	}
	return k.Total
}

// add returns k after an advance.
func (k skip) add(from, to int64) skip {
	return skip{Total: k.at(from) + to - from, Until: to + maxOutageAge.Microseconds()}
}

var (
	errReplaced = errors.New("it was dropped, replaced or resharded; " +
		"to use the result, stop all nodes, delete their files store-id, and start them")
	errStaleClock = errors.New("its clock has not been readable lately")
)

// now returns store time in Unix microseconds, without I/O. It never decreases.
func (s *Store) now() (int64, error) {
	r := s.reading.Load()
	if r == nil {
		return 0, errStaleClock
	}
	// The monotonic clock may stop while the machine is suspended, so the age on the wall clock counts too.
	age := max(time.Since(r.Sent), time.Since(r.Sent.Round(0)))
	if age > maxReadingAge {
		suspended := age-time.Since(r.Sent) > clock.Window
		if suspended || age > maxOutageAge || s.checkClockShard() == nil {
			return 0, errStaleClock
		}
	}
	if r.ID != s.identity.Load().id {
		return 0, errReplaced
	}

	for {
		last := s.lastNow.Load()
		now := max(last, r.Now()+time.Since(r.Anchor).Microseconds())
		if s.lastNow.CompareAndSwap(last, now) {
			return now, nil
		}
	}
}

func timeOf(micros int64) time.Time { return time.UnixMicro(micros).UTC() }

// serverTime reads the clock of the primary that has the collection "store". $$NOW would be that of any router.
func (s *Store) serverTime(ctx context.Context) (int64, error) {
	cursor, err := s.meta.Aggregate(ctx, bson.A{bson.M{"$collStats": bson.M{}}})
	if err != nil {
		return 0, err
	}
	var stats []struct {
		Time  time.Time `bson:"localTime"`
		Shard *string
	}
	if err := cursor.All(ctx, &stats); err != nil {
		return 0, err
	}
	if len(stats) == 0 {
		return 0, errReplaced
	}
	s.clockShard.Store(stats[0].Shard)
	return stats[0].Time.UnixMicro(), nil
}

// readClock returns a new reading. The first one fixes the store's identity.
func (s *Store) readClock(ctx context.Context) (r clock.Reading, err error) {
	var sharded bool
	if s.identity.Load() == nil {
		sharded, err = s.checkServers(ctx)
		if err != nil {
			return r, err
		}
	}

	r.Sent = time.Now()
	found, meta, err := s.identify(ctx)
	if errors.Is(err, store.ErrNotInitialized) || errors.Is(err, ErrUnsupported) {
		s.reading.Store(nil) // This makes all calls fail.
	}
	if err != nil {
		return r, err
	}
	s.skip.Store(&meta.Skip)
	s.active.Store(meta.Active)
	found.sharded = sharded
	s.identity.CompareAndSwap(nil, &found)

	r.ID = found.id
	r.Correction = meta.Correction
	r.Confirmed = meta.Confirmed
	r.Resumed = meta.Resumed
	r.Server, err = s.serverTime(ctx)
	r.Received = time.Now()
	return r, err
}

// syncClock confirms or corrects store time, and moves it forward to the given time, unless that is zero.
// It returns a reading that is no older than the call, even if that is of another store.
func (s *Store) syncClock(ctx context.Context, advanceTo time.Time) (*clock.Reading, error) {
	if err := s.checkClockShard(); err != nil {
		return nil, err
	}
	began := time.Now()
	select {
	case s.syncing <- struct{}{}:
		defer func() { <-s.syncing }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}

	// Another sync may have begun and ended while this one waited for the lock.
	latest := s.reading.Load()
	if advanceTo.IsZero() && latest != nil && latest.Sent.After(began) {
		return latest, nil
	}

	for range maxAttempts {
		r, err := s.readClock(ctx)
		if err != nil {
			return nil, err
		}
		sameStore := r.ID == s.identity.Load().id
		if sameStore {
			done, err := s.writeClock(ctx, &r, advanceTo)
			if err != nil {
				return nil, err
			}
			if !done {
				continue
			}
		}
		r.SetAnchor(s.reading.Load())
		s.reading.Store(&r)
		return &r, nil
	}
	return nil, errors.New("the nodes keep conflicting over its clock")
}

// writeClock reconciles the clock, in the database and in r. It returns false if r must be read again.
func (s *Store) writeClock(ctx context.Context, r *clock.Reading, advanceTo time.Time) (done bool, err error) {
	next := clock.Reconcile(s.reading.Load(), *r)
	jump := time.Duration(r.Correction-next.Correction) * time.Microsecond
	before := next.Now()
	if !advanceTo.IsZero() {
		next.Advance(advanceTo)
	}
	skipped := *s.skip.Load()
	if next.Now() > before && s.identity.Load().sharded {
		skipped = skipped.add(before, next.Now())
	}
	if next == r.Row {
		return true, nil
	}

	unchanged := bson.M{"_id": metaID, "correction": r.Correction, "confirmed": r.Confirmed}
	update := bson.M{"$set": bson.M{
		"correction": next.Correction,
		"confirmed":  next.Confirmed,
		"resumed":    next.Resumed,
		"skip":       skipped,
	}}
	result, err := s.meta.UpdateOne(ctx, unchanged, update)

	// A node that may not write can still read, as for a backup.
	if advanceTo.IsZero() && hasCode(err, codeUnauthorized, codeWritesBlocked) {
		r.Correction = next.Correction
		s.readOnly.Store(true)
		return true, nil
	}
	if err != nil || result.MatchedCount == 0 {
		return false, err
	}
	if jump != 0 && !next.Resumed && advanceTo.IsZero() {
		s.log.Warn().Dur("jump_ms", jump).Msg("the clock of MongoDB has jumped; store time does not follow it")
	}
	r.Row = next
	s.skip.Store(&skipped)
	s.readOnly.Store(false)
	return true, nil
}

// Info implements store.Store. The store is degraded for a node that was not allowed to write the clock, or that
// cannot reach a shard.
func (s *Store) Info(ctx context.Context) (info store.Info, err error) {
	err = s.run(ctx, func(ctx context.Context) error {
		r, err := s.syncClock(ctx, time.Time{})
		if err != nil {
			return err
		}
		now, _ := s.now() // 0 for another store, which the id reveals
		info = store.Info{ID: r.ID, Now: timeOf(max(now, r.Now())), Resumed: r.Resumed, Wall: timeOf(r.Server)}
		info.ClusterVersion = max(int(s.active.Load()), clusterversion.Oldest)
		if s.readOnly.Load() {
			info.Degraded = "its MongoDB user may not write"
		} else if err := s.health.Load().checkAll(); err != nil {
			info.Degraded = err.Error()
		}
		return nil
	})
	return info, err
}

// Advance implements store.Store. Other nodes follow with their next reading of the clock.
func (s *Store) Advance(ctx context.Context, t time.Time) error {
	return s.run(ctx, func(ctx context.Context) error {
		if _, err := s.syncClock(ctx, t); err != nil {
			return err
		}
		_, err := s.now() // This fails if the reading is of another store.
		return err
	})
}
