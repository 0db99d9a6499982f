// Package bugs has ten services with one realistic mistake each. The test copies it into a module of its own. With the
// build tag fixed, the services are correct.
package bugs

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

func randomKey(r *rand.Rand) string { return fmt.Sprint("key-", r.IntN(20)) }

func fiveNodes(serve func(*node.Node)) sim.Config {
	return sim.Config{Nodes: 5, Setup: func(_ int, n *node.Node) { serve(n) }}
}

// locked runs f under a lock, which stands for those of the nodes, the database and the test.
func locked(f func()) {
	mu.Lock()
	defer mu.Unlock()
	f()
}

var mu sync.Mutex

func must(err error) {
	if err != nil {
		panic(err)
	}
}

// withDatabase is fiveNodes for a service that depends on db.
func withDatabase(serve func(*node.Node)) sim.Config {
	cfg := fiveNodes(serve)
	cfg.Dependencies = []*sim.Dependency{db}
	return cfg
}

// db guards the tables of each test.
var db = sim.NewDependency("postgres")

// transaction runs f in the database.
func transaction(ctx context.Context, n *node.Node, f func()) error {
	return db.Call(ctx, n, func() error { f(); return nil })
}

// inspect runs f in the database, so that it does not race with the goroutines of the nodes.
func inspect(t *testing.T, c *sim.Cluster, f func()) { must(transaction(t.Context(), c.Node(0), f)) }

func keyOf(ctx context.Context) string {
	info, _ := rpc.InfoFrom(ctx)
	return info.Key()
}
