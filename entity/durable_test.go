package entity_test

import (
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/internal/checks/faultstore"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// runDurable runs a test in virtual time with a durable harness that has the action "read".
func runDurable(t *testing.T, test func(t *testing.T, h *harness), opts ...entity.Option) {
	t.Parallel()
	testcluster.Run(t, func(t *testing.T) {
		test(t, newDurableHarness(t, opts...))
	})
}

// roundTrip is the latency of slowStore.
const roundTrip = 20 * time.Millisecond

// slowStore makes each operation of the harness's store take roundTrip, and returns the store.
func slowStore(h *harness) store.Store {
	h.faults.Set(faultstore.Faults{Latency: roundTrip / 2})
	return h.faults
}

func (h *harness) stored(t *testing.T, key string) store.Record {
	t.Helper()
	values, err := h.store.Load(t.Context(), []store.Read{{Entity: store.EntityID{Kind: "account", Key: key}}})
	if err != nil {
		t.Fatal(err)
	}
	return values[0].Record
}

// put writes a state behind the nodes' backs, as another node would.
func (h *harness) put(t *testing.T, key string, schema uint32, state any) {
	t.Helper()
	encoded, err := rpc.Encode(nil, state)
	for err == nil {
		change := store.Change{Entity: store.EntityID{Kind: "account", Key: key}, Version: h.stored(t, key).Version, Op: store.Put, Schema: schema, State: encoded}
		var outcomes []store.Outcome
		if outcomes, err = h.store.Commit(t.Context(), []store.Txn{{Changes: []store.Change{change}}}); err == nil && outcomes[0].Err == nil {
			return
		}
	}
	t.Fatal(err)
}

func wantError(t *testing.T, err error, code rpc.Code, text string) {
	t.Helper()
	if rpc.CodeOf(err) != code || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v; want %v with %q", err, code, text)
	}
}

func TestFailedCallChangesNothing(t *testing.T) {
	runDurable(t, func(t *testing.T, h *harness) {
		change := func(ctx *entity.Context, a *Account) {
			a.Balance = 99
			_, err := h.add.Send(ctx, nil, "y", new(1))
			if err := errors.Join(err, h.add.SetTimer(ctx, h.add.Name(), entity.After(0), new(1))); err != nil {
				t.Error(err)
			}
		}
		h.actions["fail"] = func(ctx *entity.Context, _ *node.Node, a *Account) (string, error) {
			change(ctx, a)
			return "", errors.New("no")
		}
		h.actions["panic"] = func(ctx *entity.Context, _ *node.Node, a *Account) (string, error) { change(ctx, a); panic("no") }
		h.actions["huge state"] = func(ctx *entity.Context, _ *node.Node, a *Account) (string, error) {
			change(ctx, a)
			a.Log[strings.Repeat("x", store.MaxTxnSize)] = 1
			return "", nil
		}
		h.actions["huge reply"] = func(ctx *entity.Context, _ *node.Node, a *Account) (string, error) {
			change(ctx, a)
			return strings.Repeat("x", 5<<20), nil
		}
		n := h.start("a")
		h.deposit(n, "x", 5)
		for action, code := range map[string]rpc.Code{"fail": rpc.Internal, "panic": rpc.Internal, "huge state": rpc.ResourceExhausted, "huge reply": rpc.ResourceExhausted} {
			_, err := h.do.Call(t.Context(), n, "x", &action)
			wantError(t, err, code, "")
			time.Sleep(time.Second)
			h.wantBalance(t, n, "x", 5)
			h.wantBalance(t, n, "y", 0)
		}
		h.Crash("a")
		h.wantBalance(t, h.start("b"), "x", 5)
	})
}

func TestDurableKeys(t *testing.T) {
	runDurable(t, func(t *testing.T, h *harness) {
		n := h.start("a")
		keys := []string{"", "\x00", "a\x00b", strings.Repeat("k", store.MaxKey), "\xff\xfe"}
		for i, key := range keys {
			h.deposit(n, key, i+1)
		}
		_, err := h.add.Call(t.Context(), n, strings.Repeat("k", store.MaxKey+1), nil)
		wantError(t, err, rpc.InvalidArgument, "at most 1024")
		h.Crash("a")
		n = h.start("b")
		for i, key := range keys {
			h.wantBalance(t, n, key, i+1)
		}
	})
}

// The output gate lets a hot key run many calls per round trip, and holds their replies.
func TestHotKeySharesCommits(t *testing.T) {
	runDurable(t, func(t *testing.T, h *harness) {
		n := h.start("a")
		h.deposit(n, "x", 0)
		slowStore(h)
		began := time.Now()
		var calls sync.WaitGroup
		for range 200 {
			calls.Go(func() {
				if _, err := h.add.Call(t.Context(), n, "x", new(1)); err != nil || time.Since(began) < roundTrip {
					t.Errorf("%v after %v", err, time.Since(began))
				}
			})
		}
		calls.Wait()
		if took := time.Since(began); took > 3*roundTrip {
			t.Errorf("200 calls took %v", took)
		}
		h.wantBalance(t, n, "x", 200)
	})
}

// A conflict rolls back all uncommitted calls. They run again in order, with their original requests.
func TestConflictRerunsCallsInOrder(t *testing.T) {
	runDurable(t, func(t *testing.T, h *harness) {
		var runs atomic.Int64
		next := entity.NewMethod[int, int](h.kind, "Next")
		h.extra = func(*node.Node) {
			next.Handle(h.host, func(_ *entity.Context, a *Account, i *int) (*int, error) {
				runs.Add(1)
				time.Sleep(time.Millisecond) // so that the rollback finds calls at every stage
				a.Balance, *i = a.Balance*3%1_000_003+*i, -1
				return nil, nil
			})
		}
		n := h.start("a")
		h.deposit(n, "x", 1)
		h.put(t, "x", 1, Account{Balance: 2})
		slowStore(h)
		want := 2
		for i := range 50 {
			want = want*3%1_000_003 + i
			if err := next.Notify(t.Context(), n, "x", &i); err != nil {
				t.Fatal(err)
			}
		}
		h.wantBalance(t, n, "x", want)
		if runs.Load() <= 50 {
			t.Error("no call ran twice")
		}
	})
}

func TestCommitWithUnknownOutcomeIsAppliedOnce(t *testing.T) {
	runDurable(t, func(t *testing.T, h *harness) {
		a, b := h.start("a"), h.start("b")
		h.faults.Set(faultstore.Faults{Latency: time.Millisecond, LostReply: 0.2, LateCommit: 0.2, LateBy: 20 * time.Millisecond})
		balances := make([]int, 200)
		var callers sync.WaitGroup
		for c, n := range []*node.Node{a, b, a, b} {
			callers.Go(func() {
				for i := range 50 {
					got, err := h.add.Call(t.Context(), n, "x", new(1))
					if err != nil {
						t.Error(err)
						return
					}
					balances[50*c+i] = got.Balance
				}
			})
		}
		callers.Wait()
		h.faults.Set(faultstore.Faults{})
		h.faults.Wait()
		if slices.Sort(balances); len(slices.Compact(balances)) != 200 {
			t.Errorf("two calls got the same reply: %v", balances)
		}
		h.wantBalance(t, a, "x", 200)
	})
}

func TestIdempotencyKey(t *testing.T) {
	t.Run("default", func(t *testing.T) { checkIdempotencyKey(t, 0, 24*time.Hour) })
	t.Run("Retention", func(t *testing.T) { checkIdempotencyKey(t, time.Hour, time.Hour) })
}

func checkIdempotencyKey(t *testing.T, option, retention time.Duration) {
	runDurable(t, func(t *testing.T, h *harness) {
		h.retention = option
		code := rpc.Unavailable
		h.actions["fail"] = func(*entity.Context, *node.Node, *Account) (string, error) { return "", rpc.Errorf(code, "no") }
		n := h.start("a")
		slowStore(h)
		add := func(want int) {
			t.Helper()
			if got, err := h.add.Call(t.Context(), n, "x", new(5), rpc.IdempotencyKey("order")); err != nil || got.Balance != want {
				t.Errorf("got %v, %v; want %d", got, err, want)
			}
		}
		var duplicates sync.WaitGroup
		for range 10 {
			duplicates.Go(func() { add(5) })
		}
		duplicates.Wait()
		h.wantBalance(t, n, "x", 5)
		_, err := h.add.Call(t.Context(), n, "x", new(6), rpc.IdempotencyKey("order"))
		wantError(t, err, rpc.FailedPrecondition, "different request")
		_, err = h.add.Call(t.Context(), n, "x", new(5), rpc.IdempotencyKey("order"), rpc.OnBehalf(rpc.Identity{Name: "other"}))
		wantError(t, err, rpc.FailedPrecondition, "another caller")

		// A transient error is not recorded; a permanent one is.
		for _, step := range [][2]rpc.Code{{rpc.Unavailable, rpc.Unavailable}, {rpc.NotFound, rpc.NotFound}, {rpc.AlreadyExists, rpc.NotFound}} {
			code = step[0]
			_, err = h.do.Call(t.Context(), n, "x", new("fail"), rpc.IdempotencyKey("failing"))
			wantError(t, err, step[1], "no")
		}

		if err := h.kind.Delete(t.Context(), n, "x"); err != nil {
			t.Fatal(err)
		}
		add(5) // the result outlives the entity
		h.wantBalance(t, n, "x", 0)
		h.Crash("a")
		time.Sleep(retention - time.Minute)
		n = h.start("b")
		add(5)
		h.wantBalance(t, n, "x", 0)
		time.Sleep(time.Minute)
		add(5)
		h.wantBalance(t, n, "x", 5)
	})
}

func TestStoreOutage(t *testing.T) {
	for text, faults := range map[string]faultstore.Faults{
		"store unavailable": {Down: true}, "read-only": {ReadOnly: true}, "store is full": {Full: true}, "in time": {Stalled: true},
	} {
		t.Run(text, func(t *testing.T) {
			runDurable(t, func(t *testing.T, h *harness) {
				show := entity.NewQuery[struct{}, int](h.kind, "Show", entity.CachedRead())
				h.extra = func(*node.Node) {
					show.Handle(h.host, func(_ *entity.Context, a *Account, _ *struct{}) (*int, error) { return &a.Balance, nil })
				}
				n := h.start("a")
				h.deposit(n, "x", 5)
				h.faults.Set(faults)
				_, err := h.add.Call(t.Context(), n, "x", new(0), rpc.Timeout(2*time.Second))
				wantError(t, err, rpc.Unavailable, text)
				time.AfterFunc(2*time.Second, func() {
					if got, err := show.Call(t.Context(), n, "x", nil); err != nil || *got != 5 {
						t.Errorf("cached read: %v, %v", got, err)
					}
					h.faults.Set(faultstore.Faults{})
				})
				if got := h.deposit(n, "x", 1); got != 6 { // it outlasts the outage
					t.Errorf("balance %d; want 6", got)
				}
				if attempts := metric(n, "_rollbacks_total"); attempts > 100 {
					t.Errorf("%d reruns; want a backoff", attempts)
				}
			})
		})
	}
}

func TestReadsSeeWritesOfOtherNodes(t *testing.T) {
	runDurable(t, func(t *testing.T, h *harness) {
		show := entity.NewQuery[bool, int](h.kind, "Show", entity.CachedRead())
		h.extra = func(*node.Node) {
			show.Handle(h.host, func(ctx *entity.Context, a *Account, write *bool) (*int, error) {
				if *write {
					a.Balance++
				}
				return &a.Balance, nil
			})
		}
		n := h.start("a")
		cached := func(want int) {
			t.Helper()
			if got, err := show.Call(t.Context(), n, "x", nil); err != nil || *got != want {
				t.Errorf("cached read: %v, %v; want %d", got, err, want)
			}
		}
		for range 2 { // before and after the entity is in memory
			_, err := show.Call(t.Context(), n, "x", new(true))
			wantError(t, err, rpc.FailedPrecondition, "is a query")
			h.deposit(n, "x", 1)
		}
		h.put(t, "x", 1, Account{Balance: 7})
		cached(2)
		h.wantBalance(t, n, "x", 7)
		h.put(t, "x", 1, Account{Balance: 8})
		time.Sleep(1100 * time.Millisecond)
		cached(8)
		slowStore(h)
		if err := h.add.Notify(t.Context(), n, "x", new(1)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Millisecond)
		cached(8) // not the uncommitted state
	})
}

// An independent call does not reveal uncommitted state. It repeats with its handler, unless it has an idempotency key.
func TestIndependentCallsOfRerunHandler(t *testing.T) {
	runDurable(t, func(t *testing.T, h *harness) {
		var seen []int
		h.actions["pay twice"] = func(ctx *entity.Context, n *node.Node, a *Account) (string, error) {
			for payee, opts := range map[string][]rpc.CallOption{"once": {rpc.IdempotencyKey(ctx.CallID())}, "per run": nil} {
				if _, err := h.add.Call(ctx, n, payee, new(10), append(opts, rpc.Independent())...); err != nil {
					return "", err
				}
			}
			if seen = append(seen, a.Balance); len(seen) == 1 {
				h.put(t, "x", 1, Account{Balance: 1000})
			}
			a.Balance -= 20
			return "", nil
		}
		n := h.start("a")
		h.deposit(n, "x", 1)
		h.put(t, "x", 1, Account{Balance: 100})
		slowStore(h)
		if err := h.add.Notify(t.Context(), n, "x", new(1)); err != nil { // it first runs on the stale 1
			t.Fatal(err)
		}
		h.act(t, n, "x", "pay twice")
		if !slices.Equal(seen, []int{101, 1000}) {
			t.Errorf("the handler paid on the balances %v", seen)
		}
		h.wantBalance(t, n, "x", 980)
		h.wantBalance(t, n, "once", 10)
		h.wantBalance(t, n, "per run", 20)
	})
}

func TestVersionIsAFencingToken(t *testing.T) {
	runDurable(t, func(t *testing.T, h *harness) {
		var versions []uint64
		h.actions["version"] = func(ctx *entity.Context, _ *node.Node, _ *Account) (string, error) {
			v, err := ctx.Version()
			versions = append(versions, v)
			return "", err
		}
		n := h.start("a")
		slowStore(h)
		for range 2 {
			h.act(t, n, "x", "version")
			for range 2 {
				if err := h.add.Notify(t.Context(), n, "x", new(1)); err != nil {
					t.Fatal(err)
				}
				h.act(t, n, "x", "version") // runs on uncommitted state
			}
			if err := h.kind.Delete(t.Context(), n, "x"); err != nil {
				t.Fatal(err)
			}
		}
		if v := versions; v[0] != 0 || v[3] != 0 || v[1] == 0 || v[2] <= v[1] || v[4] <= v[2] || v[5] <= v[4] {
			t.Errorf("versions %v", v)
		}
	})
}
