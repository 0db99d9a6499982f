package admin_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/control/keyring"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
)

var increment = entity.NewMethod[int, int](entity.New[int]("counter", entity.InMemory()), "Add")

// maintained is a cluster whose nodes serve in-memory counters, and save their gossip keys.
type maintained struct {
	*testcluster.Cluster[node.Config, *node.Node]
	t        *testing.T
	firstKey []byte
	saved    sync.Map // by node: its keys, or the error with which saving fails
}

func runMaintained(t *testing.T, test func(t *testing.T, m *maintained, a *node.Node)) {
	t.Parallel()
	testcluster.Run(t, func(t *testing.T) {
		m := &maintained{t: t, firstKey: membership.GenerateKey()}
		m.Cluster = testcluster.New(t, node.New, m.config)
		m.Setup = func(n *node.Node) {
			increment.Handle(entity.NewHost(n), func(_ *entity.Context, count, by *int) (*int, error) {
				*count += *by
				return count, nil
			})
		}
		a, _, _ := m.Start("a"), m.Start("b"), m.Start("c")
		m.Agree()
		test(t, m, a)
	})
}

func (m *maintained) config(h testcluster.Host) node.Config {
	cfg := node.Config{
		Name: h.Name, Bind: h.Bind, Seeds: h.Seeds, Network: h.Network, Logger: h.Logger, AppVersion: "app-" + h.Name,
		Profile: membership.Local, Table: router.Params{Partitions: 256}, Limits: node.Limits{Damping: -1},
	}
	cfg.Gossip.Key, cfg.Gossip.Save = m.firstKey, func(keys [][]byte) error {
		previous, _ := m.saved.Swap(h.Name, keys)
		err, _ := previous.(error)
		return err
	}
	if saved, ok := m.saved.Load(h.Name); ok {
		keys := append(slices.Clone(saved.([][]byte)), nil)
		cfg.Gossip.Key, cfg.Gossip.Secondary = keys[0], keys[1]
	}
	return cfg
}

// expect requires an error that contains want, or none if want is empty.
func (m *maintained) expect(want string) func(any, error) {
	return func(_ any, err error) {
		m.t.Helper()
		if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
			m.t.Fatalf("got the error %v; want %q", err, want)
		}
	}
}

func (m *maintained) incrementAll(via *node.Node, want int) {
	m.t.Helper()
	for key := range 50 {
		if got, err := increment.Call(m.t.Context(), via, fmt.Sprint(key), new(1)); err != nil || *got != want {
			m.t.Fatalf("counter %d: %v, %v; want %d", key, got, err, want)
		}
	}
}

func (m *maintained) members(via *node.Node) (all []string) {
	reply, err := admin.Members.Call(m.t.Context(), via, &admin.MembersRequest{Check: true}, rpc.Peer(via.Name()))
	m.expect("")(reply, err)
	for _, one := range reply.Members {
		all = append(all, fmt.Sprint(one.Name, ":", one.Serving, ":", one.AppVersion))
	}
	return all
}

func (m *maintained) rotate(op keyring.Op, key []byte) ([]keyring.Report, error) {
	return keyring.Apply(m.t.Context(), m.Node("a"), keyring.Request{Op: op, ID: keyring.ID(key), Key: key})
}

func TestDrainedMemberHoldsNothing(t *testing.T) {
	runMaintained(t, func(t *testing.T, m *maintained, a *node.Node) {
		m.incrementAll(a, 1)
		m.expect("")(admin.Drain.Call(t.Context(), a, nil, rpc.Peer("a")))
		m.incrementAll(a, 2)
		if ready, _ := a.Ready(); !ready || fmt.Sprint(m.members(m.Node("b"))) != "[a:cordoned:app-a b:serving:app-b c:serving:app-c]" {
			t.Errorf("ready: %v; members: %v", ready, m.members(m.Node("b")))
		}
		m.expect("")(admin.Drain.Call(t.Context(), a, nil, rpc.Peer("c")))
		m.Crash("c")
		m.incrementAll(a, 3)
		m.expect("b is the last member that serves")(admin.Drain.Call(t.Context(), a, nil, rpc.Peer("b")))
		m.expect("")(admin.Uncordon.Call(t.Context(), a, nil, rpc.Peer("a")))
		m.expect("InvalidArgument")(admin.SetWeight.Call(t.Context(), a, new(0.0), rpc.Peer("a")))
		m.expect("")(admin.SetWeight.Call(t.Context(), a, new(4.0), rpc.Peer("a")))
		testkit.Eventually(t, time.Minute, "a owns most keys", func() bool { return len(m.Node("b").TableOf("counter").Owned("a")) > 190 })
		m.Agree()
		m.incrementAll(a, 4)
	})
}

func TestDrainWaitsForAFrozenReceiver(t *testing.T) {
	runMaintained(t, func(t *testing.T, m *maintained, a *node.Node) {
		m.incrementAll(a, 1)
		m.Freeze("c")
		m.expect("still handing off")(admin.Drain.Call(t.Context(), a, nil, rpc.Peer("b"), rpc.Timeout(300*time.Millisecond)))
		m.Resume("c")
		m.expect("")(admin.Drain.Call(t.Context(), a, nil, rpc.Peer("b")))
		m.Crash("b")
		m.incrementAll(a, 2)
	})
}

func TestEvictedMemberIsForgottenEverywhere(t *testing.T) {
	runMaintained(t, func(t *testing.T, m *maintained, a *node.Node) {
		m.expect("FailedPrecondition")(admin.Evict.Call(t.Context(), a, new("c")))
		m.Crash("c")
		m.Agree()
		m.expect("c would miss the step")(m.rotate(keyring.Add, membership.GenerateKey()))
		m.expect("")(admin.Evict.Call(t.Context(), a, new("c")))
		for range 10 {
			if all := append(m.members(a), m.members(m.Node("b"))...); len(all) != 4 {
				t.Fatal(all)
			}
			time.Sleep(5 * time.Second)
		}
		m.expect("NotFound")(admin.Evict.Call(t.Context(), a, new("c")))
		m.expect("")(m.rotate(keyring.Add, membership.GenerateKey()))
		m.Start("c")
		m.Agree()
	})
}

func TestSurvivorsRestartWithoutTheExpectedMembers(t *testing.T) {
	runMaintained(t, func(_ *testing.T, m *maintained, _ *node.Node) {
		m.Crash("c")
		for _, name := range []string{"a", "b", "a"} { // in the end, neither has seen three members
			m.Crash(name)
			m.Agree()
			m.Start(name, func(cfg *node.Config) { cfg.Join.MinMembers = 3 })
		}
		cfg := m.Config("d")
		cfg.Join.MinMembers = 4
		m.expect("3 of the 4 members")(nil, m.Launch(m.Build(cfg)))
	})
}

func TestKeyRotationSurvivesInterruptionsAndRestarts(t *testing.T) {
	runMaintained(t, func(t *testing.T, m *maintained, a *node.Node) {
		key, ballot := membership.GenerateKey(), uint64(0)
		onlyOnB := func(op keyring.Op, key []byte) {
			ballot += 100
			for _, op := range []keyring.Op{keyring.Prepare, op} {
				m.expect("")(keyring.Method.Call(t.Context(), a, &keyring.Request{Op: op, Ballot: ballot, ID: keyring.ID(key), Key: key}, rpc.Peer("b")))
			}
			for _, name := range []string{"b", "c"} {
				m.expect("")(nil, m.Stop(name))
				m.Start(name)
			}
			m.Agree()
			changed := a.Changed()
			if time.Sleep(20 * time.Second); changed != a.Changed() {
				t.Fatalf("the members have changed after a partial %s: %v", op, m.members(a))
			}
		}
		m.incrementAll(a, 1)
		onlyOnB(keyring.Add, key)
		m.expect("on a, the key is missing")(m.rotate(keyring.Use, key))
		m.saved.Store("c", errors.New("disk full"))
		m.expect("c: cannot save the gossip keys: disk full")(m.rotate(keyring.Add, key))
		m.expect("")(m.rotate(keyring.Add, key))
		onlyOnB(keyring.Use, key)
		m.expect("on a, the key is the primary")(m.rotate(keyring.Remove, m.firstKey))
		m.expect("on b, the key is the primary")(m.rotate(keyring.Remove, key))
		m.expect("")(m.rotate(keyring.Use, key))
		onlyOnB(keyring.Remove, m.firstKey)
		m.expect("")(m.rotate(keyring.Remove, m.firstKey))
		m.incrementAll(a, 2)
		m.expect("gossip keys differ")(nil, m.Launch(m.Build(m.Config("old"))))
		m.Start("new", func(cfg *node.Config) { cfg.Gossip.Key = key })
		m.Agree()
	})
}

func TestSurvivorRestartsBesideACordonedMember(t *testing.T) {
	runMaintained(t, func(t *testing.T, m *maintained, a *node.Node) {
		m.Crash("c")
		m.Agree()
		m.expect("")(admin.Drain.Call(t.Context(), a, nil, rpc.Peer("a")))
		m.Crash("b")
		m.Start("b", func(cfg *node.Config) { cfg.Join.MinMembers = 3 })
		m.Agree()
		m.incrementAll(a, 1)
	})
}

func TestConcurrentDrainsLeaveAnOwner(t *testing.T) {
	runMaintained(t, func(t *testing.T, m *maintained, a *node.Node) {
		m.incrementAll(a, 1)
		var wg sync.WaitGroup
		for _, name := range []string{"a", "b", "c"} {
			wg.Go(func() {
				_, err := admin.Drain.Call(t.Context(), m.Node(name), nil, rpc.Peer(name))
				t.Log(name, err)
			})
		}
		wg.Wait()
		time.Sleep(5 * time.Second)
		m.incrementAll(a, 2)
	})
}
