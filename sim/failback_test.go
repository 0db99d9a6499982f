package sim_test

import (
	"context"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

// After a partition heals, calls return to the owner quickly, even after many failed attempts and
// under constant traffic.
func TestCallsReturnToOwnerAfterHeal(t *testing.T) {
	for name, outage := range map[string]time.Duration{"short": time.Second, "long": 5 * time.Second} { // After that, it gives up its keys.
		t.Run(name, func(t *testing.T) {
			testsim.Test(t, sim.Config{Nodes: 6, Table: testTable, Seed: 5, Setup: serveWhere}, func(t *testing.T, c *sim.Cluster) {
				const caller, owner, next = 0, 1, 2
				key := ownedBy(c, 1, owner, next)[0]
				by := func() string {
					t.Helper()
					reply, err := where.Call(t.Context(), c.Node(caller), &whereRequest{Key: key}, rpc.Key(key))
					if err != nil {
						t.Fatal(err)
					}
					return reply.Node
				}
				by()
				// The owner still answers gossip, so it stays a member. No relay reaches it.
				repair := c.Change(nil, []int{owner}, func(l *sim.Link) { l.NoStreams = true })
				for end := time.Now().Add(outage); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
					by()
				}
				if got := by(); got != c.Member(next).Name {
					t.Fatalf("%s serves while the owner cannot be reached", got)
				}
				repair()
				healed := time.Now()
				for by() != c.Member(owner).Name {
					time.Sleep(10 * time.Millisecond)
					if time.Since(healed) > 10*time.Second {
						t.Fatal("the owner has not got its calls back")
					}
				}
				t.Logf("back after %v", time.Since(healed))
				if took := time.Since(healed); took > time.Second {
					t.Errorf("back after %v", took)
				}
			})
		})
	}
}

// A half-open connection does not keep a live owner marked as unresponsive, even if both the caller
// and the fallback owner have one.
func TestHalfOpenConnectionRecovers(t *testing.T) {
	testsim.Test(t, sim.Config{Nodes: 6, Table: testTable, Seed: 6, Setup: serveWhere}, func(t *testing.T, c *sim.Cluster) {
		const caller, owner, next = 0, 1, 2
		key := ownedBy(c, 1, owner, next)[0]
		for i := range c.Len() { // so that connections exist
			ask(t, c, i, key)
		}
		c.Link(caller, owner).HalfOpen()
		c.Link(next, owner).HalfOpen()
		begun := time.Now()
		for ask(t, c, caller, key) != c.Member(owner).Name || time.Since(begun) < 300*time.Millisecond {
			time.Sleep(10 * time.Millisecond)
			if time.Since(begun) > time.Second {
				t.Fatal("the owner, which lives, is still passed over")
			}
		}
	})
}

// An in-flight call to a restarted process is not aborted when gossip reports the restart.
func TestCallSurvivesRestartGossip(t *testing.T) {
	slow := rpc.NewMethod[whereRequest, whereReply]("test.Slow")
	setup := func(_ int, n *node.Node) {
		slow.Handle(n, func(ctx context.Context, _ *whereRequest) (*whereReply, error) {
			select {
			case <-time.After(5 * time.Second):
				return &whereReply{Node: n.Name()}, nil
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		})
	}
	testsim.Test(t, sim.Config{Nodes: 3, Table: testTable, Setup: setup}, func(t *testing.T, c *sim.Cluster) {
		other := c.Member(1).Name
		boot := func() uint64 {
			m, _ := c.Node(0).Members().Find(other)
			return m.Boot
		}
		former := boot()
		c.Crash(1)
		time.Sleep(5 * time.Millisecond) // until the others see their connections close
		if err := c.Boot(1); err != nil {
			t.Fatal(err)
		}
		reply, err := slow.Call(t.Context(), c.Node(0), &whereRequest{}, rpc.Peer(other), rpc.Timeout(10*time.Second))
		if err != nil || reply.Node != other {
			t.Errorf("%+v, %v", reply, err)
		}
		if boot() == former {
			t.Error("gossip has not heard of the restart meanwhile")
		}
	})
}
