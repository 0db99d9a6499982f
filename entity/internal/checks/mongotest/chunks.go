package mongotest

import (
	"context"
	"fmt"
	"slices"

	"go.mongodb.org/mongo-driver/v2/bson"
)

// MoveChunk moves hashes of a collection with a hashed shard key to the next shard: those from the
// given one to the end of its chunk. It can fail during other faults.
func (c *Cluster) MoveChunk(ctx context.Context, database, collection string, hash int64) error {
	config := c.Client.Database("config")
	namespace := database + "." + collection
	var sharded struct {
		UUID bson.Binary
		Key  bson.D
	}
	if err := config.Collection("collections").FindOne(ctx, bson.M{"_id": namespace}).Decode(&sharded); err != nil {
		return fmt.Errorf("find the shard key of %s: %w", namespace, err)
	}
	from := bson.M{sharded.Key[0].Key: hash}
	var chunk struct {
		Shard string
		Max   bson.Raw
	}
	filter := bson.M{"uuid": sharded.UUID, "min": bson.M{"$lte": from}, "max": bson.M{"$gt": from}}
	if err := config.Collection("chunks").FindOne(ctx, filter).Decode(&chunk); err != nil {
		return fmt.Errorf("find the chunk of %d: %w", hash, err)
	}
	next := slices.IndexFunc(c.Shards, func(s *Set) bool { return s.Name == chunk.Shard }) + 1
	return admin(ctx, c.Client, "moveRange", namespace, "min", from, "max", chunk.Max, "toShard", c.Shards[next%len(c.Shards)].Name).Err()
}

// SetChunkSize makes the balancer move data between shards that differ by three times this size.
func (c *Cluster) SetChunkSize(database, collection string, mebibytes int) {
	retry(c.t, "set the chunk size", func(ctx context.Context) error {
		return admin(ctx, c.Client, "configureCollectionBalancing", database+"."+collection, "chunkSize", mebibytes).Err()
	})
}

// Balanced reports whether the balancer has nothing to move.
func (c *Cluster) Balanced(database, collection string) bool {
	var status struct {
		Compliant bool `bson:"balancerCompliant"`
	}
	retry(c.t, "query the balancer", func(ctx context.Context) error {
		return admin(ctx, c.Client, "balancerCollectionStatus", database+"."+collection).Decode(&status)
	})
	return status.Compliant
}

// Counts returns how many matching documents each shard owns. The copies that migrations leave
// behind do not count.
func (c *Cluster) Counts(database, collection string, filter bson.M) []int64 {
	var plan struct {
		Stats struct {
			Stages struct {
				Shards []struct {
					Name     string `bson:"shardName"`
					Returned int64  `bson:"nReturned"`
				}
			} `bson:"executionStages"`
		} `bson:"executionStats"`
	}
	find := bson.D{{Key: "find", Value: collection}, {Key: "filter", Value: filter}}
	retry(c.t, "count documents", func(ctx context.Context) error {
		return c.Client.Database(database).RunCommand(ctx, bson.D{{Key: "explain", Value: find}}).Decode(&plan)
	})
	counts := make([]int64, len(c.Shards))
	for _, shard := range plan.Stats.Stages.Shards {
		counts[slices.IndexFunc(c.Shards, func(s *Set) bool { return s.Name == shard.Name })] = shard.Returned
	}
	return counts
}

// Writes returns how many documents each shard's primary has inserted, updated or deleted since it
// started.
func (c *Cluster) Writes() []int64 {
	var counts []int64
	for _, s := range c.Shards {
		var status struct {
			Metrics struct {
				Document struct{ Inserted, Updated, Deleted int64 }
			}
		}
		retry(c.t, "count writes", func(ctx context.Context) error { return admin(ctx, s.Client, "serverStatus", 1).Decode(&status) })
		d := status.Metrics.Document
		counts = append(counts, d.Inserted+d.Updated+d.Deleted)
	}
	return counts
}
