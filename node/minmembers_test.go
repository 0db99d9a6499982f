package node

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node/internal/routing"
)

// Nodes that expect each other must not serve a key before all of them serve. Otherwise a table of
// the first few would give them the keys of the others.
func TestMinMembersWaitsForCompleteTable(t *testing.T) {
	const size = 4
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	nodes := make([]*Node, size)
	var seeds []string
	for i := range nodes {
		n, err := New(Config{
			Name: fmt.Sprintf("n%d", i), Cluster: "expect", Seeds: seeds, Join: Join{MinMembers: size}, Profile: membership.Local,
		})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(n.Close)
		nodes[i] = n
		if err := coreOf(n).open(ctx); err != nil {
			t.Fatal(err)
		}
		seeds = []string{nodes[0].Addr().String()}
	}
	var wg sync.WaitGroup
	for _, n := range nodes {
		wg.Go(func() {
			if err := coreOf(n).router.WaitView(ctx, func(v *routing.View) bool { return v.Ready }); err != nil {
				t.Errorf("%s was never ready: %v", n.Name(), err)
				return
			}
			if owners := n.ClusterTable().Len(); owners != size {
				t.Errorf("%s was ready with a table of %d members, want %d", n.Name(), owners, size)
			}
		})
		wg.Go(func() {
			if err := coreOf(n).joiner.Join(ctx); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
}

// A joining node makes one table, however many nodes join with it. Tables of the few that serve
// first would be of no use.
func TestOneTablePerJoin(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		l.edit = func(cfg *Config) { cfg.Join.MinMembers = 4 }
		nodes := make([]*Node, 4)
		var started sync.WaitGroup
		var seeds []string
		for i := range nodes {
			cfg := l.config(fmt.Sprintf("n%d", i))
			cfg.Seeds = seeds
			nodes[i] = l.build(cfg)
			if err := coreOf(nodes[i]).open(t.Context()); err != nil {
				t.Fatal(err)
			}
			seeds = []string{nodes[0].Addr().String()}
			started.Go(func() {
				if err := coreOf(nodes[i]).joiner.Join(t.Context()); err != nil {
					t.Error(err)
				}
			})
		}
		started.Wait()
		agree(t, nodes...)
		l.edit = nil
		cfg := l.config("late")
		cfg.Seeds = seeds
		nodes = append(nodes, l.launch(cfg))
		agree(t, nodes...)
		for _, n := range nodes {
			want := 2 // its own, and the late one's
			if n.Name() == "late" {
				want = 1
			}
			if h := coreOf(n).router.History(); len(h) != want {
				t.Errorf("%s has made %d tables, want %d: %+v", n.Name(), len(h), want, h)
			}
		}
	})
}
