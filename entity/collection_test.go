package entity_test

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/internal/checks/faultstore"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// ledger is a harness with a list, a map, and the query Ask, which runs an action like Do. The action "write"
// appends the list's length n, and sets the keys "a" and "b" to n. "show" prints both collections.
type ledger struct {
	*harness
	list entity.List[int]
	keys entity.Map[int]
	ask  entity.Query[Account, string, string]
}

func newLedger(h *harness) *ledger {
	l := &ledger{h, entity.NewList[int](h.kind, "list"), entity.NewMap[int](h.kind, "keys"), entity.NewQuery[string, string](h.kind, "Ask")}
	h.extra = func(n *node.Node) {
		l.ask.Handle(h.host, func(ctx *entity.Context, a *Account, what *string) (*string, error) {
			answer, err := h.actions[*what](ctx, n, a)
			return &answer, err
		})
	}
	l.on("write", l.write)
	l.on("show", l.show)
	return l
}

func (l *ledger) on(action string, f func(*entity.Context) (any, error)) {
	l.actions[action] = func(ctx *entity.Context, _ *node.Node, _ *Account) (string, error) {
		result, err := f(ctx)
		return fmt.Sprint(result), err
	}
}

func (l *ledger) write(ctx *entity.Context) (any, error) {
	n, _ := l.list.Length(ctx)
	index, err := l.list.Push(ctx, int(n))
	return index, errors.Join(err, l.keys.Set(ctx, "a", int(n)), l.keys.Set(ctx, "b", int(n)))
}

func (l *ledger) show(ctx *entity.Context) (any, error) {
	last, _ := l.list.Last(ctx, 3)
	all, _ := l.keys.Range(ctx, entity.Range{})
	return fmt.Sprint(last, all), nil // the runtime must notice a failed read by itself
}

func (l *ledger) result(n *node.Node, key, action string) string {
	reply, err := l.do.Call(l.t.Context(), n, key, &action)
	if err != nil {
		return err.Error()
	}
	return *reply
}

// want checks the result of an action as a query, and then as a method.
func (l *ledger) want(n *node.Node, key, action, want string) {
	l.t.Helper()
	asked, err := l.ask.Call(l.t.Context(), n, key, &action)
	if err != nil {
		l.t.Fatal(err)
	}
	if done := l.result(n, key, action); *asked != want || done != want {
		l.t.Errorf("%s of %s: the query has %s, and the method %s; want %s", action, key, *asked, done, want)
	}
}

func TestRowsCommitWithTheirCallAndFollowTheirEntity(t *testing.T) {
	forBothKinds(t, func(t *testing.T, h *harness) {
		l := newLedger(h)
		l.on("fail", func(ctx *entity.Context) (any, error) {
			_, _ = l.write(ctx)
			_ = l.list.Trim(ctx, 1)
			seen, _ := l.show(ctx)
			return nil, rpc.Errorf(rpc.NotFound, "%v", seen)
		})
		a := h.start("a")
		for _, key := range []string{"x", "x", "y"} {
			h.mustDo(a, key, "write")
		}
		_, err := h.do.Call(t.Context(), a, "x", new("fail"))
		wantError(t, err, rpc.NotFound, "[2] [{a 2} {b 2}]")
		h.deposit(a, "x", 1)
		b := h.start("b")
		h.Agree()
		if err := errors.Join(a.Stop(t.Context()), h.kind.Delete(t.Context(), b, "y")); err != nil {
			t.Fatal(err)
		}
		l.want(b, "x", "show", "[0 1] [{a 1} {b 1}]")
		l.want(b, "y", "show", "[] []")
		for _, want := range []string{"[0 1 2] [{a 2} {b 2}]", "[1 2 3] [{a 3} {b 3}]"} { // rows alone postpone the expiry
			time.Sleep(40 * time.Second)
			h.mustDo(b, "x", "write")
			l.want(b, "x", "show", want)
		}
		time.Sleep(65 * time.Second)
		l.want(b, "x", "show", "[] []")
	}, entity.Expire(time.Minute))
}

func TestBadRowsAreNamedAndChangeNothing(t *testing.T) {
	forBothKinds(t, func(t *testing.T, h *harness) {
		l, blobs := newLedger(h), entity.NewMap[[]byte](h.kind, "blobs")
		fill := func(ctx *entity.Context, prefix string, count, size int) (err error) {
			for i := 0; i < count && err == nil; i++ {
				err = blobs.Set(ctx, fmt.Sprint(prefix, i), make([]byte, size))
			}
			return err
		}
		second := func(_ any, err error) error { return err }
		n := h.start("a")
		h.mustDo(n, "x", "write")
		l.on("fill", func(ctx *entity.Context) (any, error) { return nil, fill(ctx, ctx.CallID(), 5, 1<<20) })
		h.mustDo(n, "x", "fill")
		h.mustDo(n, "x", "fill")
		type ctx = *entity.Context
		cases := map[string]func(ctx) error{
			`InvalidArgument: bad row key "a\x00"`: func(c ctx) error { return l.keys.Set(c, "a\x00", 1) },
			`InvalidArgument: bad row key "\xff"`:  func(c ctx) error { return l.keys.Delete(c, "\xff") },
			"of 1025 bytes":                        func(c ctx) error { return l.keys.Set(c, strings.Repeat("k", 1025), 1) },
			"ResourceExhausted: a row of":          func(c ctx) error { return fill(c, "", 1, 1<<20+10) },
			"10000 rows with":                      func(c ctx) error { return fill(c, "", 10_001, 0) },
			"too many writes":                      func(c ctx) error { return fill(c, "", 9, 1<<20) },
			`the range of "blobs" is too large`:    func(c ctx) error { return second(blobs.Range(c, entity.Range{})) },
			"a limit of -1":                        func(c ctx) error { return second(l.list.Last(c, -1)) },
			"cannot keep -1":                       func(c ctx) error { return l.list.Trim(c, -1) },
			`"list" is a list, not a map`:          func(c ctx) error { return entity.NewMap[int](h.kind, "list").Clear(c) },
			"belongs to other":                     func(c ctx) error { return entity.NewMap[int](entity.New[int]("other"), "keys").Clear(c) },
			"would not survive":                    func(c ctx) error { return entity.NewMap[any](h.kind, "keys").Set(c, "a", Account{}) },
			`the row "1" of "list" in account "x"`: func(c ctx) error { return second(entity.NewList[Account](h.kind, "list").Last(c, 1)) },
			"deletes its entity":                   func(c ctx) error { c.Delete(); return l.keys.Clear(c) },
		}
		for want, f := range cases {
			l.on("bad", func(c ctx) (any, error) { _, _ = l.write(c); return nil, f(c) })
			if _, err := h.do.Call(t.Context(), n, "x", new("bad")); !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("got %v; want %s", err, want)
			}
		}
		if counted := metric(n, "_row_errors_total"); counted != len(cases) {
			t.Errorf("counted %d errors; want %d", counted, len(cases))
		}
		var leaked ctx
		l.on("ignore", func(c ctx) (any, error) { leaked, _ = c, l.keys.Clear(c); return nil, nil })
		_, err := l.ask.Call(t.Context(), n, "x", new("ignore"))
		wantError(t, err, rpc.FailedPrecondition, "is a query")
		wantError(t, second(l.list.Last(leaked, 1)), rpc.FailedPrecondition, "has returned")
		l.want(n, "x", "show", "[0] [{a 0} {b 0}]")
	})
}

func TestQueryReadsOneVersionBesideAHotWriter(t *testing.T) {
	forBothKinds(t, func(t *testing.T, h *harness) {
		l := newLedger(h)
		l.on("compare", func(ctx *entity.Context) (any, error) {
			a, _, _ := l.keys.Get(ctx, "a")
			time.Sleep(3 * roundTrip)
			b, _, _ := l.keys.Get(ctx, "b")
			last, _ := l.list.Last(ctx, 1)
			return a == b && len(last) == 1 && last[0] == a, nil
		})
		l.on("slow list", func(ctx *entity.Context) (any, error) { time.Sleep(time.Second); return l.list.Last(ctx, 50) })
		l.on("slow map", func(ctx *entity.Context) (any, error) { time.Sleep(2 * maxCommitDelay); return l.show(ctx) })
		n := h.start("a")
		if h.mustDo(n, "x", "write"); h.store != nil {
			slowStore(h)
		}
		var all sync.WaitGroup
		for i := range 500 {
			time.Sleep(roundTrip / 2)
			all.Go(func() {
				began := time.Now()
				if h.mustDo(n, "x", "write"); time.Since(began) > maxCommitDelay {
					t.Errorf("a write took %v", time.Since(began))
				}
			})
			all.Go(func() {
				action := cmp.Or(map[int]string{1: "slow list", 2: "slow map"}[i], "compare")
				if same, err := l.ask.Call(t.Context(), n, "x", &action); action == "slow map" && h.store != nil {
					wantError(t, err, rpc.Aborted, "keeps changing")
				} else if err != nil || *same == "false" {
					t.Errorf("%s has failed, or has read two versions: %v", action, err)
				}
			})
		}
		all.Wait()
	})
}

// maxCommitDelay is the longest hold, and the commits before and after it.
const maxCommitDelay = 250*time.Millisecond + 2*roundTrip

func TestCacheMissNeverRerunsAHandler(t *testing.T) {
	runDurable(t, func(t *testing.T, h *harness) {
		l := newLedger(h)
		l.on("miss", func(ctx *entity.Context) (any, error) {
			time.Sleep(time.Millisecond) // so that the previous commit reaches the store first
			_, _, _ = l.keys.Get(ctx, ctx.CallID())
			return l.write(ctx)
		})
		n := h.start("a")
		slowStore(h)
		var calls sync.WaitGroup
		for range 30 {
			calls.Go(func() { h.mustDo(n, "x", "miss") })
		}
		calls.Wait()
		l.want(n, "x", "show", "[27 28 29] [{a 29} {b 29}]")
		if reruns := metric(n, "_rollbacks_total"); reruns != 0 {
			t.Errorf("%d reruns", reruns)
		}
	})
}

func TestReadOfRowsWhileAnotherNodeDeletesTheEntity(t *testing.T) {
	runDurable(t, func(t *testing.T, h *harness) {
		l := newLedger(h)
		l.on("race", func(ctx *entity.Context) (any, error) {
			r := h.stored(t, ctx.Key())
			_, _ = h.store.Commit(ctx, []store.Txn{{Changes: []store.Change{{Entity: r.Entity, Version: r.Version, Op: store.Delete}}}})
			length, _ := l.list.Length(ctx)
			shown, _ := l.show(ctx)
			return fmt.Sprint(length, shown), nil
		})
		n := h.start("a")
		h.mustDo(n, "x", "write")
		l.want(n, "x", "race", "0[] []")
		h.mustDo(n, "y", "write")
		h.Crash("a") // so that the method loads the state, and commits no check
		n = h.start("b")
		if got := l.result(n, "y", "race"); got != "0[] []" {
			t.Errorf("got %s", got)
		}
		h.mustDo(n, "z", "write")
		l.on("outage", func(ctx *entity.Context) (any, error) {
			h.faults.Set(faultstore.Faults{Down: true})
			return l.show(ctx)
		})
		_, err := l.ask.Call(t.Context(), n, "z", new("outage"))
		wantError(t, err, rpc.Unavailable, "store")
	})
}

func TestRowsRaiseTheSchemaAndDropTheCache(t *testing.T) {
	runDurable(t, func(t *testing.T, h *harness) {
		l := newLedger(h)
		l.on("cached", func(ctx *entity.Context) (any, error) {
			length, err := entity.Cache(ctx, func() (*int64, error) { n, err := l.list.Length(ctx); return &n, err })
			return *length, err
		})
		h.put(t, "x", 1, &Account{Balance: 1})
		n := h.start("a")
		for _, want := range []string{"1", "2"} {
			h.mustDo(n, "x", "write")
			l.want(n, "x", "cached", want)
		}
		if schema := h.stored(t, "x").Schema; schema != 2 {
			t.Errorf("schema %d; want 2", schema)
		}
	}, entity.Schema[Account](2, nil))
}

func TestMergeKeepsTheRowsOfBothCopies(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newLedger(newHarness(t, entity.Merge(func(_ string, newer, _ *Account) *Account { return newer })))
		a, b := l.start("a"), l.start("b")
		l.Agree()
		l.Cut("a", "b")
		l.Agree(a)
		l.Agree(b)
		for _, n := range []*node.Node{a, a, b} {
			time.Sleep(time.Second)
			l.mustDo(n, "x", "write")
		}
		l.Heal()
		l.Agree()
		awaitMerged(t, a, b)
		l.want(a, "x", "show", "[0 1 0] [{a 0} {b 0}]")
	})
}

func TestRowsOfDeletedAndIdleEntitiesLeaveTheCache(t *testing.T) {
	runDurable(t, func(t *testing.T, h *harness) {
		newLedger(h)
		n := h.start("a")
		cacheIsEmpty := func() bool {
			var metrics strings.Builder
			_ = n.WriteMetrics(&metrics)
			return strings.Contains(metrics.String(), `meshnode_memory_used_bytes{consumer="rows"} 0`)
		}
		h.mustDo(n, "deleted", "write")
		h.mustDo(n, "deleted", "show")
		if err := h.kind.Delete(t.Context(), n, "deleted"); err != nil || !cacheIsEmpty() {
			t.Errorf("the rows outlive their entity's deletion, which has returned %v", err)
		}

		h.mustDo(n, "idle", "write")
		for range 2 { // Each use restarts the ten minutes.
			h.mustDo(n, "idle", "show")
			if time.Sleep(9 * time.Minute); cacheIsEmpty() {
				t.Fatal("the rows are evicted early")
			}
		}
		if time.Sleep(2 * time.Minute); !cacheIsEmpty() {
			t.Error("the rows of an idle entity stay cached")
		}
	})
}
