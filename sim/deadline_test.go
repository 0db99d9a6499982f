package sim_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

// ownedBy returns count keys whose first owners are these nodes, in this order.
func ownedBy(c *sim.Cluster, count int, owners ...int) (keys []string) {
	var want []string
	for _, i := range owners {
		want = append(want, c.Member(i).Name)
	}
	table := c.Node(owners[0]).ClusterTable()
	for i := 0; len(keys) < count; i++ {
		key := fmt.Sprintf("key-%d", i)
		if got := table.Owners(table.Partition(key), len(owners), nil); fmt.Sprint(got) == fmt.Sprint(want) {
			keys = append(keys, key)
		}
	}
	return keys
}

// A call returns by its deadline while it waits for a dial, a reply or a probe that takes longer.
// Calls that share a probe keep their own deadlines.
func TestCallsReturnByDeadline(t *testing.T) {
	const slack = 2 * time.Millisecond
	for _, connected := range []bool{false, true} {
		t.Run(fmt.Sprintf("connected=%v", connected), func(t *testing.T) {
			testsim.Test(t, sim.Config{Nodes: 4, Table: testTable, Seed: 7, Profile: membership.WAN, Setup: serveWhere}, func(t *testing.T, c *sim.Cluster) {
				keys := append(ownedBy(c, 20, 1, 0), ownedBy(c, 20, 1, 2)...) // the next owner is the caller, or another node
				if connected {
					for _, key := range keys {
						ask(t, c, 0, key)
					}
				}
				c.PowerOff(1)
				var calls sync.WaitGroup
				for i, key := range keys {
					for _, timeout := range []time.Duration{20, 300, 510, 700, 990, 1100, 1600} {
						timeout = timeout*time.Millisecond + time.Duration(i)*time.Millisecond
						calls.Go(func() {
							begun := time.Now()
							ctx, opts := t.Context(), []rpc.CallOption{rpc.Key(key), rpc.Timeout(timeout)}
							if i%2 == 0 { // limited by the context, or by the call's own timeout
								var cancel context.CancelFunc
								ctx, cancel = context.WithTimeout(ctx, timeout)
								defer cancel()
								opts = opts[:1]
							}
							_, err := where.Call(ctx, c.Node(0), &whereRequest{Key: key}, opts...)
							if took := time.Since(begun); took > timeout+slack {
								t.Errorf("a call for %q took %v of %v and ended with %v", key, took, timeout, err)
							}
						})
					}
				}
				calls.Wait()
			})
		})
	}
}

// A call that has lost two connections checks whether their processes crashed. That check respects
// the call's timeout.
func TestPoisonCheckRespectsTimeout(t *testing.T) {
	const timeout = time.Second
	p := &poisoned{most: 2}
	testsim.Test(t, p.sixNodes(), func(t *testing.T, c *sim.Cluster) {
		first, due := -1, time.Now().Add(timeout)
		p.c, p.how = c, func(c *sim.Cluster, i int) {
			if first < 0 {
				first = i
			} else {
				time.Sleep(time.Until(due) - 10*time.Millisecond) // virtual time
				c.Isolate(first)                                  // nothing answers in its place
			}
			c.Crash(i)
		}
		_, err := poison.Call(t.Context(), c.Node(0), &poisonRequest{}, rpc.Key(keyOfOthers(c)), rpc.Timeout(timeout))
		if late := time.Since(due); late > time.Millisecond || rpc.CodeOf(err) != rpc.DeadlineExceeded {
			t.Errorf("%v after its deadline: %v", late, err)
		}
		c.Heal()
	})
}

// The time that a call waits for a connection counts against the deadline of its handler too.
func TestHandlerDeadlineAfterDial(t *testing.T) {
	const timeout = 10 * time.Second
	deadline := rpc.NewMethod[struct{}, time.Time]("test.Deadline")
	serve := func(_ int, n *node.Node) {
		deadline.Handle(n, func(ctx context.Context, _ *struct{}) (*time.Time, error) {
			due, _ := ctx.Deadline()
			return &due, nil
		})
	}
	testsim.Test(t, sim.Config{Nodes: 6, Table: testTable, Seed: 3, Setup: serve}, func(t *testing.T, c *sim.Cluster) {
		time.Sleep(11 * time.Minute) // The connections of the start close when they are idle.
		c.Pause(4)
		time.AfterFunc(200*time.Millisecond, func() { c.Resume(4) })
		due := time.Now().Add(timeout)
		got, err := deadline.Call(t.Context(), c.Node(5), nil, rpc.Peer(c.Node(4).Name()), rpc.Timeout(timeout))
		if err != nil {
			t.Fatal(err)
		}
		if later := got.Sub(due); later > 10*time.Millisecond {
			t.Errorf("the handler may take %v longer than its caller waits", later)
		}
	})
}
