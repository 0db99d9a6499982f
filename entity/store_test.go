package entity_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/testcluster"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

func TestForget(t *testing.T) {
	t.Parallel()
	testcluster.Run(t, func(t *testing.T) {
		for _, stored := range []bool{false, true} {
			h := newHarness(t)
			if stored {
				h.store = new(entity.MemoryStore)
			}
			h.actions["forget"] = func(ctx *entity.Context, _ *node.Node, _ *Account) (string, error) { ctx.Forget(); return "", nil }
			n := h.start("a")
			h.deposit(n, "x", 5)
			what := "forget"
			if _, err := h.do.Call(t.Context(), n, "x", &what); err != nil {
				t.Fatal(err)
			}
			if keys := activeKeys(t, h, n); len(keys) != 0 {
				t.Errorf("left in memory: %v", keys)
			}
			if got := h.deposit(n, "x", 1); got != 1 {
				t.Errorf("stored %v: %d", stored, got)
			}
		}
	})
}

// Idle entities are evicted, and reloaded if there is a store.
func TestIdle(t *testing.T) {
	t.Parallel()
	for _, stored := range []bool{false, true} {
		t.Run(fmt.Sprintf("stored %v", stored), func(t *testing.T) {
			testcluster.Run(t, func(t *testing.T) {
				h := newHarness(t, entity.Idle(time.Second))
				want := 1
				if stored {
					h.store, want = new(entity.MemoryStore), 6
				}
				n := h.start("a")
				h.deposit(n, "x", 5)
				testkit.Eventually(t, timeout, "it is gone", func() bool { return len(h.host.Active("account")) == 0 })
				if keys := activeKeys(t, h, n); len(keys) != 0 {
					t.Errorf("still listed: %v", keys)
				}
				if got := h.deposit(n, "x", 1); got != want {
					t.Errorf("%d; want %d", got, want)
				}
			})
		})
	}
}

// At the limit, a node rejects new entities, or evicts one if there is a store.
func TestMaxEntities(t *testing.T) {
	t.Parallel()
	testcluster.Run(t, func(t *testing.T) {
		h := newHarness(t, entity.MaxEntities(10))
		n := h.start("a")
		for i := range 10 {
			h.deposit(n, fmt.Sprint(i), 1)
		}
		if _, err := h.add.Call(t.Context(), n, "one more", nil); rpc.CodeOf(err) != rpc.ResourceExhausted {
			t.Error(err)
		}
		h = newHarness(t, entity.MaxEntities(10))
		h.store = new(entity.MemoryStore)
		n = h.start("b")
		for range 2 {
			for i := range 100 {
				h.deposit(n, fmt.Sprint(i), 1)
			}
		}
		if keys := activeKeys(t, h, n); len(keys) != 10 {
			t.Errorf("%d in memory", len(keys))
		}
		for i := range 100 {
			if got := h.deposit(n, fmt.Sprint(i), 1); got != 3 {
				t.Errorf("%d: %d", i, got)
			}
		}
	})
}

// A stored entity outlives every process. A failed call changes nothing.
func TestStore(t *testing.T) {
	t.Parallel()
	testcluster.Run(t, func(t *testing.T) {
		h := newHarness(t)
		h.store = new(entity.MemoryStore)
		h.actions["fail"] = func(_ *entity.Context, _ *node.Node, a *Account) (string, error) {
			a.Balance = 99
			return "", errors.New("no")
		}
		h.actions["panic"] = func(_ *entity.Context, _ *node.Node, a *Account) (string, error) { a.Balance = 99; panic("no") }
		n := h.start("a")
		h.deposit(n, "x", 5)
		for _, what := range []string{"fail", "panic"} {
			if _, err := h.do.Call(t.Context(), n, "x", &what); err == nil {
				t.Error("no error")
			}
			if got := h.deposit(n, "x", 0); got != 5 {
				t.Errorf("%s: %d", what, got)
			}
		}
		n.Close()
		if got := h.deposit(h.start("b"), "x", 1); got != 6 {
			t.Errorf("after a crash: %d", got)
		}
	})
}

// Calls that change nothing need no store.
func TestReadsNeedNoStore(t *testing.T) {
	t.Parallel()
	testcluster.Run(t, func(t *testing.T) {
		h := newHarness(t)
		store := new(brokenStore)
		h.store = store
		h.actions["read"] = func(_ *entity.Context, _ *node.Node, a *Account) (string, error) { return fmt.Sprint(len(a.Log)), nil }
		n := h.start("a")
		for i := range 7 {
			h.deposit(n, "x", i)
		}
		down, what := errors.New("the database is down"), "read"
		store.save.Store(&down)
		for _, key := range []string{"x", "new"} {
			for range 20 {
				if _, err := h.do.Call(t.Context(), n, key, &what); err != nil {
					t.Fatal(key, err)
				}
			}
		}
	})
}

// brokenStore is a store with injectable failures.
type brokenStore struct {
	entity.MemoryStore
	load, save atomic.Pointer[error]
}

func (s *brokenStore) Load(ctx context.Context, kind, key string) ([]byte, uint64, error) {
	if err := s.load.Load(); err != nil {
		return nil, 0, *err
	}
	return s.MemoryStore.Load(ctx, kind, key)
}

func (s *brokenStore) Save(ctx context.Context, kind, key string, state []byte, version uint64) (uint64, error) {
	if err := s.save.Load(); err != nil {
		return 0, *err
	}
	return s.MemoryStore.Save(ctx, kind, key, state, version)
}

func TestBrokenStore(t *testing.T) {
	t.Parallel()
	testcluster.Run(t, func(t *testing.T) {
		h := newHarness(t)
		store := new(brokenStore)
		h.store = store
		n := h.start("a")
		h.deposit(n, "x", 5)
		down, one := errors.New("the database is down"), 1
		fails := func(key, want string) {
			t.Helper()
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			if _, err := h.add.Call(ctx, n, key, &one); rpc.CodeOf(err) != rpc.Unavailable || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: %v; want %q", key, err, want)
			}
		}
		store.save.Store(&down)
		fails("x", "could not be saved: the database is down")
		store.save.Store(nil)
		if got := h.deposit(n, "x", 0); got != 5 {
			t.Errorf("%d", got)
		}
		store.load.Store(&down)
		fails("y", "could not be loaded: the database is down")
		if got := h.deposit(n, "x", 1); got != 6 { // it is in memory
			t.Errorf("%d", got)
		}
		store.load.Store(nil)
		_, version, _ := store.MemoryStore.Load(t.Context(), "account", "x")
		if _, err := store.MemoryStore.Save(t.Context(), "account", "x", []byte{0x80}, version); err != nil { // by another node
			t.Fatal(err)
		}
		fails("x", "another node has served")
		if got := h.deposit(n, "x", 1); got != 1 {
			t.Errorf("%d", got)
		}
	})
}

// A timer that is due while the store is down is called when it is back.
func TestTimerWaitsForTheStore(t *testing.T) {
	t.Parallel()
	testcluster.Run(t, func(t *testing.T) {
		h := newHarness(t)
		store := new(brokenStore)
		h.store = store
		amount := 1
		h.actions["after"] = func(ctx *entity.Context, _ *node.Node, a *Account) (string, error) {
			a.Balance = 5
			return "", h.add.After(ctx, 50*time.Millisecond, &amount)
		}
		n := h.start("a")
		what, down := "after", errors.New("the database is down")
		if _, err := h.do.Call(t.Context(), n, "x", &what); err != nil {
			t.Fatal(err)
		}
		store.save.Store(&down)
		testkit.Eventually(t, timeout, "the timer fails", func() bool { return strings.Contains(h.log.String(), "entity timer") })
		store.save.Store(nil)
		testkit.Eventually(t, timeout, "it is called again", func() bool { return h.deposit(n, "x", 0) == 6 })
	})
}

// oddStore is slow to load one entity, and returns an old state of another.
type faultyStore struct {
	entity.MemoryStore
	slow       chan struct{} // gets a value when Load begins, and a second one to let it go on
	old        atomic.Bool
	state      []byte
	oldVersion uint64
}

func (s *faultyStore) Load(ctx context.Context, kind, key string) ([]byte, uint64, error) {
	switch {
	case key == "old" && s.old.Load():
		return s.state, s.oldVersion, nil
	case key == "slow":
		s.slow <- struct{}{}
		<-s.slow
	}
	return s.MemoryStore.Load(ctx, kind, key)
}

// A store fault for one entity affects no other, and clears when the store recovers.
func TestStoreFaultAffectsOneEntity(t *testing.T) {
	t.Parallel()
	testcluster.Run(t, func(t *testing.T) {
		h := newHarness(t)
		store := &faultyStore{slow: make(chan struct{})}
		h.store = store
		h.actions["fail"] = func(*entity.Context, *node.Node, *Account) (string, error) { return "", errors.New("no") }
		n := h.start("a")
		one := 1
		fails := func(key string, code rpc.Code, want string) {
			t.Helper()
			if _, err := h.add.Call(t.Context(), n, key, &one); rpc.CodeOf(err) != code || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: %v; want %v, %q", key, err, code, want)
			}
			h.deposit(n, "another", 1)
		}
		version, err := store.Save(t.Context(), "account", "alien", []byte("\xa5hello"), 0)
		if err != nil {
			t.Fatal(err)
		}
		fails("alien", rpc.Internal, "does not fit its type")
		if _, err := store.Save(t.Context(), "account", "alien", nil, version); err != nil {
			t.Fatal(err)
		}

		slow := make(chan error, 1)
		go func() {
			_, err := h.add.Call(context.Background(), n, "slow", &one, rpc.Timeout(timeout))
			slow <- err
		}()
		testkit.Await(t, timeout, "the slow store", store.slow)
		h.deposit(n, "another", 1)
		store.slow <- struct{}{}
		if err := testkit.Await(t, timeout, "the slow call", slow); err != nil {
			t.Error(err)
		}

		h.deposit(n, "old", 5)
		store.state, store.oldVersion, _ = store.MemoryStore.Load(t.Context(), "account", "old")
		h.deposit(n, "old", -4)
		store.old.Store(true)
		what := "fail" // so that the next call loads the state
		if _, err := h.do.Call(t.Context(), n, "old", &what); err == nil {
			t.Error("no error")
		}
		fails("old", rpc.Unavailable, "another node has served")
		store.old.Store(false)
		for key, want := range map[string]int{"alien": 1, "slow": 2, "old": 2} {
			if got := h.deposit(n, key, 1); got != want {
				t.Errorf("%s: %d; want %d", key, got, want)
			}
		}
	})
}
