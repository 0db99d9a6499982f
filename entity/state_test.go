package entity_test

import (
	"context"
	"fmt"
	"math/big"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/internal/testcluster"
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

// refusal returns why a state cannot have a field of type T, or "".
func refusal[T any]() (why string) {
	defer func() { why, _ = recover().(string) }()
	entity.New[struct{ F T }]("a")
	return ""
}

func TestStatesThatWouldLoseData(t *testing.T) {
	for i, c := range []struct{ got, want string }{
		{refusal[atomic.Int64](), "a.F.v is not exported"},
		{refusal[stamp](), "a.F.wall is not exported"},
		{refusal[map[stamp]int](), "a.F[key].wall is not exported"},
		{refusal[struct{ *base }](), "a.F.base is not exported"},
		{refusal[[]event](), "embedded time.Time"},
		{refusal[endpoint](), "embedded netip.Addr"},
		{refusal[struct{ *big.Int }](), "embedded *big.Int"},
		{refusal[shadowed](), "a.F.base.N and a.F.N have one name"},
		{refusal[tagged](), "a.F.S.wall is not exported"},
		{refusal[level](), "no method that decodes it"},
		{refusal[locked](), ""},
		{refusal[labeled[string]](), ""},
		{refusal[struct{ base }](), ""},
		{refusal[struct{ time.Time }](), ""},
		{refusal[map[netip.Addr]*big.Int](), ""},
		{refusal[map[string]struct{}](), ""},
		{refusal[sync.Mutex](), ""},
	} {
		if !strings.Contains(c.got, c.want) || c.want == "" && c.got != "" {
			t.Errorf("%d: %q; want %q", i, c.got, c.want)
		}
	}
}

// An entity may keep the bytes of a request, and sets timers for its own kind only.
func TestStateKeepsRawRequests(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newLab(t)
		swap := entity.NewMethod[[]byte, string](entity.New[[]byte]("blob"), "Swap")
		l.extra = func(*node.Node) {
			swap.Handle(l.host, func(ctx *entity.Context, state, req *[]byte) (*string, error) {
				if err := l.add.After(ctx, 0, nil); rpc.CodeOf(err) != rpc.InvalidArgument {
					t.Errorf("a timer of another kind: %v", err)
				}
				before := string(*state)
				*state = *req
				return &before, nil
			})
		}
		a := l.start("a")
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

// failingStore cannot be compared, and saves nothing.
type failingStore struct {
	*entity.Memory
	fail func() error
}

func (s failingStore) Save(context.Context, string, string, []byte, uint64) (uint64, error) {
	return 0, s.fail()
}

func TestStoreErrorThatWrapsItself(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newLab(t)
		l.store = failingStore{&entity.Memory{}, func() error { return circular{} }}
		if _, err := l.add.Call(t.Context(), l.start("a"), "k", new(1)); rpc.CodeOf(err) != rpc.Unavailable {
			t.Error(err)
		}
	})
}

// A call that names a timer which has ended succeeds without its handler. Clients may not.
func TestClientIsNoTimer(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newLab(t)
		_, err := l.add.Call(t.Context(), l.start("a"), "k", new(1), rpc.OnBehalf(rpc.Identity{}), rpc.WithMetadata("mesh-entity-timer", "x"))
		if rpc.CodeOf(err) != rpc.PermissionDenied {
			t.Error(err)
		}
	})
}
