//go:build unix

package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	mongooptions "go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/meshnode/meshnode/entity/internal/checks/mongotest"
	"github.com/meshnode/meshnode/entity/internal/checks/pgtest"
	"github.com/meshnode/meshnode/internal/checks/benchkit"
	"github.com/meshnode/meshnode/rpc"
)

func mongodbCommand() *cobra.Command {
	stores := benchkit.SelectAll("1", "2", "4", "postgres", "builtin")
	cmd := benchkit.Comparison{
		Name:        "mongodb",
		Summary:     "Durable entities on 1, 2 and 4 shards, versus bare updates and the other stores; needs mongod and mongos",
		Rounds:      3,
		Window:      3 * time.Second,
		QuickWindow: time.Second,
		Run: withCluster(func(ctx context.Context, c *storeCluster, o benchkit.Options, out io.Writer) {
			c.runMongo(ctx, o, stores.Names, out)
		}),
	}.Command()
	stores.AddFlag(cmd, "stores", "the stores to measure; a number stands for MongoDB with so many shards")
	return cmd
}

// runMongo runs one load on sharded clusters and on the other stores. They run one after another,
// because idle servers take CPU.
func (c *storeCluster) runMongo(ctx context.Context, o benchkit.Options, stores []string, out io.Writer) {
	if o.Quick {
		c.keys = c.keys[:1000]
	}
	for i := range c.keys {
		c.keys[i] = storedKey(i)
	}
	fmt.Fprintf(out, "3 node processes, %d entities with states of %d bytes\n", len(c.keys), stateBytes)
	for _, name := range stores {
		each := newStoreCluster(c.keys, c.profiles, c.stderr)
		each.measureStore(ctx, o, name, out)
	}
}

// measureStore takes the name of a store, or a number of shards.
func (c *storeCluster) measureStore(ctx context.Context, o benchkit.Options, name string, out io.Writer) {
	defer c.close()
	c.makeDir()
	shards, _ := strconv.Atoi(name)
	if shards > 0 {
		c.mongo = mongotest.Sharded(c, slices.Repeat([]int{1}, shards)...)
		name = "MongoDB, shards of one member: " + name
	} else if name == "postgres" {
		c.db = pgtest.Start(c)
	}
	fmt.Fprintf(out, "\n%s\n", name)
	c.startNodes(ctx)
	size := c.createAccounts(ctx, 0, len(c.keys))
	c.total(ctx, func(*account) int { return 0 }) // fills the caches
	const (
		many = iota
		single
		bare
	)
	loads := []updateLoad{
		many:   c.entityLoad(ctx, o.Window, "many"),
		single: c.entityLoad(ctx, o.Window/4, "single"),
	}
	var work shardWork
	if shards > 0 {
		loads[many] = work.count(ctx, c, loads[many])
	}
	if shards == 2 {
		loads = append(loads, c.bareMongoLoad(ctx, o.Window))
	}
	rounds := c.compare(ctx, o, out, loads)
	fmt.Fprintln(out, "entity calls/s:", rounds.spread(rateOf(many)))
	if shards == 2 {
		fmt.Fprintln(out, "bare updates/s:", rounds.spread(rateOf(bare)))
		fmt.Fprintln(out, "their ratio within a round (target: at least 2):", rounds.spread(rateOf(many).over(rateOf(bare))))
	}
	if name == "builtin" { // its file lacks the latest 50,000 keys or fewer, so it needs many more
		size = c.createAccounts(ctx, len(c.keys), 100*len(c.keys))
	}
	fmt.Fprintf(out, "%.0f bytes per entity and copy, with indexes\n", size)
	for i, s := range work.shards {
		fmt.Fprintf(out, "shard %d, per call: %.3f documents read, %.3f written, %.3f index keys read, %.3f commands, %.0f µs of CPU\n",
			i, s.read/work.calls, s.written/work.calls, s.indexKeys/work.calls, s.commands/work.calls, s.cpuMicros/work.calls)
	}
}

// createAccounts writes to the store directly, so that no call results count toward the size.
func (c *storeCluster) createAccounts(ctx context.Context, first, count int) (bytesEach float64) {
	const batch = 1000
	before := c.storedBytes(ctx)
	for i := 0; i < count; i += batch {
		_, err := fillStore.Call(ctx, c.n, &fillRequest{First: first + i, Count: min(batch, count-i)}, rpc.Peer(c.workers[0]))
		c.check(err)
	}
	return (c.storedBytes(ctx) - before) / float64(count)
}

// storedBytes counts MongoDB's documents before compression, because the states are mostly zeros.
func (c *storeCluster) storedBytes(ctx context.Context) float64 {
	switch {
	case c.mongo != nil:
		var stats struct {
			Data    float64 `bson:"dataSize"`
			Indexes float64 `bson:"indexSize"`
		}
		c.check(c.mongo.Client.Database("admin").RunCommand(ctx, bson.M{"fsync": 1}).Err())
		c.check(c.mongo.Client.Database("meshnode").RunCommand(ctx, bson.M{"dbStats": 1}).Decode(&stats))
		return stats.Data + stats.Indexes
	case c.db != nil:
		size, err := strconv.ParseFloat(c.db.Query("SELECT pg_total_relation_size('meshnode.entities')::text"), 64)
		c.check(err)
		return size
	}
	file, err := os.Stat(filepath.Join(c.dir, c.workers[0], "state.db"))
	c.check(err)
	return float64(file.Size())
}

// shardWork sums what the shards did during the same calls, including polling and pruning.
type shardWork struct {
	calls  float64
	shards []shardCounters
}

// shardCounters holds differences of the counters in one shard's serverStatus.
type shardCounters struct {
	read, written float64 // documents
	indexKeys     float64
	commands      float64
	cpuMicros     float64
}

func (w *shardWork) count(ctx context.Context, c *storeCluster, load updateLoad) updateLoad {
	w.shards = make([]shardCounters, len(c.mongo.Shards))
	add := func(sign float64) {
		for i, shard := range c.mongo.Shards {
			status, err := shard.Client.Database("admin").RunCommand(ctx, bson.M{"serverStatus": 1}).Raw()
			c.check(err)
			get := func(path ...string) float64 { return sign * float64(status.Lookup(path...).AsInt64()) }
			s := &w.shards[i]
			s.read += get("metrics", "queryExecutor", "scannedObjects")
			for _, change := range []string{"inserted", "updated", "deleted"} {
				s.written += get("metrics", "document", change)
			}
			s.indexKeys += get("metrics", "queryExecutor", "scanned")
			s.commands += get("network", "numRequests")
			s.cpuMicros += get("extra_info", "user_time_us") + get("extra_info", "system_time_us")
		}
	}
	return updateLoad{load.name, func() updateRun {
		add(-1)
		r := load.run()
		add(1)
		w.calls += float64(r.updates)
		return r
	}}
}

// bareMongoLoad updates random documents of a sharded collection, each with its own majority write.
func (c *storeCluster) bareMongoLoad(ctx context.Context, window time.Duration) updateLoad {
	client, err := mongo.Connect(mongooptions.Client().ApplyURI(c.mongo.URL() + "?w=majority&journal=true").SetMaxPoolSize(durableCallers))
	c.check(err)
	c.Cleanup(func() { _ = client.Disconnect(ctx) })
	shard := bson.D{{Key: "shardCollection", Value: "bare.accounts"}, {Key: "key", Value: bson.M{"_id": "hashed"}}}
	c.check(client.Database("admin").RunCommand(ctx, shard).Err())
	bare := client.Database("bare").Collection("accounts")
	state := make([]byte, stateBytes)
	var documents []bson.M
	for _, key := range c.keys {
		documents = append(documents, bson.M{"_id": key, "version": 0, "state": state})
	}
	_, err = bare.InsertMany(ctx, documents, mongooptions.InsertMany().SetOrdered(false))
	c.check(err)
	call := func() error {
		change := bson.M{"$inc": bson.M{"version": 1}, "$set": bson.M{"state": state}}
		r, err := bare.UpdateByID(ctx, c.keys[benchkit.RandomIndex(len(c.keys))], change)
		if err != nil || r.ModifiedCount != 1 {
			return cmp.Or(err, mongo.ErrNoDocuments)
		}
		return nil
	}
	c.measureLoop(ctx, durableCallers, window, call) // opens the connections
	return updateLoad{"bare updates, " + benchkit.CallersText(durableCallers), func() updateRun {
		c.measureLoop(ctx, durableCallers, window/5, call)
		r := c.measureLoop(ctx, durableCallers, window, call)
		r.updates = 0
		return r
	}}
}
