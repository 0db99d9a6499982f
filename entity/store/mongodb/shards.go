package mongodb

import (
	"context"
	"crypto/md5"
	"encoding/binary"
	"fmt"
	"slices"
	"sort"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
)

// chunkMapTTL is how long a chunkMap is used. Each chunk adds a millisecond, which bounds the config servers' work.
const chunkMapTTL = 10 * time.Second

// chunkMap tells which shard holds an entity. It is only a hint: routers still route each command, so a wrong
// one costs a two-phase commit.
//
// Invariant: it is immutable, and shards[i] holds the hashes in [bounds[i-1], bounds[i]). The first and last
// ranges are open-ended, so len(shards) == len(bounds)+1.
type chunkMap struct {
	bounds  []int64
	shards  []string
	probes  map[string]string // see probeKeys
	expires time.Time
}

// hashKey is the server's $toHashedIndexKey of a string.
func hashKey(key string) int64 {
	const (
		seed       = 0
		stringType = 15
	)
	b := make([]byte, 0, 128)
	b = binary.LittleEndian.AppendUint32(b, seed)
	b = binary.LittleEndian.AppendUint32(b, stringType)

	// A BSON string is its length, its bytes and a NUL, which the length includes.
	b = binary.LittleEndian.AppendUint32(b, uint32(len(key)+1))
	b = append(b, key...)
	b = append(b, 0)

	sum := md5.Sum(b)
	return int64(binary.LittleEndian.Uint64(sum[:]))
}

func (m *chunkMap) shardOf(entity string) string {
	hash := hashKey(entity)
	return m.shards[sort.Search(len(m.bounds), func(i int) bool { return hash < m.bounds[i] })]
}

// group divides requests by shard. The group "" holds the cross-shard requests, and any request that shares an
// entity with one, because separate transactions would conflict. If m is nil, it holds all requests.
func (m *chunkMap) group(requests []request) map[string][]request {
	if m == nil {
		return map[string][]request{"": requests}
	}

	// spanning has the entities of the cross-shard requests.
	spanning := map[string]bool{}
	ids := make([][]docID, len(requests))
	for i := range requests {
		ids[i] = namedIDs(requests[i : i+1])
		if m.spansShards(ids[i]) {
			for _, id := range ids[i] {
				spanning[id.Entity] = true
			}
		}
	}

	isSpanning := func(id docID) bool { return spanning[id.Entity] }
	groups := map[string][]request{}
	for i, r := range requests {
		shard := ""
		if len(ids[i]) > 0 && !slices.ContainsFunc(ids[i], isSpanning) {
			shard = m.shardOf(ids[i][0].Entity)
		}
		groups[shard] = append(groups[shard], r)
	}
	return groups
}

// spansShards reports whether the documents are on more than one shard.
func (m *chunkMap) spansShards(ids []docID) bool {
	for _, id := range ids {
		first := ids[0].Entity
		if id.Entity != first && m.shardOf(id.Entity) != m.shardOf(first) {
			return true
		}
	}
	return false
}

// refreshChunks reads the chunkMap of a sharded store, unless the current one is still valid.
func (s *Store) refreshChunks(ctx context.Context) error {
	id := s.identity.Load()
	if id == nil || !id.sharded {
		return nil
	}
	if old := s.chunks.Load(); old != nil && time.Now().Before(old.expires) {
		return nil
	}

	var chunks []struct {
		Min   bson.Raw
		Shard string
	}
	cursor, err := s.client.Database("config").Collection("chunks").Find(ctx, bson.M{"uuid": id.uuid},
		options.Find().SetSort(ascending("min")).SetProjection(ascending("min", "shard")))
	if err == nil {
		err = cursor.All(ctx, &chunks)
	}
	if hasCode(err, codeUnauthorized) {
		return fmt.Errorf("grant find on config.chunks, or each batch loads all shards: %w", err)
	}
	if err != nil {
		return err
	}

	ttl := chunkMapTTL + time.Duration(len(chunks))*time.Millisecond
	m := &chunkMap{shards: []string{""}, expires: time.Now().Add(ttl)}
	for _, c := range chunks {
		if bound, ok := c.Min.Lookup("_id.e").Int64OK(); ok {
			m.bounds = append(m.bounds, bound)
			m.shards = append(m.shards, c.Shard)
		} else {
			m.shards[0] = c.Shard // The first chunk starts at MinKey, which is not a number.
		}
	}
	m.probes = m.probeKeys()
	s.chunks.Store(m)
	return nil
}
