package node_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
)

var countVisit = rpc.NewMethod[string, int]("visits.Count")

// visitors counts visits in memory, by partition and visitor.
type visitors struct {
	mu     sync.Mutex
	counts map[uint32]map[string]int
}

func (v *visitors) count(ctx context.Context, visitor *string) (*int, error) {
	about, _ := rpc.InfoFrom(ctx)
	v.mu.Lock()
	defer v.mu.Unlock()
	counts := v.counts[about.Partition]
	counts[*visitor]++
	count := counts[*visitor]
	return &count, nil
}

// export writes the counts of a partition that this node has lost.
func (v *visitors) export(partition uint32, w io.Writer) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	return json.NewEncoder(w).Encode(v.counts[partition])
}

// take reads the counts of a partition that this node has gained.
func (v *visitors) take(a *node.Arrival) error {
	counts := make(map[string]int)
	if a.State != nil { // nil: the partition is new, or its owner has crashed
		if err := json.NewDecoder(a.State).Decode(&counts); err != nil {
			return err
		}
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	if a.Merge { // there were two copies: keep the higher count
		for visitor, own := range v.counts[a.Partition] {
			if counts[visitor] != 0 && counts[visitor] != own {
				a.Conflicts++
			}
			counts[visitor] = max(counts[visitor], own)
		}
	}
	v.counts[a.Partition] = counts
	return nil
}

// drop forgets a partition that another node has now.
func (v *visitors) drop(partition uint32) {
	v.mu.Lock()
	defer v.mu.Unlock()
	delete(v.counts, partition)
}

// Counts in memory move with their keys. Here 100 visitors are counted by one node, two more nodes
// join, and the visitors come again.
func ExampleNode_OnHandoff() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	var nodes []*node.Node
	start := func(name string) {
		cfg := node.Config{Name: name, Cluster: "example-handoff", Profile: membership.Local, Table: router.Params{Partitions: 256}}
		for _, n := range nodes {
			cfg.Seeds = append(cfg.Seeds, n.Addr().String())
		}
		n, err := node.New(cfg)
		if err != nil {
			panic(err)
		}
		v := &visitors{counts: make(map[uint32]map[string]int)}
		countVisit.Handle(n, v.count)
		if err := n.OnHandoff("visits", node.Handoff{Export: v.export, Import: v.take, Drop: v.drop}); err != nil {
			panic(err)
		}
		startCtx, cancel := context.WithTimeout(ctx, 30*time.Second)
		defer cancel()
		if err := n.Start(startCtx); err != nil {
			panic(err)
		}
		nodes = append(nodes, n)
	}
	visitAll := func() (sum int) {
		for i := range 100 {
			visitor := fmt.Sprint("visitor-", i)
			count, err := countVisit.Call(ctx, nodes[0], &visitor, rpc.Key(visitor))
			if err != nil {
				panic(err)
			}
			sum += *count
		}
		return sum
	}
	start("a")
	fmt.Println(visitAll())
	start("b")
	start("c")
	fmt.Println(visitAll())
	for _, n := range nodes {
		n.Close()
	}
	// Output:
	// 100
	// 200
}
