package mongodb

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/meshnode/meshnode/entity/store"
)

// electionTime is how long calls wait for a shard that is down. Afterwards they fail at once, and so free their slots.
const electionTime = 12 * time.Second

// health says which parts of a sharded store are unavailable. A router lets a command wait for those, which would
// stall its whole batch. Like the chunkMap, it is only a hint: the servers decide each commit.
//
// Invariant: it is immutable, and stuck is empty if down is.
type health struct {
	// down has the shards that do not answer while another does, and since when.
	down map[string]time.Time
	// stuck has the entities on other shards that cannot be read, and a document that shows it. A two-phase commit
	// keeps its locks until all its shards are back.
	stuck map[string]docID
	// latency is that of the slowest shard that answers.
	latency time.Duration

	// outdated is done once more has become unavailable.
	outdated context.Context
	outdate  context.CancelFunc
}

var _ store.Sharded = (*Store)(nil)

func (h *health) isPartial() bool { return len(h.down) > 0 }

// checkShard fails if the shard is down.
func (h *health) checkShard(shard string) error {
	since, down := h.down[shard]
	if !down {
		return nil
	}
	return outageError(since, fmt.Sprintf("the shard %s does not answer; check that it has a primary", shard))
}

// checkAll fails if any shard is down.
func (h *health) checkAll() error {
	if !h.isPartial() {
		return nil
	}
	return h.checkShard(slices.Min(slices.Collect(maps.Keys(h.down))))
}

func outageError(since time.Time, text string) error {
	if time.Since(since) >= electionTime {
		return fmt.Errorf("%w: %w: %s", store.ErrUnavailable, store.ErrNoQuorum, text)
	}
	return fmt.Errorf("%w: %s", store.ErrUnavailable, text)
}

// CheckShard implements store.Sharded.
func (s *Store) CheckShard(e store.EntityID) error {
	h := s.health.Load()
	if !h.isPartial() {
		return nil
	}
	key := entityKey(e.Kind, e.Key)
	if _, stuck := h.stuck[key]; stuck || e == (store.EntityID{}) {
		return h.checkAll()
	}
	return h.checkShard(s.chunks.Load().shardOf(key))
}

// checkClockShard fails if the shard with the collection "store" is down.
func (s *Store) checkClockShard() error {
	if shard := s.clockShard.Load(); shard != nil {
		return s.health.Load().checkShard(*shard)
	}
	return nil
}

// callBatch is like call, but aborts f when more becomes unavailable, so that the rest of its batch can be retried.
func (s *Store) callBatch(ctx context.Context, f func(context.Context) error) error {
	if s.chunks.Load() == nil {
		return s.call(ctx, f)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	detach := context.AfterFunc(s.health.Load().outdated, cancel)
	defer detach()
	return s.call(ctx, f)
}

// setHealth publishes next. It must not run concurrently.
func (s *Store) setHealth(next health) {
	old := s.health.Load()
	if old != nil && hasAll(old.down, next.down) && hasAll(old.stuck, next.stuck) {
		next.outdated = old.outdated
		next.outdate = old.outdate
		s.health.Store(&next)
		return
	}
	next.outdated, next.outdate = context.WithCancel(s.closed)
	s.health.Store(&next)
	if old != nil {
		old.outdate()
	}
}

// hasAll reports whether m has all keys of part.
func hasAll[V any](m, part map[string]V) bool {
	for key := range part {
		if _, ok := m[key]; !ok {
			return false
		}
	}
	return true
}

// listAvailable is like list, but omits what is unavailable. The router waits for the shards that are down until
// shortly before the deadline, so that is as early as the other shards allow.
func (s *Store) listAvailable(ctx context.Context, h *health, q query) ([]*document, error) {
	const minWait = 200 * time.Millisecond
	ctx, cancel := context.WithTimeout(ctx, minWait+2*h.latency)
	defer cancel()
	q.partial = true
	if len(h.stuck) > 0 {
		q.filter["_id.e"] = map[string]any{"$nin": slices.Collect(maps.Keys(h.stuck))}
	}
	docs, err := s.list(ctx, q)
	return slices.DeleteFunc(docs, func(d *document) bool { return s.CheckShard(d.ID.entity()) != nil }), err
}
