//go:build process && linux

package mongodb

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/tests/entityfixture"
	"github.com/meshnode/meshnode/entity/tests/workload"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/tests/fault"
	"github.com/meshnode/meshnode/tests/fixture"
)

const mongoDatabase, mongoRecords = "meshnode", "records"

// Members crash, stall, leave and lose packets, while routers and a shard's primary crash and chunks
// move. Calls stay linearizable, and each acknowledged append, timer and message is applied once.
func TestMongoFaults(t *testing.T) {
	fixture.InNetwork(t, func(network *fixture.Network) {
		c := workload.StartEntityWorkers(t, 5, 0, fixture.Config{Network: network, Store: entityfixture.ShardedMongoDB(t, 3, 1)})
		// MoveChunk is left out of the schedule, because BeforeRound starts a chunk migration in every round.
		faults := fault.NewSchedule(c.Cluster, slices.DeleteFunc(slices.Clone(fault.All), func(f fault.Fault) bool { return f.Name == fault.MoveChunk.Name }))
		faults.BeforeRound = func(target fault.Target) func() {
			awaitCommits(c)
			return fault.MoveChunk.Inject(target)
		}
		// Call rarely, because seven MongoDB servers share the CPUs with the nodes. Once the CPUs are
		// saturated, the backlog of messages and timers grows until calls time out.
		logs := workload.StartLogs(c, 400*time.Millisecond)
		logs.RepeatUntilEnough(func() { faults.Run(fault.Duration(time.Minute)) })
		logs.Check()
	})
}

// awaitCommits waits until calls to many entities succeed in a row. An election can outlast a round,
// and faults show nothing while the store is down.
func awaitCommits(c *entityfixture.Cluster) {
	var last error
	streak := 0
	testkit.EventuallyWithReason(c.T, testkit.Timeout, func() bool {
		streak++
		if _, err := workload.Bump.Call(c.T.Context(), c.Local, new(1), rpc.Key(workload.CounterKey(streak)), rpc.Timeout(5*time.Second)); err != nil {
			streak, last = 0, err
		}
		return streak == 20
	}, func() string { return fmt.Sprint("commits do not resume: ", last) })
}

// A third shard joins under load, and MongoDB's balancer fills it. No call fails, and afterwards each
// shard has a like share of the entities and the writes.
func TestMongoAddedShardTakesItsShare(t *testing.T) {
	c := workload.StartEntityWorkers(t, 3, time.Second, fixture.Config{Store: entityfixture.ShardedMongoDB(t, 1, 1)})
	db := entityfixture.ShardsOf(c.Store)
	// The balancer tolerates a difference of three chunks, so the data must be much larger.
	storePadding(t, c.Records, 72)
	db.SetChunkSize(mongoDatabase, mongoRecords, 1)

	counters := workload.StartCounters(c, 100, 5000)
	counters.AwaitCalls(500)

	db.AddShard(1)
	added := time.Now()
	testkit.EventuallyWithReason(t, 3*testkit.Timeout, func() bool { counters.AwaitCalls(100); return db.Balanced(mongoDatabase, mongoRecords) },
		func() string { return "the balancer does not finish" })
	t.Logf("the shards were balanced after %.0f s", time.Since(added).Seconds())
	before := db.Writes()
	counters.AwaitCalls(2000)
	writes := db.Writes()
	for i := range writes {
		writes[i] -= before[i]
	}
	counters.Check()
	checkShares(t, "writes", writes)
	checkShares(t, "entities", db.Counts(mongoDatabase, mongoRecords, bson.M{"t": "e", "v": bson.M{"$gt": 0}}))
}

// storePadding creates entities that are never called.
func storePadding(t *testing.T, s store.Store, mebibytes int) {
	state := make([]byte, 8<<10)
	for batch := range mebibytes {
		txns := make([]store.Txn, 1<<20/len(state))
		for i := range txns {
			txns[i].Changes = []store.Change{{Entity: store.EntityID{Kind: "padding", Key: fmt.Sprint(batch, "-", i)}, Op: store.Put, State: state}}
		}
		outcomes, err := s.Commit(t.Context(), txns)
		fixture.Must(t, err)
		for _, o := range outcomes {
			fixture.Must(t, o.Err)
		}
	}
}

func checkShares(t *testing.T, what string, perShard []int64) {
	t.Helper()
	t.Logf("%s per shard: %v", what, perShard)
	var total int64
	for _, n := range perShard {
		total += n
	}
	for i, n := range perShard {
		if n <= total/4 || n > total/2 {
			t.Errorf("shard %d has %d of %d %s; want between a quarter and a half", i, n, total, what)
		}
	}
}
