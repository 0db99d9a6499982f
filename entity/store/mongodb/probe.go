package mongodb

import (
	"context"
	"slices"
	"strconv"
	"sync"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
)

const (
	probeInterval = 500 * time.Millisecond
	// A shard is down if it has not answered within probeTimeout, while another has within fastProbe. So a router or a
	// node that is slow makes no shard count as down.
	probeTimeout = 2 * time.Second
	fastProbe    = probeTimeout / 4
	// stuckAfter is how long a read may take during an outage before its documents are suspected of being locked.
	stuckAfter = time.Second
	// maxSlowReads is how many such reads wait for the next round of probes. Others recur.
	maxSlowReads = 16
	// maxProbes limits the concurrent probes of documents, which must leave connections for the batches.
	maxProbes = 48
	// maxRechecks is how many of the stuck entities a round probes again.
	maxRechecks = 8
)

// probeKeys returns an entity key for each shard. It may miss a shard with less than a 10,000th of the hashes.
func (m *chunkMap) probeKeys() map[string]string {
	const maxTries = 100_000
	shards := len(slices.Compact(slices.Sorted(slices.Values(m.shards))))
	keys := map[string]string{}
	for i := 0; i < maxTries && len(keys) < shards; i++ {
		key := strconv.Itoa(i)
		keys[m.shardOf(key)] = key
	}
	return keys
}

// watchShards updates the health of a sharded store, and fails while a shard is down.
func (s *Store) watchShards(ctx context.Context) error {
	chunks := s.chunks.Load()
	if chunks == nil {
		return nil
	}
	latencies, silent := s.probeShards(ctx, chunks)
	if len(silent) == 0 || len(latencies) == 0 {
		s.setHealth(health{})
		return nil
	}

	old := s.health.Load()
	next := health{down: map[string]time.Time{}, latency: slices.Max(latencies)}
	for _, shard := range silent {
		if since, known := old.down[shard]; known {
			next.down[shard] = since
		} else if slices.Min(latencies) < fastProbe {
			next.down[shard] = time.Now()
		}
	}
	if next.isPartial() && old.isPartial() {
		next.stuck = s.findStuck(ctx, old.stuck)
	}
	s.setHealth(next)
	return next.checkAll()
}

// probeShards reads from all shards at once. It returns the latencies of those that answer, and the names of the others.
func (s *Store) probeShards(ctx context.Context, chunks *chunkMap) (latencies []time.Duration, silent []string) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	var mu sync.Mutex
	var probes sync.WaitGroup
	probe := func(shard string, collection *mongo.Collection, filter bson.M) {
		began := time.Now()
		err := s.db.RunCommand(ctx, bson.D{{Key: "find", Value: collection.Name()}, {Key: "filter", Value: filter}}).Err()
		mu.Lock()
		defer mu.Unlock()
		if err == nil {
			latencies = append(latencies, time.Since(began))
		} else if mongo.IsTimeout(err) || !mongo.IsNetworkError(err) { // A broken connection is the router's fault.
			silent = append(silent, shard)
		}
	}
	for shard, key := range chunks.probes {
		probes.Go(func() { probe(shard, s.records, idFilter([]docID{{Entity: key}})) })
	}
	if shard := s.clockShard.Load(); shard != nil && chunks.probes[*shard] == "" {
		probe(*shard, s.meta, bson.M{"_id": metaID})
	}
	probes.Wait()
	return latencies, silent
}

// suspect passes the documents of a slow read to findStuck.
func (s *Store) suspect(ids []docID) {
	select {
	case s.slowReads <- ids:
	default:
	}
}

// findStuck returns the next health.stuck. It probes the documents of the slow reads, and some of the known ones.
func (s *Store) findStuck(ctx context.Context, known map[string]docID) map[string]docID {
	stuck := map[string]docID{}
	suspects := map[docID]bool{}
	for entity, id := range known { // in random order
		if len(suspects) < maxRechecks {
			suspects[id] = true
		} else {
			stuck[entity] = id
		}
	}
	for range len(s.slowReads) {
		for _, id := range <-s.slowReads {
			if s.CheckShard(id.entity()) == nil {
				suspects[id] = true
			}
		}
	}

	var mu sync.Mutex
	var probes sync.WaitGroup
	slots := make(chan struct{}, maxProbes)
	for id := range suspects {
		slots <- struct{}{}
		probes.Go(func() {
			defer func() { <-slots }()
			if s.isStuck(ctx, id) {
				mu.Lock()
				defer mu.Unlock()
				stuck[id.Entity] = id
			}
		})
	}
	probes.Wait()
	return stuck
}

// isStuck reads a document in a transaction, because other reads ignore the locks of a two-phase commit.
func (s *Store) isStuck(ctx context.Context, id docID) (stuck bool) {
	bounded, cancel := context.WithTimeout(ctx, stuckAfter)
	defer cancel()
	_, _ = s.attempt(bounded, func(ctx context.Context) error {
		_, err := s.first(ctx, query{index: byID, filter: idFilter([]docID{id}), brief: true})
		stuck = mongo.IsTimeout(err)
		return context.Canceled // There is nothing to commit.
	})
	return stuck && ctx.Err() == nil
}
