package entity_test

import (
	"context"
	"fmt"
	"math/big"
	"net/netip"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

type (
	stamp time.Time
	base  struct{ N int }
	event struct {
		time.Time
		Name string
	}
	endpoint struct {
		netip.Addr
		Port int
	}
	shadowed struct {
		base
		N int
	}
	locked struct {
		sync.Mutex
		time.Time
	}
	tagged struct {
		S stamp `json:"-" msgpack:"s"`
	}
	level int
	// labeled has its own encoding in place of the one that it would inherit.
	labeled[T any] struct {
		netip.Addr
		Label T
	}
)

func (labeled[T]) MarshalBinary() ([]byte, error) { return nil, nil }
func (level) MarshalText() ([]byte, error)        { return []byte("low"), nil }

// rejection returns why a state cannot have a field of type T, or "".
func rejection[T any]() (why string) {
	defer func() { why, _ = recover().(string) }()
	entity.New[struct{ F T }]("a", entity.InMemory())
	return ""
}

func TestStatesThatWouldLoseData(t *testing.T) {
	t.Parallel()
	for i, c := range []struct{ got, want string }{
		{rejection[atomic.Int64](), "field F: atomic.Int64 has only unexported fields"},
		{rejection[stamp](), "field F: entity_test.stamp has only unexported fields"},
		{rejection[map[stamp]int](), "field F[key]: entity_test.stamp has only unexported fields"},
		{rejection[struct{ *base }](), "a.F.base is not exported"},
		{rejection[[]event](), "embedded time.Time"},
		{rejection[endpoint](), "embedded netip.Addr"},
		{rejection[struct{ *big.Int }](), "embedded *big.Int"},
		{rejection[shadowed](), "a.F.base.N and a.F.N have one name"},
		{rejection[tagged](), "field F.S: entity_test.stamp has only unexported fields"},
		{rejection[fmt.Stringer](), "field F: "},
		{rejection[level](), "no method that decodes it"},
		{rejection[locked](), ""},
		{rejection[labeled[string]](), ""},
		{rejection[struct{ base }](), ""},
		{rejection[struct{ time.Time }](), ""},
		{rejection[map[netip.Addr]*big.Int](), ""},
		{rejection[map[string]struct{}](), ""},
		{rejection[sync.Mutex](), ""},
	} {
		if !strings.Contains(c.got, c.want) || c.want == "" && c.got != "" {
			t.Errorf("%d: %q; want %q", i, c.got, c.want)
		}
	}
}

// An entity may keep the bytes of a request, and sets timers for its own kind only.
func TestStateKeepsRawRequests(t *testing.T) {
	t.Parallel()
	testcluster.Run(t, func(t *testing.T) {
		h := newHarness(t)
		swap := entity.NewMethod[[]byte, string](entity.New[[]byte]("blob", entity.InMemory()), "Swap")
		h.extra = func(*node.Node) {
			swap.Handle(h.host, func(ctx *entity.Context, state, req *[]byte) (*string, error) {
				if err := h.add.SetTimer(ctx, h.add.Name(), entity.After(0), nil); rpc.CodeOf(err) != rpc.InvalidArgument {
					t.Errorf("a timer of another kind: %v", err)
				}
				before := string(*state)
				*state = *req
				return &before, nil
			})
		}
		a := h.start("a")
		for i := range 20 {
			key := fmt.Sprint("key ", i%10)
			got, err := swap.Call(t.Context(), a, key, new([]byte(key)))
			if err != nil {
				t.Fatal(err)
			}
			if i >= 10 && *got != key {
				t.Errorf("%s has %q", key, *got)
			}
		}
	})
}

// circular is an error that wraps itself.
type circular struct{}

func (c circular) Error() string   { return "because " + c.Unwrap()[0].Error() }
func (c circular) Unwrap() []error { return []error{c} }

// failingStore fails each commit with the result of fail.
type failingStore struct {
	store.Store
	fail func() error
}

func (s failingStore) Commit(context.Context, []store.Txn) ([]store.Outcome, error) {
	return nil, s.fail()
}

func TestBrokenCustomStoreFailsOnlyTheCall(t *testing.T) {
	t.Parallel()
	for name, fail := range map[string]func() error{
		"unwraps":   func() error { return circular{} },
		"panicked":  func() error { panic("no") },
		"Goexit":    func() error { runtime.Goexit(); return nil },
		"0 results": func() error { return nil },
	} {
		testcluster.Run(t, func(t *testing.T) {
			h := newDurableHarness(t)
			h.store = failingStore{slowStore(h), fail}
			_, err := h.add.Call(t.Context(), h.start("a"), "k", new(1))
			wantError(t, err, rpc.Unavailable, "unknown")
			if !strings.Contains(h.log.String(), name) {
				t.Errorf("the log does not mention %q", name)
			}
		})
	}
}

// A call from a canceled timer succeeds without running the handler. Clients cannot pose as timers.
func TestClientCannotPoseAsTimer(t *testing.T) {
	t.Parallel()
	testcluster.Run(t, func(t *testing.T) {
		h := newHarness(t)
		_, err := h.add.Call(t.Context(), h.start("a"), "k", new(1), rpc.OnBehalf(rpc.Identity{}), rpc.WithMetadata("mesh-entity-timer", "x"))
		if rpc.CodeOf(err) != rpc.PermissionDenied {
			t.Error(err)
		}
	})
}
