package entity_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"
	"math/big"
	"net/netip"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
	"github.com/meshnode/meshnode/transport/wire"
)

type branch struct {
	Parent *branch
	Kids   []*branch
}

// exiting has a marshaller that may call runtime.Goexit, and loses upper case.
type exiting string

func (e exiting) MarshalText() ([]byte, error) {
	if e == "exit" {
		runtime.Goexit()
	}
	return []byte(e), nil
}

func (e *exiting) UnmarshalText(b []byte) error { *e = exiting(bytes.ToLower(b)); return nil }

type tree struct {
	Calls       int
	Root        *branch
	Index       map[string]*branch
	Extra       map[string]any
	Keys        map[any]bool
	Err         error
	When        time.Time
	Ratio       float64
	Big         *big.Int
	Addr        netip.Addr
	Bytes       []byte
	Empty       []int `json:",omitempty"`
	Exit        exiting
	ByTime      map[time.Time]int
	First, Last *int
	Scratch     int `msgpack:"-"`
	mu          sync.Mutex
}

var treeChanges = map[string]struct {
	apply func(*tree)
	want  string // in the error; empty: the state survives
}{
	"parent pointer": {func(s *tree) { s.Root = &branch{}; s.Root.Kids = []*branch{{Parent: s.Root}} }, "contains itself, at Root.Kids[0].Parent.Kids[0]"},
	"deep nesting": {func(s *tree) {
		for range wire.MaxBodyDepth {
			s.Root = &branch{Parent: s.Root}
		}
	}, "at Root.Parent.Parent"},
	"func in any":          {func(s *tree) { s.Extra = map[string]any{"f": func() {}} }, `Extra["f"]`},
	"struct in any":        {func(s *tree) { s.Extra = map[string]any{"a": Account{}} }, `tree.Extra["a"] holds entity_test.Account, which comes back as map[string]interface {}`},
	"int in any":           {func(s *tree) { s.Extra = map[string]any{"n": []any{1}} }, `tree.Extra["n"][0] holds int, which comes back as int64`},
	"int as key":           {func(s *tree) { s.Keys = map[any]bool{1: true} }, `tree.Keys[1] comes back under a different key`},
	"shared pointer":       {func(s *tree) { s.Root = &branch{}; s.Index = map[string]*branch{"r": s.Root} }, `tree.Index["r"] shares a entity_test.branch`},
	"wrapped error":        {func(s *tree) { s.Err = fmt.Errorf("a: %w", io.EOF) }, "tree.Err holds *fmt.wrapError"},
	"time as key":          {func(s *tree) { s.ByTime = map[time.Time]int{time.Unix(1, 0).In(time.FixedZone("", 60)): 1} }, "under a different key"},
	"lossy marshaller":     {func(s *tree) { s.Exit = "UPPER" }, "tree.Exit comes back with a different value"},
	"Goexit in marshaller": {func(s *tree) { s.Exit = "exit" }, "tree.Change"},
	"harmless changes": {func(s *tree) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.Root, s.Extra, s.Err = &branch{Kids: []*branch{{}, nil}}, map[string]any{"n": int64(1), "t": time.Now(), "nil": nil}, errors.New("no")
		s.When, s.Ratio, s.Big, s.Addr = time.Now().In(time.FixedZone("", 3600)), math.NaN(), big.NewInt(7), netip.IPv6Loopback()
		s.Bytes, s.Empty, s.Scratch = []byte("b"), []int{}, 1
		s.First = new(1)
		s.Last = s.First
	}, ""},
}

func TestStateThatWouldNotSurviveFailsItsCall(t *testing.T) {
	t.Parallel()
	forBothKinds(t, func(t *testing.T, h *harness) {
		change := entity.NewMethod[string, int](entity.New[tree]("tree", h.storage()...), "Change")
		h.extra = func(*node.Node) {
			change.Handle(h.host, func(_ *entity.Context, s *tree, name *string) (*int, error) {
				treeChanges[*name].apply(s)
				s.Calls++
				return &s.Calls, nil
			})
		}
		n := h.start("a")
		for name, tc := range treeChanges {
			if tc.want != "" {
				_, err := change.Call(t.Context(), n, name, &name)
				wantError(t, err, rpc.Internal, tc.want)
			}
			if calls, err := change.Call(t.Context(), n, name, new("harmless changes")); err != nil || *calls != 1 {
				t.Errorf("after %s: %v, %v", name, calls, err)
			}
		}
		if !strings.Contains(h.log.String(), "would not survive its encoding") {
			t.Error("nothing is logged")
		}
	})
}

func TestDeleteUndecodableStoredState(t *testing.T) {
	t.Parallel()
	h := newDurableHarness(t)
	testsim.Test(t, h.simulation(2), func(t *testing.T, c *sim.Cluster) {
		client, err := c.Client(t.Context(), 0)
		if err != nil {
			t.Fatal(err)
		}
		for _, key := range []string{"called", "never called"} {
			h.put(t, key, 1, "hello")
		}
		if _, err := h.add.Call(t.Context(), client, "called", new(1)); err == nil || !strings.Contains(err.Error(), "account.DeleteState deletes it") {
			t.Errorf("before Delete: %v", err)
		}
		for _, key := range []string{"called", "never called", "absent"} {
			if err := h.kind.Delete(t.Context(), client, key); err != nil {
				t.Error(err)
			}
			if h.stored(t, key).Version != 0 {
				t.Errorf("%s is still stored", key)
			}
			h.wantBalance(t, c.Node(1), key, 0)
		}
		guest := rpc.OnBehalf(rpc.Identity{Name: "guest", Role: rpc.RoleCall})
		if _, err := rpc.NewMethod[struct{}, struct{}]("account.DeleteState").Call(t.Context(), c.Node(0), nil, rpc.Key("x"), guest); rpc.CodeOf(err) != rpc.PermissionDenied {
			t.Errorf("without the admin role: %v", err)
		}
	})
}
