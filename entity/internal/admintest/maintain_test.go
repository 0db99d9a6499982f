package admintest

import (
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/internal/checks/testadmin"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/control/keyring"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/rpc"
)

var increment = entity.NewMethod[int, int](entity.New[int]("counter", entity.InMemory()), "Add")

// runMaintained runs a test on nodes that serve in-memory counters.
func runMaintained(t *testing.T, test func(t *testing.T, m *testadmin.Cluster, a *node.Node)) {
	serve := func(n *node.Node) {
		increment.Handle(entity.NewHost(n), func(_ *entity.Context, count, by *int) (*int, error) {
			*count += *by
			return count, nil
		})
	}
	testadmin.Run(t, serve, test)
}

func incrementAll(t *testing.T, via *node.Node, want int) {
	t.Helper()
	for key := range 50 {
		if got, err := increment.Call(t.Context(), via, fmt.Sprint(key), new(1)); err != nil || *got != want {
			t.Fatalf("counter %d: %v, %v; want %d", key, got, err, want)
		}
	}
}

func TestDrainedMemberHoldsNothing(t *testing.T) {
	runMaintained(t, func(t *testing.T, m *testadmin.Cluster, a *node.Node) {
		incrementAll(t, a, 1)
		m.Expect("")(admin.Drain.Call(t.Context(), a, nil, rpc.Peer("a")))
		incrementAll(t, a, 2)
		if ready, _ := a.Ready(); !ready || fmt.Sprint(m.Members(m.Node("b"))) != "[a:cordoned:app-a b:serving:app-b c:serving:app-c]" {
			t.Errorf("ready: %v; members: %v", ready, m.Members(m.Node("b")))
		}
		m.Expect("")(admin.Drain.Call(t.Context(), a, nil, rpc.Peer("c")))
		m.Crash("c")
		incrementAll(t, a, 3)
		m.Expect("b is the last member that serves")(admin.Drain.Call(t.Context(), a, nil, rpc.Peer("b")))
		m.Expect("")(admin.Uncordon.Call(t.Context(), a, nil, rpc.Peer("a")))
		m.Expect("InvalidArgument")(admin.SetWeight.Call(t.Context(), a, new(0.0), rpc.Peer("a")))
		m.Expect("")(admin.SetWeight.Call(t.Context(), a, new(4.0), rpc.Peer("a")))
		testkit.Eventually(t, time.Minute, "a owns most keys", func() bool { return len(m.Node("b").TableOf("counter").Owned("a")) > 190 })
		m.Agree()
		incrementAll(t, a, 4)
	})
}

func TestDrainWaitsForAFrozenReceiver(t *testing.T) {
	runMaintained(t, func(t *testing.T, m *testadmin.Cluster, a *node.Node) {
		incrementAll(t, a, 1)
		m.Freeze("c")
		m.Expect("still handing off")(admin.Drain.Call(t.Context(), a, nil, rpc.Peer("b"), rpc.Timeout(300*time.Millisecond)))
		m.Resume("c")
		m.Expect("")(admin.Drain.Call(t.Context(), a, nil, rpc.Peer("b")))
		m.Crash("b")
		incrementAll(t, a, 2)
	})
}

func TestKeyRotationSurvivesInterruptionsAndRestarts(t *testing.T) {
	runMaintained(t, func(t *testing.T, m *testadmin.Cluster, a *node.Node) {
		key, ballot := membership.GenerateKey(), uint64(0)
		onlyOnB := func(op keyring.Op, key []byte) {
			ballot += 100
			for _, op := range []keyring.Op{keyring.Prepare, op} {
				m.Expect("")(keyring.Method.Call(t.Context(), a, &keyring.Request{Op: op, Ballot: ballot, ID: keyring.ID(key), Key: key}, rpc.Peer("b")))
			}
			for _, name := range []string{"b", "c"} {
				m.Expect("")(nil, m.Stop(name))
				m.Start(name)
			}
			m.Agree()
			changed := a.Changed()
			if time.Sleep(20 * time.Second); changed != a.Changed() {
				t.Fatalf("the members have changed after a partial %s: %v", op, m.Members(a))
			}
		}
		incrementAll(t, a, 1)
		onlyOnB(keyring.Add, key)
		m.Expect("on a, the key is missing")(m.Rotate(keyring.Use, key))
		m.Saved.Store("c", errors.New("disk full"))
		m.Expect("c: cannot save the gossip keys: disk full")(m.Rotate(keyring.Add, key))
		m.Expect("")(m.Rotate(keyring.Add, key))
		onlyOnB(keyring.Use, key)
		m.Expect("on a, the key is the primary")(m.Rotate(keyring.Remove, m.FirstKey))
		m.Expect("on b, the key is the primary")(m.Rotate(keyring.Remove, key))
		m.Expect("")(m.Rotate(keyring.Use, key))
		onlyOnB(keyring.Remove, m.FirstKey)
		m.Expect("")(m.Rotate(keyring.Remove, m.FirstKey))
		incrementAll(t, a, 2)
		m.Expect("gossip keys differ")(nil, m.Launch(m.Build(m.Config("old"))))
		m.Start("new", func(cfg *node.Config) { cfg.Gossip.Key = key })
		m.Agree()
	})
}

func TestSurvivorRestartsBesideACordonedMember(t *testing.T) {
	runMaintained(t, func(t *testing.T, m *testadmin.Cluster, a *node.Node) {
		m.Crash("c")
		m.Agree()
		m.Expect("")(admin.Drain.Call(t.Context(), a, nil, rpc.Peer("a")))
		m.Crash("b")
		m.Start("b", func(cfg *node.Config) { cfg.Join.MinMembers = 3 })
		m.Agree()
		incrementAll(t, a, 1)
	})
}

func TestConcurrentDrainsLeaveAnOwner(t *testing.T) {
	runMaintained(t, func(t *testing.T, m *testadmin.Cluster, a *node.Node) {
		incrementAll(t, a, 1)
		var wg sync.WaitGroup
		for _, name := range []string{"a", "b", "c"} {
			wg.Go(func() {
				_, err := admin.Drain.Call(t.Context(), m.Node(name), nil, rpc.Peer(name))
				t.Log(name, err)
			})
		}
		wg.Wait()
		time.Sleep(5 * time.Second)
		incrementAll(t, a, 2)
	})
}
