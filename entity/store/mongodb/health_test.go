//go:build process

package mongodb

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"

	entities "github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/internal/checks/mongotest"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/base/clusterversion"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/rpc"
)

// outageCluster has two nodes with counters, and a store without background work for the test itself.
type outageCluster struct {
	*testing.T
	store *Store
	node  *node.Node
	add   func(ctx context.Context, key string, n int) (*int, error)
}

func newOutageCluster(t *testing.T, url string) *outageCluster {
	s := deployment{url: url}.create(t, newStore)
	wantError(t, s.refreshChunks(t.Context()), nil)
	add := entities.NewMethod[int, int](entities.New[int]("kind"), "Add")
	nodes := testcluster.New(t, node.New, func(h testcluster.Host) node.Config {
		return node.Config{Name: h.Name, Cluster: h.Cluster, Bind: h.Bind, Seeds: h.Seeds, Network: h.Network, Logger: h.Logger}
	})
	nodes.Setup = func(n *node.Node) {
		host := entities.NewHost(n, entities.WithStore(attach(t, Open, url, s.db.Name())))
		add.Handle(host, func(_ *entities.Context, sum, n *int) (*int, error) {
			*sum += *n
			return new(*sum), nil
		})
	}
	c := &outageCluster{T: t, store: s, node: nodes.Start("a")}
	c.add = func(ctx context.Context, key string, n int) (*int, error) { return add.Call(ctx, c.node, key, &n) }
	nodes.Start("b")
	nodes.Agree()
	return c
}

// keys returns new keys on a shard.
func (c *outageCluster) keys(shard *mongotest.Set, n int) (keys []string) {
	for len(keys) < n {
		key := fmt.Sprint(random(1 << 60))
		if c.store.chunks.Load().shardOf(entityKey("kind", key)) == shard.Name {
			keys = append(keys, key)
		}
	}
	return keys
}

// timers returns a transaction whose timers add 1 to each key.
func timers(delay time.Duration, keys ...string) (txn store.Txn) {
	for _, key := range keys {
		m := store.Message{ID: key, Target: entity(key), Method: "kind.Add", Timer: "t", Body: []byte{1}, Delay: delay}
		txn.Send = append(txn.Send, m)
	}
	return txn
}

// awaitTimers waits until calls to all keys succeed in a row, and show that each timer has fired once.
func (c *outageCluster) awaitTimers(keys []string) {
	c.Helper()
	testkit.EventuallyNoError(c.T, testkit.Timeout, "the timers", func() error {
		for _, key := range keys {
			if sum, err := c.add(c.Context(), key, 0); err != nil {
				return err
			} else if *sum != 1 {
				return fmt.Errorf("%s has the sum %d", key, *sum)
			}
		}
		return nil
	})
}

func (c *outageCluster) awaitProblem(text string) {
	c.Helper()
	testkit.Eventually(c.T, testkit.Timeout, "the status "+text, func() bool {
		status, err := admin.StoreStatus.Call(c.Context(), c.node, nil)
		healthy := err == nil && status.Problem == "" && len(status.Warnings) == 0
		return err == nil && strings.Contains(status.Problem, text) && healthy == (text == "")
	})
}

// interruptCommit leaves a two-phase commit prepared, with the shard of first as its coordinator.
func (c *outageCluster) interruptCommit(coordinator *mongotest.Set, first, second string) {
	const failPoint = "hangBeforeWritingDecision"
	db := coordinator.Client.Database("admin")
	entered := command(c.T, db, "configureFailPoint", failPoint, "mode", "alwaysOn").Lookup("count").AsInt64()
	go func() {
		_, _ = c.store.attempt(c.Context(), func(ctx context.Context) (err error) {
			for _, key := range []string{first, second} {
				filter := bson.M{"_id.e": entityKey("kind", key)}
				_, failed := c.store.records.UpdateMany(ctx, filter, bson.M{"$set": bson.M{"locked": true}})
				err = errors.Join(err, failed)
			}
			return err
		})
	}()
	command(c.T, db, "waitForFailPoint", failPoint, "timesEntered", entered+1, "maxTimeMS", testkit.Timeout.Milliseconds())
}

// awaitSearch waits until the search in a backlog, which goes kind by kind, finds the timers of the next day.
func (c *outageCluster) awaitSearch(limit int) {
	testkit.Eventually(c.T, testkit.Timeout, "a full claim", func() bool {
		if c.store.watchShards(c.Context()) == nil {
			return false
		}
		r := &store.ClaimRequest{Limit: limit, DefaultKindLimit: limit}
		docs, _, _, err := c.store.candidates(c.Context(), r, time.Now().Add(24*time.Hour).UnixMicro())
		return err == nil && len(docs) == limit
	})
}

// Each shard fails in turn, so that the clock and the restore marker do too. The timers outlast a reading of the clock.
func TestShardOutageSparesOtherShards(t *testing.T) {
	db := mongotest.Sharded(t, 1, 1)
	c := newOutageCluster(t, db.URL())
	for i, failing := range db.Shards {
		c.awaitProblem("")
		warm := c.keys(failing, 4)
		commit(t, c.store, timers(2*time.Second, warm...))
		c.awaitTimers(warm)

		spared := c.keys(db.Shards[1-i], 20)
		affected := append(c.keys(db.Shards[1-i], 1), c.keys(failing, 8)...)
		const delay = maxReadingAge + 5*time.Second
		commit(t, c.store, timers(delay, affected...), timers(delay, spared...))
		commit(t, c.store, timers(time.Hour, c.keys(db.Shards[1-i], 3*kindPage)...))
		c.interruptCommit(failing, affected[1], affected[0])
		failing.Members[0].Kill()

		ctx, stop := context.WithCancel(t.Context())
		var callers sync.WaitGroup
		for _, key := range append(warm, affected...) {
			callers.Go(func() {
				for pause.Sleep(ctx, 50*time.Millisecond) {
					_, _ = c.add(ctx, key, 0)
				}
			})
		}
		c.awaitTimers(spared)
		c.awaitProblem(failing.Name)
		c.awaitSearch(2 * kindPage)
		if _, err := c.add(ctx, warm[0], 1); !errors.Is(err, rpc.Unavailable) || !strings.Contains(err.Error(), failing.Name) {
			t.Errorf("got %v; want an error that names the shard", err)
		}
		stop()
		callers.Wait()
		c.store.setHealth(health{})

		failing.Members[0].Start()
		c.awaitTimers(affected)
	}

	_, err := c.store.meta.UpdateByID(t.Context(), metaID, bson.M{"$inc": bson.M{"format": 1}})
	wantError(t, err, nil)
	ctx, cancel := context.WithTimeout(t.Context(), testkit.Timeout)
	defer cancel()
	select {
	case <-c.node.Done():
	case <-ctx.Done():
	}
	wantError(t, c.node.Run(ctx), clusterversion.ErrTooOld)
}
