package sim_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

// While members join and leave, nearly all calls of a client reach the owner in one hop. None
// fails, and none is executed twice.
func TestClientFollowsMoves(t *testing.T) {
	var mu sync.Mutex
	var nodes []*node.Node
	var calls, executed, carried atomic.Int64
	visit := rpc.NewMethod[string, string]("test.Visit")
	setup := func(_ int, n *node.Node) {
		visit.Handle(n, func(ctx context.Context, _ *string) (*string, error) {
			executed.Add(1)
			if about, _ := rpc.InfoFrom(ctx); about.Peer != "" {
				carried.Add(1)
			}
			return nil, nil
		})
		mu.Lock()
		defer mu.Unlock()
		nodes = append(nodes, n)
	}
	testsim.Test(t, sim.Config{Nodes: 3, Table: testTable, Profile: membership.Local, Setup: setup}, func(t *testing.T, c *sim.Cluster) {
		client, err := c.Client(t.Context(), 0)
		if err != nil {
			t.Fatal(err)
		}
		var callers sync.WaitGroup
		var over atomic.Bool
		for i := range 4 {
			callers.Go(func() {
				for ; !over.Load(); calls.Add(1) {
					if _, err := visit.Call(t.Context(), client, nil, rpc.Key(fmt.Sprint(i, calls.Load()))); err != nil {
						t.Error(err)
					}
					time.Sleep(20 * time.Millisecond)
				}
			})
		}
		for range testkit.Size(3, 20) {
			i, err := c.Add()
			if err != nil {
				t.Fatal(err)
			}
			c.MustConverge(t, time.Minute)
			time.Sleep(time.Second)
			if err := c.Stop(i); err != nil {
				t.Error(err)
			}
			time.Sleep(time.Second)
		}
		over.Store(true)
		callers.Wait()
		mu.Lock()
		defer mu.Unlock()
		refused := uint64(0)
		for _, n := range nodes {
			refused += n.Stats()["not_owner_sent"]
		}
		clear(nodes)
		straight := 1 - float64(carried.Load()+int64(refused))/float64(calls.Load())
		t.Logf("%d calls: %d were carried by a member, %d refused by one; %.4f went straight in %v",
			calls.Load(), carried.Load(), refused, straight, c.Now())
		if straight < 0.95 || executed.Load() != calls.Load() {
			t.Errorf("%.3f of the calls went straight; %d of %d were executed", straight, executed.Load(), calls.Load())
		}
	})
}

// When a key's owner crashes, streams that follow the key resume at the next owner after the last
// received message. One belongs to a client whose contact node also crashes.
func TestFollowResumesAfterOwnerCrash(t *testing.T) {
	const most = 200
	var opened atomic.Int64
	numbers := rpc.NewStream[int, int]("test.Numbers")
	testsim.Test(t, sim.Config{Nodes: 4, Table: testTable, Setup: func(_ int, n *node.Node) {
		numbers.Handle(n, func(_ context.Context, s *rpc.ServerStream[int, int]) error {
			next, err := s.Recv()
			if err != nil {
				return err
			}
			opened.Add(1)
			for ; *next < most; *next++ {
				if err := s.Send(next); err != nil {
					return err
				}
				time.Sleep(100 * time.Millisecond)
			}
			return nil
		})
	}}, func(t *testing.T, c *sim.Cluster) {
		client, err := c.Client(t.Context(), 1)
		if err != nil {
			t.Fatal(err)
		}
		key := ownedBy(c, 1, 1)[0]
		after := func(last *int) *int {
			if last == nil {
				return new(int)
			}
			next := *last + 1
			return &next
		}
		var followers sync.WaitGroup
		for who, from := range map[string]rpc.Caller{"a member": c.Node(0), "a client": client} {
			followers.Go(func() {
				want := 0
				for got, err := range numbers.Follow(t.Context(), from, key, after) {
					if err == nil && *got != want {
						err = fmt.Errorf("%d; want %d", *got, want)
					}
					if err != nil {
						t.Errorf("%s got %v", who, err)
						return
					}
					want++
				}
				if want != most {
					t.Errorf("%s got %d numbers", who, want)
				}
			})
		}
		time.Sleep(5 * time.Second)
		c.Crash(1)
		followers.Wait()
		if n := opened.Load(); n < 4 {
			t.Errorf("%d streams", n)
		}
	})
}
