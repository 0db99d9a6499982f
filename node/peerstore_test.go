package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/rpc"
)

// fakeStore is an in-memory PeerStore.
type fakeStore struct {
	mu    sync.Mutex
	peers []KnownPeer
	when  []time.Time // of calls of Save
	fail  error
}

func (b *fakeStore) Load() []KnownPeer {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.peers
}

func (b *fakeStore) Save(peers []KnownPeer) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.when = append(b.when, time.Now())
	if b.fail == nil {
		b.peers = peers
	}
	return b.fail
}

func (b *fakeStore) String() string { return "the notebook" }

func (b *fakeStore) names() []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	var names []string
	for _, p := range b.peers {
		names = append(names, p.Name)
	}
	slices.Sort(names)
	return names
}

func (b *fakeStore) has(t *testing.T, names ...string) {
	t.Helper()
	testkit.EventuallyNoError(t, waitTimeout, fmt.Sprintf("%v are remembered", names), func() error {
		if got := b.names(); !slices.Equal(got, names) {
			return fmt.Errorf("it is %v", got)
		}
		return nil
	})
}

// storeHarness gives every node a fakeStore and an address that it keeps across restarts. Nodes
// have no seeds while alone is set.
type storeHarness struct {
	*harness
	books map[string]*fakeStore
	addrs map[string]string
	seeds []string // in place of the harness's, if alone
	alone bool
}

func newStoreHarness(t *testing.T) *storeHarness {
	r := &storeHarness{harness: newHarness(t), books: map[string]*fakeStore{}, addrs: map[string]string{}}
	r.edit = func(cfg *Config) {
		if r.books[cfg.Name] == nil {
			r.books[cfg.Name], r.addrs[cfg.Name] = &fakeStore{}, r.addr(cfg.Name)
		}
		cfg.Bind, cfg.Join.PeerStore = r.addrs[cfg.Name], r.books[cfg.Name]
		if r.alone {
			cfg.Seeds = r.seeds
		}
	}
	return r
}

// A crashed node rejoins without seeds, or with dead ones, and regains its partitions. So does a
// whole cluster whose nodes restart at the same time.
func TestRejoinThroughStoredPeers(t *testing.T) {
	for name, seeds := range map[string][]string{"no seeds": nil, "dead seeds": {"127.0.0.1:1"}} {
		t.Run(name, func(t *testing.T) {
			testcluster.Run(t, func(t *testing.T) {
				r := newStoreHarness(t)
				r.seeds = seeds
				nodes := r.cluster("a", "b", "c")
				r.books["a"].has(t, "b", "c")
				r.books["b"].has(t, "a", "c")
				r.books["c"].has(t, "a", "b")
				key := keysOf(nodes[0], "a", 1)[0]
				r.alone = true
				nodes[0].Close()
				nodes[0] = r.start("a")
				agree(t, nodes...)
				got, err := work.Call(t.Context(), nodes[2], &job{Key: key}, rpc.Key(key))
				if err != nil || got.Node != "a" {
					t.Errorf("%+v, %v", got, err)
				}

				for _, n := range nodes {
					n.Close()
				}
				var started sync.WaitGroup
				for i, name := range []string{"a", "b", "c"} {
					nodes[i] = r.build(r.config(name))
					started.Go(func() {
						if err := nodes[i].Start(t.Context()); err != nil {
							t.Errorf("%s: %v", name, err)
						}
					})
				}
				started.Wait()
				agree(t, nodes...)
			})
		})
	}
}

// A node with stored peers does not bootstrap a cluster while they are unreachable, and reports
// which peers it is trying. A node that never had peers, or saw all others leave, does bootstrap.
func TestStoredPeersPreventBootstrap(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		r := newStoreHarness(t)
		nodes := r.cluster("a", "b")
		r.books["b"].has(t, "a")
		r.alone = true
		for _, n := range nodes {
			n.Close()
		}
		b := r.build(r.config("b"))
		ctx, cancel := context.WithCancel(t.Context())
		failed := make(chan error, 1)
		go func() { failed <- b.Start(ctx) }()
		r.log("b").wait(t, "warn", "failed to join any known peer", r.addrs["a"])
		if ready, why := b.Ready(); ready || !strings.Contains(why, "the peer in the notebook") {
			t.Errorf("ready: %v, %q", ready, why)
		}
		cancel()
		if err := await(t, "the end of Start", failed); !errors.Is(err, context.Canceled) || !strings.Contains(err.Error(), "known peer a") {
			t.Errorf("Start gives %v", err)
		}
		r.books["b"].has(t, "a") // it forgets nobody for not being there

		r.books["b"].peers = nil // as somebody who knows that a is gone for good does
		b = r.start("b")
		r.alone = false
		a := r.start("a")
		agree(t, a, b)
		r.books["b"].has(t, "a")
		if err := a.Stop(t.Context()); err != nil {
			t.Fatal(err)
		}
		r.books["b"].has(t)
		r.alone = true
		b.Close()
		agree(t, r.start("b"))
	})
}

// Nodes that leave together remember each other. The last one to stop does not forget the others
// because they left.
func TestSimultaneousLeaveKeepsStoredPeers(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		r := newStoreHarness(t)
		nodes := r.cluster("a", "b", "c")
		for name, others := range map[string][]string{"a": {"b", "c"}, "b": {"a", "c"}, "c": {"a", "b"}} {
			r.books[name].has(t, others...)
		}
		for _, n := range nodes {
			coreOf(n).beginStop() // all begin to stop before any has left
		}
		for _, n := range nodes {
			coreOf(n).leave(t.Context(), coreOf(n).router.Cluster())
		}
		for _, n := range nodes {
			coreOf(n).shut(t.Context())
		}
		for name, others := range map[string][]string{"a": {"b", "c"}, "b": {"a", "c"}, "c": {"a", "b"}} {
			r.books[name].has(t, others...)
		}
	})
}
