//go:build process

package proctest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/meshnode/meshnode/internal/checks/mongotest"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
)

const mongoDatabase, mongoRecords = "meshnode", "records"

// Members crash, stall, leave and lose packets, while routers and a shard's primary crash and chunks
// move. Calls stay linearizable, and each acknowledged append, timer and message is applied once.
func TestMongoFaults(t *testing.T) {
	if !inPrivateNetwork(t) {
		return
	}
	c := newFaultCluster(t)
	db := mongotest.Sharded(t, 3, 1)
	c.where.url = db.Expose(c.ip)
	// Call rarely, because seven MongoDB servers share the CPUs with the nodes. Once the CPUs are
	// saturated, the backlog of messages and timers grows until calls time out.
	c.period = 40 * logCallPeriod
	c.checkLinearizable(func(d time.Duration) {
		ctx, cancel := context.WithCancel(t.Context())
		var mover sync.WaitGroup
		defer mover.Wait()
		defer cancel()
		var moves atomic.Int64
		var recovering atomic.Bool // a move is a fault too: it blocks its shard's commits for seconds
		mover.Go(func() { moveChunks(ctx, t, db, &recovering, &moves) })
		c.injectFaults(d, append(c.memberFaults(), c.mongoFaults(db)...), func() round {
			recovering.Store(true)
			defer recovering.Store(false)
			c.awaitCommits()
			return round{victims: c.rng.Perm(len(c.members))}
		})
		testkit.EventuallyWithReason(t, 2*testkit.Timeout, func() bool { return moves.Load() >= 2 }, func() string { return "chunks do not move" })
		c.counts["chunk move"] += int(moves.Load())
	})
}

// awaitCommits waits until calls to many entities succeed in a row. An election can outlast a round,
// and faults show nothing while the store is down.
func (c *faultCluster) awaitCommits() {
	var last error
	streak := 0
	testkit.EventuallyWithReason(c.t, testkit.Timeout, func() bool {
		streak++
		if _, err := bump.Call(c.t.Context(), c.n, new(1), rpc.Key(counterKey(streak)), rpc.Timeout(5*time.Second)); err != nil {
			streak, last = 0, err
		}
		return streak == 20
	}, func() string { return fmt.Sprint("commits do not resume: ", last) })
}

// moveChunks moves a random range of entities every few seconds unless it is paused, until ctx is done.
func moveChunks(ctx context.Context, t *testing.T, db *mongotest.Cluster, paused *atomic.Bool, moves *atomic.Int64) {
	for ; ctx.Err() == nil; <-time.After(5 * time.Second) {
		for paused.Load() { // then the move begins together with the next faults
			<-time.After(100 * time.Millisecond)
		}
		if err := db.MoveChunk(ctx, mongoDatabase, mongoRecords, int64(rand.Uint64())); err == nil {
			moves.Add(1)
		} else if ctx.Err() == nil {
			t.Logf("a chunk move failed: %v", err)
		}
	}
}

func (c *faultCluster) mongoFaults(db *mongotest.Cluster) []fault {
	// A fault can occur twice in a round, but kills only one server, so that a majority remains.
	kill := func(pick func() *mongotest.Server) func(int) func() {
		down := false
		return func(int) func() {
			if down {
				return func() {}
			}
			s := pick()
			s.Kill()
			down = true
			return func() { s.Start(); down = false }
		}
	}
	var replies []string
	for _, r := range db.Routers {
		_, port, _ := net.SplitHostPort(r.Addr)
		replies = append(replies, "INPUT -p tcp --sport "+port)
	}
	return []fault{
		{"router kill", kill(func() *mongotest.Server { return db.Routers[c.rng.IntN(len(db.Routers))] })},
		{"primary kill", kill(db.Shards[0].Primary)},
		// Commits succeed, but the member does not learn it.
		{"database replies cut", func(i int) func() { return c.drop(i, replies...) }},
	}
}

// A third shard joins under load, and MongoDB's balancer fills it. No call fails, and afterwards each
// shard has a like share of the entities and the writes.
func TestMongoAddedShardTakesItsShare(t *testing.T) {
	db, addrs := mongotest.Sharded(t, 1, 1), freeAddrs(t, 4)
	c := newStoreCluster(t, storeLocation{url: db.URL()}, addrs[1:])
	c.probeTimeout = time.Second // see TestLeaderKills
	c.start(addrs[0])
	// The balancer tolerates a difference of three chunks, so the data must be much larger.
	storePadding(t, c.store, 72)
	db.SetChunkSize(mongoDatabase, mongoRecords, 1)

	counters := &counterCluster{t: t, n: c.n, args: []string{"-store"}, rate: 100}
	ctx, cancel := context.WithCancel(t.Context())
	var load sync.WaitGroup
	defer load.Wait()
	defer cancel()
	load.Go(func() { counters.run(ctx.Done()) })
	awaitCalls := func(n int64) {
		want := counters.calls.Load() + n
		testkit.EventuallyWithReason(t, testkit.Timeout, func() bool { return counters.calls.Load() >= want }, func() string { return "the calls do not complete" })
	}
	awaitCalls(500)

	db.AddShard(1)
	added := time.Now()
	testkit.EventuallyWithReason(t, 3*testkit.Timeout, func() bool { awaitCalls(100); return db.Balanced(mongoDatabase, mongoRecords) },
		func() string { return "the balancer does not finish" })
	t.Logf("the shards were balanced after %.0f s", time.Since(added).Seconds())
	before := db.Writes()
	awaitCalls(2000)
	writes := db.Writes()
	for i := range writes {
		writes[i] -= before[i]
	}
	cancel()
	load.Wait()
	checkShares(t, "writes", writes)
	checkShares(t, "entities", db.Counts(mongoDatabase, mongoRecords, bson.M{"t": "e", "v": bson.M{"$gt": 0}}))

	calls := counters.calls.Load()
	counters.verify()
	t.Logf("%d calls, %d failed, %d lost or doubled", calls, counters.failed.Load(), counters.wrong.Load())
	if counters.failed.Load() > 0 {
		t.Error("calls failed")
	}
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
		must(t, err)
		for _, o := range outcomes {
			must(t, o.Err)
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
