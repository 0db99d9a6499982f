package node

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport"
)

// A crashed node rejoins at once under its name, at the same or another address, and regains its
// partitions.
func TestRestart(t *testing.T) {
	for where, same := range map[string]bool{"same address": true, "another address": false} {
		t.Run(where, func(t *testing.T) {
			testcluster.Run(t, func(t *testing.T) {
				l := newHarness(t)
				addr := l.addr("b")
				l.edit = func(cfg *Config) {
					if cfg.Name == "b" {
						cfg.Bind = addr
					}
				}
				nodes := l.cluster("a", "b", "c")
				a, b := nodes[0], nodes[1]
				keys := keysOf(a, "b", 20)
				b.Close()
				if !same {
					addr = netip.AddrPortFrom(b.Addr().Addr(), 7102).String()
				}
				again := l.start("b")
				if again.Addr().String() != addr || coreOf(again).boot == coreOf(b).boot {
					t.Errorf("it is at %v with boot %d, was %d", again.Addr(), coreOf(again).boot, coreOf(b).boot)
				}
				agree(t, a, again, nodes[2])
				for _, key := range keys {
					got, err := work.Call(t.Context(), a, &job{Key: key}, rpc.Key(key))
					if err != nil || got.Node != "b" {
						t.Errorf("%q: %+v, %v", key, got, err)
					}
				}
			})
		})
	}
}

// A quick restart leaves the table unchanged. Whether another member removes the node in between
// depends on gossip. If it does, its hook receives both changes, never only one. The new process
// gains all its partitions again.
func TestOwnershipHookAcrossQuickRestart(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		addr := l.addr("a")
		l.edit = func(cfg *Config) {
			if cfg.Name == "a" {
				cfg.Bind = addr
			}
		}
		nodes := l.cluster("a", "b", "c")
		before := nodes[0].ClusterTable()
		hooks := map[string]*ownedSet{"b": watchOwnership(nodes[1]), "c": watchOwnership(nodes[2])}
		for name, h := range hooks {
			h.owns(t, name, before)
		}
		nodes[0].Close()
		nodes[0] = l.build(l.config("a"))
		hooks["a"] = watchOwnership(nodes[0])
		if err := nodes[0].Start(t.Context()); err != nil {
			t.Fatal(err)
		}
		agree(t, nodes...)
		if nodes[0].ClusterTable().Fingerprint() != before.Fingerprint() {
			t.Error("the table is another one than before")
		}
		for name, h := range hooks {
			h.owns(t, name, before)
		}
	})
}

// ownedSet is the set of partitions that a node owns according to its hook.
type ownedSet struct {
	mu    sync.Mutex
	owned map[uint32]bool
	wrong error
}

func watchOwnership(n *Node) *ownedSet {
	y := &ownedSet{owned: make(map[uint32]bool)}
	n.OnOwnership("lab", func(c OwnershipChange) {
		y.mu.Lock()
		defer y.mu.Unlock()
		for _, m := range c.Lost {
			if !y.owned[m.Partition] {
				y.wrong = fmt.Errorf("partition %d is lost, and was not owned", m.Partition)
			}
			delete(y.owned, m.Partition)
		}
		for _, m := range c.Gained {
			if y.owned[m.Partition] {
				y.wrong = fmt.Errorf("partition %d is gained, and was owned", m.Partition)
			}
			y.owned[m.Partition] = true
		}
	})
	return y
}

// owns waits until the hook's partitions are exactly those that name owns in a table.
func (y *ownedSet) owns(t *testing.T, name string, table *router.Table) {
	t.Helper()
	testkit.EventuallyNoError(t, waitTimeout, name+"'s hook knows what it owns", func() error {
		y.mu.Lock()
		defer y.mu.Unlock()
		want := 0
		for p := range table.Params().Partitions {
			mine := table.Owner(p) == name
			if mine != y.owned[p] {
				return fmt.Errorf("partition %d: owned %v, told %v", p, mine, y.owned[p])
			}
			if mine {
				want++
			}
		}
		if len(y.owned) != want {
			return fmt.Errorf("%d partitions, want %d", len(y.owned), want)
		}
		return y.wrong
	})
}

// A second live process with the same name is refused. The first does not notice.
func TestDuplicateNameIsRejected(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		nodes := l.cluster("a", "b")
		a, b := nodes[0], nodes[1]
		before := a.ClusterTable().Fingerprint()
		stop, calls := keepCalling(t, nodes)
		for _, name := range []string{"a", "b"} {
			twin := l.build(l.config(name))
			err := twin.Start(t.Context())
			if !errors.Is(err, membership.ErrNameTaken) || !strings.Contains(err.Error(), name) {
				t.Errorf("the second %q starts with %v", name, err)
			}
			await(t, "the end of the second "+name, twin.Done())
		}
		close(stop)
		if failed := await(t, "the calls", calls); failed != nil {
			t.Errorf("meanwhile a call failed: %v", failed)
		}
		if agree(t, a, b); a.ClusterTable().Fingerprint() != before {
			t.Error("the table changed")
		}
	})
}

// refused starts a node that is incompatible with a running one. It checks that both report the
// reason and that the running node is unaffected.
func refused(t *testing.T, edit func(*Config), want error, theirs, ours []string) {
	t.Helper()
	l := newHarness(t)
	a := l.start("a")
	cfg := l.config("b")
	edit(&cfg)
	b := l.build(cfg)
	if err := b.Start(t.Context()); !errors.Is(err, want) {
		t.Errorf("Start gives %v, want %v", err, want)
	}
	await(t, "the end", b.Done())
	l.log("b").wait(t, theirs...)
	l.log("a").wait(t, ours...)
	agree(t, a)
	if got, err := work.Call(t.Context(), a, &job{}, rpc.Key("k")); err != nil || got.Node != "a" {
		t.Errorf("afterwards: %+v, %v", got, err)
	}
}

func TestIncompatibleNodeIsRejected(t *testing.T) {
	cases := map[string]struct {
		edit         func(*Config)
		want         error
		theirs, ours []string
	}{
		"cluster": {
			func(cfg *Config) { cfg.Cluster = "other" }, membership.ErrClusterMismatch,
			[]string{"error", "cluster", `\"test-`, `\"other\"`},
			[]string{"warn", "cluster", `\"test-`, `\"other\"`},
		},
		"key where none is": {
			func(cfg *Config) { cfg.Gossip.Key = membership.GenerateKey() }, membership.ErrGossipKeyMismatch,
			[]string{"error", "gossip key"},
			[]string{"warn", "gossip key"},
		},
		"partitions": {
			func(cfg *Config) { cfg.Table.Partitions = 1 << 9 }, membership.ErrParamsMismatch,
			[]string{"error", "table parameters"},
			nil,
		},
		"slack": {
			func(cfg *Config) { cfg.Table.SlackPermille = 100 }, membership.ErrParamsMismatch,
			[]string{"error", "table parameters"},
			nil,
		},
	}
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			testcluster.Run(t, func(t *testing.T) {
				refused(t, c.edit, c.want, c.theirs, c.ours)
			})
		})
	}
}

// The error about a wrong gossip key contains no part of the key.
func TestWrongGossipKey(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		one, two := membership.GenerateKey(), membership.GenerateKey()
		l.edit = func(cfg *Config) { cfg.Gossip.Key = one }
		nodes := l.cluster("a", "b")
		cfg := l.config("c")
		cfg.Gossip.Key = two
		c := l.build(cfg)
		err := c.Start(t.Context())
		if !errors.Is(err, membership.ErrGossipKeyMismatch) || !errors.Is(err, transport.ErrGossipKey) {
			t.Errorf("Start gives %v", err)
		}
		l.log("c").wait(t, "error", "gossip key")
		for _, key := range [][]byte{one, two} {
			for _, text := range []string{string(key), membership.FormatKey(key)} {
				if strings.Contains(err.Error(), text) || strings.Contains(l.log("c").String(), text) {
					t.Error("a key is in the error or the log")
				}
			}
		}
		agree(t, nodes...)
		if _, err := work.Call(t.Context(), nodes[0], &job{}, rpc.Peer("b")); err != nil {
			t.Error(err)
		}
	})
}

// keepCalling calls random keys from all nodes until stop is closed. calls then returns the first
// error, or nil.
func keepCalling(t *testing.T, nodes []*Node) (stop chan struct{}, calls <-chan error) {
	t.Helper()
	stop = make(chan struct{})
	result := make(chan error, 1)
	go func() {
		var failed error
		for i := 0; ; i++ {
			select {
			case <-stop:
				result <- failed
				return
			default:
			}
			n := nodes[i%len(nodes)]
			key := time.Duration(i).String()
			_, err := work.Call(t.Context(), n, &job{Key: key}, rpc.Key(key), rpc.Timeout(waitTimeout))
			if err != nil && failed == nil {
				failed = err
			}
		}
	}()
	return stop, result
}
