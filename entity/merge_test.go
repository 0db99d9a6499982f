package entity_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// splitKeys is how many entities a split test uses, so that each node owns some.
const splitKeys = 20

// splitAndHeal runs a script on two nodes that are partitioned from each other, and heals the
// partition. A step such as "a+3" adds to all entities at one node, and "a?" reads them. Steps are
// the given time apart.
func (h *harness) splitAndHeal(t *testing.T, script string, pause time.Duration) (a, b *node.Node) {
	h.actions["read"] = func(_ *entity.Context, _ *node.Node, a *Account) (string, error) { return fmt.Sprint(a.Balance), nil }
	a, b = h.start("a"), h.start("b")
	h.Agree()
	h.Cut("a", "b")
	h.Agree(a)
	h.Agree(b)
	for step := range strings.FieldsSeq(script) {
		n, amount := h.Node(step[:1]), 0
		_, _ = fmt.Sscan(step[1:], &amount)
		for key := range splitKeys {
			if amount == 0 {
				h.act(t, n, fmt.Sprint(key), "read")
			} else {
				h.deposit(n, fmt.Sprint(key), amount)
			}
		}
		<-time.After(pause)
	}
	h.Heal()
	h.Agree()
	return a, b
}

// awaitMerged waits until no handoff is pending. Before that, an owner serves its own copy.
func awaitMerged(t *testing.T, nodes ...*node.Node) {
	t.Helper()
	testkit.Eventually(t, timeout, "the copies are merged", func() bool {
		return !slices.ContainsFunc(nodes, func(n *node.Node) bool {
			ring, err := adminrpc.Ring.Call(t.Context(), n, &adminrpc.RingRequest{}, rpc.Peer(n.Name()))
			return err != nil || len(ring.Waiting) > 0
		})
	})
}

func TestMergeKeepsTheLatestWrite(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		script             string
		balance, conflicts int
	}{
		{"a+1", 1, 0},
		{"b+1", 1, 0},
		{"a+1 b?", 1, 0},
		{"b? a+1 b?", 1, 0},
		{"a+1 b+2", 2, splitKeys},
		{"b+2 a+1", 1, splitKeys},
		{"a+1 b+2 a? a?", 2, splitKeys},
		{"a+1 b+2 a+4 b?", 5, splitKeys},
	} {
		t.Run(test.script, func(t *testing.T) {
			testcluster.Run(t, func(t *testing.T) {
				h := newHarness(t)
				a, b := h.splitAndHeal(t, test.script, 3*time.Second)
				awaitMerged(t, a, b)
				for key := range splitKeys {
					h.wantBalance(t, a, fmt.Sprint(key), test.balance)
				}
				counted := a.Stats()["merge_conflicts"] + b.Stats()["merge_conflicts"]
				if logged := strings.Count(h.log.String(), "merge conflict:"); int(counted) != test.conflicts || logged != test.conflicts {
					t.Errorf("%d conflicts were counted and %d logged; want %d", counted, logged, test.conflicts)
				}
			})
		})
	}
}

func TestMergeFunctionThatPanicsIsRetried(t *testing.T) {
	t.Parallel()
	testcluster.Run(t, func(t *testing.T) {
		var calls atomic.Int64
		h := newHarness(t, entity.Merge(func(_ string, newer, older *Account) *Account {
			newer.Balance += older.Balance
			if calls.Add(1)%7 == 1 {
				panic("a bug")
			}
			return nil
		}))
		a, b := h.splitAndHeal(t, "a+1 b+2", time.Second)
		awaitMerged(t, a, b)
		for key := range splitKeys {
			h.wantBalance(t, b, fmt.Sprint(key), 3)
		}
	})
}

// lostReply is a stream whose replies do not arrive.
type lostReply struct{ rpc.RawStream }

func (s lostReply) Recv() ([]byte, error) {
	_, _ = s.RawStream.Recv()
	return nil, rpc.Errorf(rpc.Unavailable, "the reply is lost")
}

// The receiver imports the entity, but is declared dead before its ack arrives. Both nodes then
// hold the same version, and a write to either descends from it.
func TestMergeOfACopyWithItsDescendantIsNoConflict(t *testing.T) {
	t.Parallel()
	for _, writer := range []string{"a", "b"} {
		testcluster.Run(t, func(t *testing.T) {
			h := newHarness(t, noConflicts(t))
			var losing atomic.Bool
			h.client = func(ctx context.Context, call *rpc.Call, next rpc.Invoker) error {
				err := next(ctx, call)
				if call.Stream != nil && losing.Load() {
					call.Stream = lostReply{call.Stream}
				}
				return err
			}
			a, b := h.start("a"), h.start("b")
			h.Agree()
			key := h.fundedKeys(t, a, 1)[0]
			losing.Store(true)
			a.SetNodeServing(false)
			testkit.Eventually(t, timeout, "b has imported it", func() bool { return metric(b, "") == 1 })
			h.Cut("a", "b")
			a.SetNodeServing(true)
			h.Agree(a)
			h.Agree(b)
			if metric(a, "") == 0 {
				t.Fatal("the ack has arrived")
			}
			h.deposit(h.Node(writer), key, 1)
			losing.Store(false)
			h.Heal()
			h.Agree()
			awaitMerged(t, a, b)
			if got := h.deposit(a, key, 0); got != 6 {
				t.Errorf("the balance is %d after a write at %s; want 6", got, writer)
			}
		})
	}
}

func TestMergeResultThatCannotBeEncodedKeepsTheNewerCopy(t *testing.T) {
	t.Parallel()
	testcluster.Run(t, func(t *testing.T) {
		h := newHarness(t)
		lossy := entity.Merge(func(string, *any, *any) *any { return new(any(Account{})) })
		swap := entity.NewMethod[string, any](entity.New[any]("cell", entity.InMemory(), lossy), "Swap")
		h.extra = func(*node.Node) {
			swap.Handle(h.host, func(_ *entity.Context, cell *any, text *string) (*any, error) {
				old := *cell
				*cell = *text
				return &old, nil
			})
		}
		a, b := h.start("a"), h.start("b")
		h.Cut("a", "b")
		for _, n := range []*node.Node{a, b} {
			h.Agree(n)
			time.Sleep(time.Second) // b writes later
			if _, err := swap.Call(t.Context(), n, "x", new(n.Name())); err != nil {
				t.Fatal(err)
			}
		}
		h.Heal()
		testkit.Eventually(t, time.Minute, "the merge", func() bool { return strings.Contains(h.log.String(), "the newer one wins") })
		h.Agree()
		if got, err := swap.Call(t.Context(), a, "x", nil); err != nil || *got != "b" {
			t.Errorf("%v, %v", got, err)
		}
	})
}
