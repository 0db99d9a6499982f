package entity_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/internal/checks/faultstore"
	"github.com/meshnode/meshnode/entity/internal/storage/agreement"
	"github.com/meshnode/meshnode/entity/internal/storage/monitor"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// depositAll adds 1 to 30 entities, each of which must then have the given balance.
func (h *harness) depositAll(n *node.Node, want int) {
	h.t.Helper()
	for key := range 30 {
		if got := h.deposit(n, fmt.Sprint(key), 1); got != want {
			h.t.Fatalf("key %d through %s: a balance of %d; want %d", key, n.Name(), got, want)
		}
	}
}

// wantReadiness checks that n is ready, or else not ready for a reason that contains all texts.
func wantReadiness(t *testing.T, n *node.Node, texts ...string) {
	t.Helper()
	ready, why := n.Healthy()
	for _, text := range texts {
		if !strings.Contains(why, text) {
			t.Errorf("%s: the reason %q lacks %q", n.Name(), why, text)
		}
	}
	if ready != (len(texts) == 0) {
		t.Errorf("%s: ready %t, %q", n.Name(), ready, why)
	}
}

func idOf(t *testing.T, s store.Store) string {
	info, err := s.Info(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("%016x", info.ID)
}

func TestNodeWithAnotherStoreServesNothing(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		h := newDurableHarness(t)
		a, _, _ := h.start("a"), h.start("b"), h.start("c")
		h.depositAll(a, 1)
		h.store = store.NewMemory()
		d := h.start("d")
		h.depositAll(d, 2)
		h.Agree()
		h.depositAll(a, 3)
		wantReadiness(t, d, idOf(t, h.store)+" on this node", idOf(t, h.faults)+" on a, b, c")
		wantReadiness(t, a)

		for _, name := range []string{"a", "b", "c"} { // it must not take over
			h.Crash(name)
		}
		h.Agree()
		if _, err := h.add.Call(t.Context(), d, "0", new(1)); err == nil {
			t.Error("a call has succeeded on the wrong store")
		}
		h.store = h.faults
		h.depositAll(h.start("a"), 4)
	})
}

func TestWrongNodeThatStartsFirstYieldsToTheMajority(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		h := newDurableHarness(t)
		h.store = store.NewMemory()
		a := h.start("a")
		h.store = h.faults
		b, _ := h.start("b"), h.start("c")
		time.Sleep(time.Second)
		wantReadiness(t, a, "different on b, c")
		if _, err := h.add.Call(t.Context(), b, "0", new(1)); err == nil {
			t.Error("a call has succeeded on the wrong store")
		}
		h.Crash("a")
		h.Agree()
		h.depositAll(b, 1)
	})
}

// database is a store on a server, with a given id.
type database struct {
	store.Store
	id uint64
}

func (d database) Info(ctx context.Context) (store.Info, error) {
	info, err := d.Store.Info(ctx)
	info.ID, info.Wall = d.id, info.Now
	return info, err
}

func TestNodeWithClonedDatabaseServesNothing(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		h := newDurableHarness(t)
		h.store = database{h.faults, 7}
		a, b := h.start("a"), h.start("b")
		h.depositAll(a, 1)
		h.store = database{store.NewMemory(), 7}
		c := h.start("c")
		h.depositAll(c, 2)
		time.Sleep(5 * time.Second)
		wantReadiness(t, c, "two copies of the store")
		wantReadiness(t, a)
		wantReadiness(t, b)
	})
}

func TestNodeWithAnotherStorageClassServesNothing(t *testing.T) {
	forBothKinds(t, func(t *testing.T, h *harness) {
		a, _ := h.start("a"), h.start("b")
		h.depositAll(a, 1)
		other, texts := entity.New[Account]("account", entity.InMemory()), []string{"is in memory on this node", "durable on a, b"}
		if h.store == nil {
			other, texts = entity.New[Account]("account"), []string{"is durable on this node", "in memory on a, b"}
		}
		h.Setup = func(n *node.Node) {
			var opts []entity.HostOption
			if h.store == nil {
				opts = append(opts, entity.WithStore(store.NewMemory()))
			}
			entity.NewMethod[int, Account](other, "Add").Handle(entity.NewHost(n, opts...), func(_ *entity.Context, a *Account, _ *int) (*Account, error) { return a, nil })
		}
		c := h.Start("c")
		h.depositAll(c, 2)
		wantReadiness(t, c, texts...)
		wantReadiness(t, a)
		if err := h.Stop("c"); err != nil {
			t.Error(err)
		}
		h.depositAll(a, 3)
	})
}

func TestReadinessIncludesTheStoreRelativeToPeers(t *testing.T) {
	for name, fault := range map[string]faultstore.Faults{"down": {Down: true}, "stalled": {Stalled: true}, "read-only": {ReadOnly: true}} {
		t.Run(name, func(t *testing.T) {
			testcluster.Run(t, func(t *testing.T) {
				h, shared := newDurableHarness(t), store.NewMemory()
				others, own := faultstore.New(shared, 1), faultstore.New(shared, 1)
				h.store = others
				a, _ := h.start("a"), h.start("b")
				h.depositAll(a, 1)
				h.store = own
				own.Set(fault)
				c := h.start("c")
				wantReadiness(t, c, "other members can use the store")
				h.depositAll(c, 2)

				own.Set(faultstore.Faults{})
				testkit.Eventually(t, timeout, "c to own keys", func() bool { return a.TableOf("account").Has("c") })
				own.Set(fault)
				time.Sleep(2 * time.Second)
				own.Set(faultstore.Faults{})
				time.Sleep(time.Second)
				if wantReadiness(t, c); !a.TableOf("account").Has("c") {
					t.Error("a brief failure has moved keys")
				}

				own.Set(fault)
				time.Sleep(16 * time.Second) // two checks with their pauses and timeouts, and the grace, take up to 15
				wantReadiness(t, c, "other members can use the store")
				h.depositAll(c, 3)

				others.Set(fault)
				for range 20 {
					time.Sleep(time.Second)
					wantReadiness(t, a)
				}
				wantReadiness(t, c)
			})
		})
	}
}

func TestSilentMemberStillPreventsANewStore(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		h := newDurableHarness(t)
		a, b := h.start("a"), h.start("b")
		h.Agree()
		testkit.Eventually(t, time.Minute, "a announces its store", func() bool { m, _ := b.Members().Find(a.Name()); return agreement.Of(m).Store != 0 })
		h.Freeze("a")
		defer h.Resume("a")
		ctx, cancel := context.WithCancel(t.Context())
		cancel() // no member answers, not even b
		if err := monitor.CheckUnbound(ctx, b); !errors.Is(err, rpc.FailedPrecondition) {
			t.Errorf("got %v, want FailedPrecondition", err)
		}
	})
}
