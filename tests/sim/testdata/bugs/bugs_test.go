// Package bugs has five services with one realistic mistake each. The test copies it into a module of its own. With the
// build tag fixed, the services are correct.
package bugs

import (
	"fmt"
	"math/rand/v2"
	"sync"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/sim"
)

func randomKey() string { return fmt.Sprint("key-", rand.N(20)) }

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
