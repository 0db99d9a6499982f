package entity_test

import (
	"errors"
	"fmt"
	"math"
	"math/big"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/internal/call/rpcstate"
	"github.com/meshnode/meshnode/internal/node/extension"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

type branch struct {
	Parent *branch
	Kids   []*branch
}

type tree struct {
	Root    *branch
	Index   map[string]*branch
	Extra   map[string]any
	Keys    map[any]bool
	Shape   fmt.Stringer
	Err     error
	When    time.Time
	Ratio   float64
	Big     *big.Int
	Addr    netip.Addr
	Bytes   []byte
	Empty   []int `json:",omitempty"`
	Scratch int   `msgpack:"-"`
	mu      sync.Mutex
}

var treeChanges = map[string]struct {
	apply func(*tree)
	want  string // in the error; empty: the state survives
}{
	"parent pointer": {func(s *tree) { s.Root = &branch{}; s.Root.Kids = []*branch{{Parent: s.Root}} }, "contains itself, at Root.Kids[0].Parent.Kids[0]"},
	"deep nesting": {func(s *tree) {
		for range rpcstate.MaxDepth {
			s.Root = &branch{Parent: s.Root}
		}
	}, "at Root.Parent.Parent"},
	"func in any":    {func(s *tree) { s.Extra = map[string]any{"f": func() {}} }, `Extra["f"]`},
	"struct in any":  {func(s *tree) { s.Extra = map[string]any{"a": Account{}} }, `tree.Extra["a"] holds entity_test.Account, which arrives as map[string]interface {}`},
	"int in any":     {func(s *tree) { s.Extra = map[string]any{"n": []any{1}} }, `tree.Extra["n"][0] holds int, which arrives as int64`},
	"int as key":     {func(s *tree) { s.Keys = map[any]bool{1: true} }, `tree.Keys[1] arrives under a different key`},
	"unregistered":   {func(s *tree) { s.Shape = time.Second }, "cannot be decoded: Shape"},
	"shared pointer": {func(s *tree) { s.Root = &branch{}; s.Index = map[string]*branch{"r": s.Root} }, `tree.Root and tree.Index["r"] share one value`},
	"harmless changes": {func(s *tree) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.Root, s.Extra, s.Err = &branch{Kids: []*branch{{}, nil}}, map[string]any{"n": int64(1), "t": time.Now(), "nil": nil}, errors.New("no")
		s.When, s.Ratio, s.Big, s.Addr = time.Now().In(time.FixedZone("", 3600)), math.NaN(), big.NewInt(7), netip.IPv6Loopback()
		s.Bytes, s.Empty, s.Scratch = []byte("b"), []int{}, 1
	}, ""},
}

func treeMethod(opts ...entity.Option) (entity.Method[tree, string, bool], func(*node.Node)) {
	m := entity.NewMethod[string, bool](entity.New[tree]("tree", opts...), "Change")
	return m, func(n *node.Node) {
		m.Handle(entity.NewHost(n), func(_ *entity.Context, s *tree, name *string) (*bool, error) {
			treeChanges[*name].apply(s)
			return nil, nil
		})
	}
}

func TestCheckStateNamesTheField(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	m, serve := treeMethod(entity.CheckState(true))
	h.extra = serve
	n := h.start("a")
	for name, tc := range treeChanges {
		_, err := m.Call(t.Context(), n, name, &name)
		if tc.want == "" && err != nil || tc.want != "" && (rpc.CodeOf(err) != rpc.Internal || !strings.Contains(err.Error(), tc.want)) {
			t.Errorf("%s: %v; want %q", name, err, tc.want)
		}
	}
	if !strings.Contains(h.log.String(), "entity state would not survive a handoff") {
		t.Error("nothing is logged")
	}
}

// sim.Test checks states by default, and learns of a fault even if no caller does.
func TestSimulatorChecksState(t *testing.T) {
	t.Parallel()
	m, serve := treeMethod()
	var reported error
	cfg := newHarness(t).simulation(1)
	cfg.Setup = func(_ int, n *node.Node) {
		if hooks := extension.Of(n).Hooks; hooks.FailTest != nil {
			hooks.FailTest = func(err error) { reported = err }
		}
		serve(n)
	}
	sim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		_ = m.Notify(t.Context(), c.Node(0), "x", new("parent pointer"))
		_, _ = m.Call(t.Context(), c.Node(0), "x", new("harmless changes"))
		if reported == nil || !strings.Contains(reported.Error(), "Root.Kids[0].Parent") {
			t.Errorf("reported: %v", reported)
		}
	})
}

func TestDeleteUndecodableStoredState(t *testing.T) {
	t.Parallel()
	h := newDurableHarness(t)
	sim.Test(t, h.simulation(2), func(t *testing.T, c *sim.Cluster) {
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

func TestDeleteUndecodableMovedState(t *testing.T) {
	t.Parallel()
	m, serve := treeMethod(entity.CheckState(false))
	cfg := newHarness(t).simulation(2)
	cfg.Setup = func(_ int, n *node.Node) { serve(n) }
	sim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		change := func(from int, name string) error {
			_, err := m.Call(t.Context(), c.Node(from), "x", &name)
			return err
		}
		owner := 0
		if _, name := c.Node(0).TableOf("tree").Lookup("x"); name != c.Node(0).Name() {
			owner = 1
		}
		if err := errors.Join(change(0, "unregistered"), c.Stop(owner)); err != nil {
			t.Fatal(err)
		}
		if err := change(1-owner, "harmless changes"); rpc.CodeOf(err) != rpc.Internal {
			t.Errorf("before Delete: %v", err)
		}
		if err := errors.Join(entity.New[tree]("tree").Delete(t.Context(), c.Node(1-owner), "x"), change(1-owner, "harmless changes")); err != nil {
			t.Error(err)
		}
	})
}
