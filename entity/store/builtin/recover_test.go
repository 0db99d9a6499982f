package builtin_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/rpc"
)

func (c *cluster) recover(via string, force bool) (*adminrpc.StoreRecoverReply, error) {
	return adminrpc.StoreRecover.Call(c.t.Context(), c.Node(via), &adminrpc.StoreRecoverRequest{Force: force}, rpc.Peer(via), rpc.Timeout(10*time.Second))
}

func (c *cluster) mustRecover(via string) *adminrpc.StoreRecoverReply {
	c.t.Helper()
	time.Sleep(3 * time.Second) // until the survivors miss their leader
	reply, err := c.recover(via, true)
	if err != nil {
		c.t.Fatal(err)
	}
	return reply
}

// eachStep runs a scenario for the steps from 0, until it reports that there is no such step.
func eachStep(t *testing.T, name string, f func(t *testing.T, c *cluster, step int) (exists bool)) {
	t.Helper()
	step := 0
	for exists := true; exists; step += testkit.Size(5, 1) {
		exists = false
		subScenario(t, fmt.Sprint(name, step), func(t *testing.T, c *cluster) { exists = f(t, c, step) })
	}
	if step < 15 {
		t.Errorf("only %d steps", step)
	}
}

func TestRecoverFromTheLatestCopy(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		c.cfg.Replicas = 5
		voters := c.create("a", "b", "c", "d", "e", "x")
		lost, behind, latest := voters[:3], voters[3], voters[4]
		c.crash(behind)
		c.fill("x", 5)
		written := time.Now()
		time.Sleep(50 * time.Millisecond)                         // A follower outside the fastest majority gets its entries in batches.
		if _, err := c.store("x").Info(t.Context()); err != nil { // as a host does, which keeps its clock exact
			t.Fatal(err)
		}
		c.crash(lost[0])
		if _, err := c.recover("x", true); !errors.Is(err, rpc.FailedPrecondition) {
			t.Fatalf("with a majority: %v", err)
		}
		c.crash(lost[1:]...)
		c.start(behind)
		time.Sleep(3 * time.Second)
		plan, err := c.recover("x", false)
		if err != nil || plan.Node != latest || !slices.Equal(slices.Sorted(slices.Values(plan.Lost)), lost) || written.Sub(plan.LastWrite).Abs() > 10*time.Millisecond {
			t.Fatalf("dry run: %+v, %v", plan, err)
		}
		c.wantRefusal("x", "no majority")
		c.mustRecover("x")
		c.wantRefusal("x", "of 5 replicas")
		c.start("f", "g", "h")
		c.awaitHealthy()
		c.verify("x")
	})
}

// The old voters have a majority of the old configuration, and a write that the survivor lacks.
func TestOldVotersReturnAfterRecovery(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		voters := c.create("a", "b", "c")
		old, survivor := voters[:2], voters[2]
		time.Sleep(time.Second)
		c.crash(survivor)
		if err := c.put(old[0], "lost", 0); err != nil {
			t.Fatal(err)
		}
		delete(c.acked, "lost")
		c.crash(old...)
		c.start(survivor, "d", "e")
		c.mustRecover("d")
		c.awaitHealthy()
		c.fill("d", 5)
		c.start(old...)
		for _, name := range old { // at once, before they can have noticed the recovery
			c.verify(name)
			if values, err := c.load(name, "lost"); err != nil || values[0].Record.Version != 0 {
				t.Errorf("%s reads the old store: %+v, %v", name, values, err)
			}
		}
		c.verify("d")
		c.crash("d")
		time.Sleep(time.Second)
		now := c.awaitHealthy()
		if rejoined := without(now, survivor, "e")[0]; c.disk(rejoined).Get(logFile+".old") == nil {
			t.Errorf("%s has deleted its old log", rejoined)
		}
		c.verify("e")
	})
}

// A replica that does not vote never starts an election, so Raft lets it keep its leader for ever.
func TestReplicaWithoutVoteHidesNoOutage(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		c.create("a-1", "b-1", "c-2", "x")
		c.start("d-3")
		c.await("x", "the removal of b", func(s *admin.StoreStatusReply) bool { return entryOf(s, "b-1").Role == "spare" })
		c.awaitHealthy()
		c.crash("a-1", "c-2")
		c.wantRefusal("x", "no majority")
		if err := c.wantRefusal("x"); !errors.Is(err, store.ErrNoQuorum) {
			t.Errorf("got %v, want ErrNoQuorum", err)
		}
		c.mustRecover("x")
		c.start("e-1")
		c.verify("x")
	})
}

// The node that the store was recovered from is lost before it has any other replica.
func TestRecoverTwice(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		c.cfg.Replicas = 5
		voters := c.create("a", "b", "c", "d", "e", "x")
		time.Sleep(time.Second)
		c.crash(voters[:4]...)
		c.mustRecover("x")
		c.wantRefusal("x", "of 5 replicas")
		c.crash(voters[4])
		c.start(voters[0])
		c.mustRecover("x")
		c.start(voters[1:4]...)
		c.start("f")
		c.awaitHealthy()
		c.verify("x")
	})
}

func TestRecoverAfterAllDirectoriesWereCopied(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		voters := c.create("a", "b", "c")
		c.crash(voters...)
		for _, name := range voters {
			c.setDisk(name, c.copyOf(name))
		}
		c.start(voters...)
		c.wantRefusal("a", "is a copy")
		c.mustRecover("b")
		c.awaitHealthy()
		c.verify("c")
	})
}

func TestRecoverWithoutACopy(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		c.crash(c.create("a", "b", "c", "x")...)
		if _, err := c.recover("x", true); !errors.Is(err, rpc.FailedPrecondition) {
			t.Errorf("got %v, want FailedPrecondition", err)
		}
	})
}

func TestRecoverInterruptedAtEachStep(t *testing.T) {
	eachStep(t, "", func(t *testing.T, c *cluster, step int) bool {
		voters := c.create("a", "b", "c")
		time.Sleep(time.Second)
		c.crash(voters[:2]...)
		survivor := voters[2]
		time.Sleep(3 * time.Second)
		failed := c.failAt(survivor, step, anyOp)
		if _, err := c.recover(survivor, true); !failed.Load() {
			if err != nil {
				t.Fatal(err)
			}
			return false
		}
		c.powerOff(survivor)
		c.start(survivor, "d", "e")
		time.Sleep(time.Second)
		if _, err := c.recover("d", true); err != nil && !errors.Is(err, rpc.FailedPrecondition) { // the first may have completed
			t.Fatal(err)
		}
		c.awaitHealthy()
		c.verify("d")
		return true
	})
}

func TestCopiesReportTheLatestVoters(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		c.start("a", "b", "c")
		if err := c.store("a").Init(t.Context()); err != nil {
			t.Fatal(err)
		}
		voters := c.awaitHealthy() // without writes, which would cause checkpoints
		c.crash(voters...)
		for _, name := range voters {
			c.setDisk(name, c.copyOf(name))
		}
		c.start(voters...)
		c.wantRefusal("a", "no majority of its 3 voters")
	})
}
