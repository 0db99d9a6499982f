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
	expires time.Time
}

// hashKey is the server's $toHashedIndexKey of a string.
func hashKey(key string) int64 {
	const seed, stringType = 0, 15
	b := make([]byte, 0, 128)
	for _, n := range []uint32{seed, stringType, uint32(len(key) + 1)} {
		b = binary.LittleEndian.AppendUint32(b, n)
	}
	sum := md5.Sum(append(append(b, key...), 0))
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
	ids, spanning, groups := make([][]docID, len(requests)), map[string]bool{}, map[string][]request{}
	for i := range requests {
		own := namedIDs(requests[i : i+1])
		ids[i] = own
		onOtherShard := func(id docID) bool {
			return id.Entity != own[0].Entity && m.shardOf(id.Entity) != m.shardOf(own[0].Entity)
		}
		if slices.ContainsFunc(own, onOtherShard) {
			for _, id := range own {
				spanning[id.Entity] = true
			}
		}
	}
	for i, r := range requests {
		shard := ""
		if len(ids[i]) > 0 && !slices.ContainsFunc(ids[i], func(id docID) bool { return spanning[id.Entity] }) {
			shard = m.shardOf(ids[i][0].Entity)
		}
		groups[shard] = append(groups[shard], r)
	}
	return groups
}

func (s *Store) refreshChunks(ctx context.Context) error {
	id, old := s.identity.Load(), s.chunks.Load()
	if id == nil || !id.sharded || (old != nil && time.Now().Before(old.expires)) {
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
	} else if err != nil {
		return err
	}
	m := &chunkMap{shards: []string{""}, expires: time.Now().Add(chunkMapTTL + time.Duration(len(chunks))*time.Millisecond)}
	for _, c := range chunks {
		if bound, ok := c.Min.Lookup("_id.e").Int64OK(); ok {
			m.bounds, m.shards = append(m.bounds, bound), append(m.shards, c.Shard)
		} else { // MinKey
			m.shards[0] = c.Shard
		}
	}
	s.chunks.Store(m)
	return nil
}
