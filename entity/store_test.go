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
	testcluster.Run(t, func(t *testing.T) {
		for _, stored := range []bool{false, true} {
			l := newLab(t)
			if stored {
				l.store = new(entity.Memory)
			}
			l.acts["forget"] = func(ctx *entity.Context, _ *node.Node, _ *Account) (string, error) { ctx.Forget(); return "", nil }
			n := l.start("a")
			l.adds(n, "x", 5)
			what := "forget"
			if _, err := l.do.Call(t.Context(), n, "x", &what); err != nil {
				t.Fatal(err)
			}
			if keys := activeKeys(t, l, n); len(keys) != 0 {
				t.Errorf("left in memory: %v", keys)
			}
			if got := l.adds(n, "x", 1); got != 1 {
				t.Errorf("stored %v: %d", stored, got)
			}
		}
	})
}

// Idle entities leave memory. Those of a store come back.
func TestIdle(t *testing.T) {
	for _, stored := range []bool{false, true} {
		t.Run(fmt.Sprintf("stored %v", stored), func(t *testing.T) {
			testcluster.Run(t, func(t *testing.T) {
				l := newLab(t, entity.Idle(time.Second))
				want := 1
				if stored {
					l.store, want = new(entity.Memory), 6
				}
				n := l.start("a")
				l.adds(n, "x", 5)
				testkit.Eventually(t, patience, "it is gone", func() bool { return len(l.host.Active("account")) == 0 })
				if keys := activeKeys(t, l, n); len(keys) != 0 {
					t.Errorf("still listed: %v", keys)
				}
				if got := l.adds(n, "x", 1); got != want {
					t.Errorf("%d; want %d", got, want)
				}
			})
		})
	}
}

// A full node refuses new entities, or displaces one that the store has.
func TestMost(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newLab(t, entity.Most(10))
		n := l.start("a")
		for i := range 10 {
			l.adds(n, fmt.Sprint(i), 1)
		}
		if _, err := l.add.Call(t.Context(), n, "one more", nil); rpc.CodeOf(err) != rpc.ResourceExhausted {
			t.Error(err)
		}
		l = newLab(t, entity.Most(10))
		l.store = new(entity.Memory)
		n = l.start("b")
		for range 2 {
			for i := range 100 {
				l.adds(n, fmt.Sprint(i), 1)
			}
		}
		if keys := activeKeys(t, l, n); len(keys) != 10 {
			t.Errorf("%d in memory", len(keys))
		}
		for i := range 100 {
			if got := l.adds(n, fmt.Sprint(i), 1); got != 3 {
				t.Errorf("%d: %d", i, got)
			}
		}
	})
}

// A stored entity outlives every process. A failed call changes nothing.
func TestStore(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newLab(t)
		l.store = new(entity.Memory)
		l.acts["fail"] = func(_ *entity.Context, _ *node.Node, a *Account) (string, error) {
			a.Balance = 99
			return "", errors.New("no")
		}
		l.acts["panic"] = func(_ *entity.Context, _ *node.Node, a *Account) (string, error) { a.Balance = 99; panic("no") }
		n := l.start("a")
		l.adds(n, "x", 5)
		for _, what := range []string{"fail", "panic"} {
			if _, err := l.do.Call(t.Context(), n, "x", &what); err == nil {
				t.Error("no error")
			}
			if got := l.adds(n, "x", 0); got != 5 {
				t.Errorf("%s: %d", what, got)
			}
		}
		n.Close()
		if got := l.adds(l.start("b"), "x", 1); got != 6 {
			t.Errorf("after a crash: %d", got)
		}
	})
}

// Calls that change nothing need no store.
func TestReadsNeedNoStore(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newLab(t)
		store := new(brokenStore)
		l.store = store
		l.acts["read"] = func(_ *entity.Context, _ *node.Node, a *Account) (string, error) { return fmt.Sprint(len(a.Log)), nil }
		n := l.start("a")
		for i := range 7 {
			l.adds(n, "x", i)
		}
		down, what := errors.New("the database is down"), "read"
		store.save.Store(&down)
		for _, key := range []string{"x", "new"} {
			for range 20 {
				if _, err := l.do.Call(t.Context(), n, key, &what); err != nil {
					t.Fatal(key, err)
				}
			}
		}
	})
}

// brokenStore fails as it is told.
type brokenStore struct {
	entity.Memory
	load, save atomic.Pointer[error]
}

func (s *brokenStore) Load(ctx context.Context, kind, key string) ([]byte, uint64, error) {
	if err := s.load.Load(); err != nil {
		return nil, 0, *err
	}
	return s.Memory.Load(ctx, kind, key)
}

func (s *brokenStore) Save(ctx context.Context, kind, key string, state []byte, version uint64) (uint64, error) {
	if err := s.save.Load(); err != nil {
		return 0, *err
	}
	return s.Memory.Save(ctx, kind, key, state, version)
}

func TestBrokenStore(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newLab(t)
		store := new(brokenStore)
		l.store = store
		n := l.start("a")
		l.adds(n, "x", 5)
		down, one := errors.New("the database is down"), 1
		fails := func(key, want string) {
			t.Helper()
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			defer cancel()
			if _, err := l.add.Call(ctx, n, key, &one); rpc.CodeOf(err) != rpc.Unavailable || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: %v; want %q", key, err, want)
			}
		}
		store.save.Store(&down)
		fails("x", "could not be saved: the database is down")
		store.save.Store(nil)
		if got := l.adds(n, "x", 0); got != 5 {
			t.Errorf("%d", got)
		}
		store.load.Store(&down)
		fails("y", "could not be loaded: the database is down")
		if got := l.adds(n, "x", 1); got != 6 { // it is in memory
			t.Errorf("%d", got)
		}
		store.load.Store(nil)
		_, version, _ := store.Memory.Load(t.Context(), "account", "x")
		if _, err := store.Memory.Save(t.Context(), "account", "x", []byte{0x80}, version); err != nil { // by another node
			t.Fatal(err)
		}
		fails("x", "another node has served")
		if got := l.adds(n, "x", 1); got != 1 {
			t.Errorf("%d", got)
		}
	})
}

// A timer that is due while the store is down is called when it is back.
func TestTimerWaitsForTheStore(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newLab(t)
		store := new(brokenStore)
		l.store = store
		amount := 1
		l.acts["after"] = func(ctx *entity.Context, _ *node.Node, a *Account) (string, error) {
			a.Balance = 5
			return "", l.add.After(ctx, 50*time.Millisecond, &amount)
		}
		n := l.start("a")
		what, down := "after", errors.New("the database is down")
		if _, err := l.do.Call(t.Context(), n, "x", &what); err != nil {
			t.Fatal(err)
		}
		store.save.Store(&down)
		testkit.Eventually(t, patience, "the timer fails", func() bool { return strings.Contains(l.log.String(), "timer of an entity") })
		store.save.Store(nil)
		testkit.Eventually(t, patience, "it is called again", func() bool { return l.adds(n, "x", 0) == 6 })
	})
}

// oddStore is slow to load one entity, and returns an old state of another.
type oddStore struct {
	entity.Memory
	slow       chan struct{} // gets a value when Load begins, and a second one to let it go on
	old        atomic.Bool
	state      []byte
	oldVersion uint64
}

func (s *oddStore) Load(ctx context.Context, kind, key string) ([]byte, uint64, error) {
	switch {
	case key == "old" && s.old.Load():
		return s.state, s.oldVersion, nil
	case key == "slow":
		s.slow <- struct{}{}
		<-s.slow
	}
	return s.Memory.Load(ctx, kind, key)
}

// What a store does wrong for one entity affects no other, and is over when the store is well.
func TestOddStates(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newLab(t)
		store := &oddStore{slow: make(chan struct{})}
		l.store = store
		l.acts["fail"] = func(*entity.Context, *node.Node, *Account) (string, error) { return "", errors.New("no") }
		n := l.start("a")
		one := 1
		fails := func(key string, code rpc.Code, want string) {
			t.Helper()
			if _, err := l.add.Call(t.Context(), n, key, &one); rpc.CodeOf(err) != code || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: %v; want %v, %q", key, err, code, want)
			}
			l.adds(n, "another", 1)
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
			_, err := l.add.Call(context.Background(), n, "slow", &one, rpc.Timeout(patience))
			slow <- err
		}()
		testkit.Await(t, patience, "the slow store", store.slow)
		l.adds(n, "another", 1)
		store.slow <- struct{}{}
		if err := testkit.Await(t, patience, "the slow call", slow); err != nil {
			t.Error(err)
		}

		l.adds(n, "old", 5)
		store.state, store.oldVersion, _ = store.Memory.Load(t.Context(), "account", "old")
		l.adds(n, "old", -4)
		store.old.Store(true)
		what := "fail" // so that the next call loads the state
		if _, err := l.do.Call(t.Context(), n, "old", &what); err == nil {
			t.Error("no error")
		}
		fails("old", rpc.Unavailable, "another node has served")
		store.old.Store(false)
		for key, want := range map[string]int{"alien": 1, "slow": 2, "old": 2} {
			if got := l.adds(n, key, 1); got != want {
				t.Errorf("%s: %d; want %d", key, got, want)
			}
		}
	})
}
