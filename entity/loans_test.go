package entity_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// repeatFor calls f in a loop for d, and fails the test if one call takes longer than limit.
func repeatFor(t *testing.T, d, limit time.Duration, f func()) {
	t.Helper()
	for end := time.Now().Add(d); time.Now().Before(end) && !t.Failed(); time.Sleep(10 * time.Millisecond) {
		began := time.Now()
		if f(); time.Since(began) > limit {
			t.Errorf("a call took %v; want at most %v", time.Since(began), limit)
		}
	}
}

func (h *teller) defineSleep(name string, d time.Duration) {
	h.define(name, func(ctx *entity.Context) error { pause.Sleep(ctx, d); return nil })
}

// keepBusy writes to a key for d, with a commit always in flight, and without changing its balance.
func (h *teller) keepBusy(t *testing.T, key string, d time.Duration) (wait func()) {
	slowStore(h.harness)
	var writers sync.WaitGroup
	for range 3 {
		writers.Go(func() { repeatFor(t, d, 3*time.Second, func() { h.deposit(h.c, key, 0) }) })
		time.Sleep(roundTrip / 3)
	}
	return writers.Wait
}

// Neither transactions, ordinary calls nor snapshots starve, and nothing conflicts.
func TestOppositeTransfers(t *testing.T) {
	runTeller(t, func(t *testing.T, h *teller) {
		keys := []string{ownedKey(h.a, "x"), ownedKey(h.b, "y"), ownedKey(h.c, "z")}
		slowStore(h.harness)
		var callers sync.WaitGroup
		for i := range 256 {
			callers.Go(func() {
				repeatFor(t, time.Second, 20*roundTrip, func() { h.mustPay(keys[i%3], i+1, "", keys[(i+1+i/3%2)%3]) })
			})
		}
		callers.Go(func() { repeatFor(t, time.Second, 10*roundTrip, func() { h.deposit(h.a, keys[1], 0) }) })
		repeatFor(t, 2*time.Second, 30*roundTrip, func() {
			if sum, err := h.total.Call(t.Context(), h.a, keys[0], &payment{To: keys}); err != nil || *sum != 0 {
				t.Errorf("the total is not 0: %v", err)
			}
		})
		callers.Wait()
		runs, commits, conflicts := h.count("transaction_runs"), h.count("transaction_commits"), h.count("transaction_conflicts")
		if runs < 20*commits || conflicts+h.count("loans_busy") > 0 {
			t.Errorf("%d runs, %d commits, %d conflicts, %d busy", runs, commits, conflicts, h.count("loans_busy"))
		}
	})
}

func TestSnapshotBorrowsNothing(t *testing.T) {
	runTeller(t, func(t *testing.T, h *teller) {
		h.deposit(h.a, "x", 1)
		h.deposit(h.a, "y", 2)
		defer h.keepBusy(t, "y", time.Second)()
		if sum, err := h.total.Call(t.Context(), h.a, "x", &payment{To: []string{"x", "y", "none"}}); err != nil || *sum != 3 || h.count("loans") > 0 {
			t.Errorf("%v, %d loans", err, h.count("loans"))
		}
	})
}

// The lender's cache is stale, so only the version check can tell. That also holds for an error.
func TestParticipantThatIsOnlyReadIsChecked(t *testing.T) {
	runTeller(t, func(t *testing.T, h *teller) {
		h.actions["copy"] = func(ctx *entity.Context, _ *node.Node, a *Account) (string, error) {
			balance, err := h.balance.Call(ctx, nil, "y", nil)
			if err != nil || *balance == 2 {
				return "", rpc.Errorf(rpc.NotFound, "two")
			}
			a.Balance = *balance
			return "", nil
		}
		h.deposit(h.a, "y", 1)
		h.put(t, "y", 1, &Account{Balance: 2})
		wantError(t, h.tryPay("x", 0, "copy", "y"), rpc.NotFound, "two")
		h.put(t, "y", 1, &Account{Balance: 3})
		h.mustPay("x", 0, "copy", "y")
		h.wantBalance(t, h.a, "x", 3)
	})
}

func TestLostBorrowerDelaysParticipantsBriefly(t *testing.T) {
	for name, fault := range map[string]func(*teller, string){"crash": (*teller).Crash, "freeze": (*teller).Freeze} {
		t.Run(name, func(t *testing.T) {
			runTeller(t, func(t *testing.T, h *teller) {
				x, y := ownedKey(h.a, "x"), ownedKey(h.b, "y")
				h.defineSleep("sleep", 8*time.Second)
				var payer sync.WaitGroup
				payer.Go(func() { h.mustPay(x, 5, "sleep", y) })
				if time.Sleep(4 * time.Second); h.count("loans_expired") > 0 {
					t.Error("the loan was not renewed")
				}
				time.AfterFunc(roundTrip, func() { fault(h, "a") })
				repeatFor(t, time.Nanosecond, 2*time.Second+2*roundTrip, func() { h.deposit(h.c, y, 1) })
				payer.Wait()
				h.wantBalance(t, h.c, x, -5)
				h.wantBalance(t, h.c, y, 6)
			})
		})
	}
}

func TestSilentLenderIsReplaced(t *testing.T) {
	runTeller(t, func(t *testing.T, h *teller) {
		x, y := ownedKey(h.a, "x"), ownedKey(h.b, "y")
		h.deposit(h.c, y, 1)
		h.Freeze("b")
		repeatFor(t, time.Nanosecond, 2*time.Second, func() { h.mustPay(x, 1, "", y) })
		repeatFor(t, time.Nanosecond, roundTrip, func() { h.mustPay(x, 1, "", y) })
		h.Resume("b")
		time.Sleep(30 * time.Second)
		h.mustPay(x, 1, "", y)
		rollbacks := metric(h.b, "_rollbacks_total")
		if h.wantBalance(t, h.c, y, 4); metric(h.b, "_rollbacks_total") > rollbacks {
			t.Error("the owner is still avoided")
		}
	})
}

// The slow entity is never idle. The transaction gets it all the same, without holding its other entity meanwhile.
func TestSlowParticipantDelaysOtherKeysBriefly(t *testing.T) {
	runTeller(t, func(t *testing.T, h *teller) {
		x, slow := ownedKey(h.a, "x"), ownedKey(h.b, "y")
		h.defineSleep("sleep", 3*time.Second)
		var callers sync.WaitGroup
		for range 2 {
			callers.Go(func() {
				repeatFor(t, 15*time.Second, time.Minute, func() { _, _ = h.do.Call(t.Context(), h.c, slow, new("sleep"), rpc.Timeout(time.Minute)) })
			})
		}
		callers.Go(func() { repeatFor(t, 8*time.Second, 1200*time.Millisecond, func() { h.deposit(h.c, x, 1) }) })
		callers.Go(func() { repeatFor(t, 8*time.Second, 1200*time.Millisecond, func() { h.mustPay(x, 1, "", "other") }) })
		time.Sleep(time.Second)
		repeatFor(t, time.Nanosecond, 7*time.Second, func() { h.mustPay(x, 1, "", slow) })
		callers.Wait()
	})
}

func TestSlowHandlerDoesNotHoldItsBatch(t *testing.T) {
	runTeller(t, func(t *testing.T, h *teller) {
		h.defineSleep("brief", 50*time.Millisecond)
		h.defineSleep("long", 10*time.Second)
		var callers sync.WaitGroup
		callers.Go(func() { h.mustPay(ownedKey(h.a, "first"), 1, "brief", "p0", "p1", "p2") })
		for i, then := range []string{"", "long", ""} { // they all wait for the first, and then form one batch
			time.Sleep(10 * time.Millisecond)
			callers.Go(func() {
				began, to := time.Now(), fmt.Sprint("p", i)
				h.mustPay(ownedKey(h.a, "for "+to), 1, then, to)
				if h.wantBalance(t, h.c, to, 2); then == "" && time.Since(began) > 300*time.Millisecond {
					t.Errorf("transaction %d took %v", i, time.Since(began))
				}
			})
		}
		callers.Wait()
		if runs := h.count("transaction_runs"); runs != 4 {
			t.Errorf("%d runs; want 4", runs)
		}
	})
}

// A query waits for the earlier transactions of the batch, and rows are read across that commit.
func TestBatchRevealsOnlyCommittedState(t *testing.T) {
	runTeller(t, func(t *testing.T, h *teller) {
		slowStore(h.harness)
		counts, runs := entity.NewMap[int](h.kind, "counts"), new(atomic.Int32)
		h.actions["check"] = func(ctx *entity.Context, n *node.Node, a *Account) (string, error) {
			if runs.Add(1)%3 == 0 {
				if committed, err := h.balance.Call(ctx, n, "x", nil, rpc.Independent()); err != nil || *committed != a.Balance+1 {
					t.Errorf("a query has left before the state was committed: %v", err)
				}
			}
			count, _, err := counts.Get(ctx, "n")
			if err != nil || count+1 != -a.Balance {
				t.Errorf("the row is %d at a balance of %d: %v", count, a.Balance, err)
			}
			return "", counts.Set(ctx, "n", count+1)
		}
		var callers sync.WaitGroup
		for range 20 {
			callers.Go(func() { h.mustPay("x", 1, "check", "y") })
		}
		callers.Wait()
		h.wantBalance(t, h.c, "y", 20)
	})
}

func TestQueryOfRowsHoldsBackLoans(t *testing.T) {
	runTeller(t, func(t *testing.T, h *teller) {
		counts, peek := entity.NewMap[int](h.kind, "counts"), entity.NewQuery[struct{}, int](h.kind, "Peek")
		x, y := ownedKey(h.a, "x"), ownedKey(h.c, "y")
		peek.Handle(h.host, func(ctx *entity.Context, a *Account, _ *struct{}) (*int, error) {
			time.Sleep(3 * roundTrip)
			count, _, err := counts.Get(ctx, "n")
			return new(count - a.Balance), err
		})
		h.actions["note"] = func(ctx *entity.Context, _ *node.Node, a *Account) (string, error) {
			return "", counts.Set(ctx, "n", a.Balance)
		}
		h.relay("relay", y, "note")
		slowStore(h.harness)
		var payer sync.WaitGroup
		payer.Go(func() { repeatFor(t, 2*time.Second, time.Second, func() { h.mustPay(x, 1, "relay", y) }) })
		repeatFor(t, 2*time.Second, time.Second, func() {
			if off, err := peek.Call(t.Context(), h.c, y, nil); err != nil || *off != 0 {
				t.Errorf("the query has failed, or has seen two versions: %v", err)
			}
		})
		payer.Wait()
	})
}

func TestLoansAreRelayedPastACutLink(t *testing.T) {
	runTeller(t, func(t *testing.T, h *teller) {
		x, y := ownedKey(h.a, "x"), ownedKey(h.b, "y")
		defer h.keepBusy(t, y, 5*time.Second)()
		h.Cut("a", "b")
		repeatFor(t, time.Nanosecond, 2*time.Second, func() { h.mustPay(x, 1, "", y) })
		conflicts := h.count("transaction_conflicts")
		repeatFor(t, 2*time.Second, 5*roundTrip, func() { h.mustPay(x, 1, "", y) })
		if more := h.count("transaction_conflicts") - conflicts; more > 0 {
			t.Errorf("%d conflicts with the owner", more)
		}
	})
}

// A query from a handler fails instead, because its loans could wait for that handler's entity.
func TestOvertakenSnapshotBorrows(t *testing.T) {
	runTeller(t, func(t *testing.T, h *teller) {
		counts, p := entity.NewMap[int](h.kind, "counts"), &payment{To: []string{"y"}, Then: "get"}
		var reads atomic.Int32
		h.define("set", func(ctx *entity.Context) error { return counts.Set(ctx, "n", 1) })
		h.define("get", func(ctx *entity.Context) error {
			time.Sleep(3 * roundTrip)
			_, _, err := counts.Get(ctx, fmt.Sprint(reads.Add(1)))
			return err
		})
		h.define("ask", func(ctx *entity.Context) error { _, err := h.total.Call(ctx, h.a, "x", p); return err })
		h.mustDo(h.a, "x", "set")
		defer h.keepBusy(t, "x", 3*time.Second)()
		if _, err := h.total.Call(t.Context(), h.a, "x", p); err != nil || h.count("loans") != 2 {
			t.Errorf("%v, %d loans", err, h.count("loans"))
		}
		_, err := h.do.Call(t.Context(), h.a, "z", new("ask"))
		wantError(t, err, rpc.Aborted, "keep changing")
	})
}

func TestSeveralSlowParticipantsDoNotStarveATransaction(t *testing.T) {
	runTeller(t, func(t *testing.T, h *teller) {
		keys := []string{"p", "q", "r"}
		h.defineSleep("sleep", 1500*time.Millisecond)
		var callers sync.WaitGroup
		for i := range 6 {
			callers.Go(func() {
				repeatFor(t, 30*time.Second, time.Minute, func() { _, _ = h.do.Call(t.Context(), h.c, keys[i%3], new("sleep"), rpc.Timeout(time.Minute)) })
			})
		}
		time.Sleep(time.Second)
		repeatFor(t, time.Nanosecond, 22*time.Second, func() { h.mustPay("x", 1, "", keys...) })
		callers.Wait()
	})
}

// The key can serve about 17 of the 30 calls a second.
func TestOverloadedTransactionsAreShed(t *testing.T) {
	runTeller(t, func(t *testing.T, h *teller) {
		slowStore(h.harness)
		h.defineSleep("sleep", 50*time.Millisecond)
		var callers sync.WaitGroup
		for range 300 {
			time.Sleep(time.Second / 30)
			callers.Go(func() {
				_, _ = h.pay.Call(t.Context(), h.c, "x", &payment{[]string{"y"}, 1, "sleep"}, rpc.Timeout(time.Second))
			})
		}
		callers.Wait()
		if applied := h.deposit(h.c, "y", 0); applied < 150 {
			t.Errorf("%d transactions in 10 s", applied)
		}
	})
}

func TestStreamedTransactionDoesNotBeginOnAStaleState(t *testing.T) {
	runTeller(t, func(t *testing.T, h *teller) {
		tell := entity.NewStreamingMethod[payment, int, Account](h.kind, "Tell", entity.Participants(h.kind, "To"))
		tell.Handle(h.host, func(ctx *entity.Context, _ *Account, _ *payment, send func(*int) error) (*Account, error) {
			a, err := h.add.Call(ctx, nil, "y", new(1))
			return a, errors.Join(err, send(new(1)))
		})
		h.deposit(h.c, "y", 1)
		h.put(t, "y", 1, &Account{Balance: 5})
		if a, err := tell.Stream(t.Context(), h.c, ownedKey(h.c, "x"), &payment{To: []string{"y"}}, func(*int) error { return nil }); err != nil || a.Balance != 6 {
			t.Errorf("%v, %v", a, err)
		}
	})
}

// tornStore commits between any two reads of a Load, as a sharded store may.
type tornStore struct {
	store.Store
	between func()
}

func (s tornStore) Load(ctx context.Context, reads []store.Read) (values []store.Value, err error) {
	for i := 0; i < len(reads) && err == nil; i++ {
		if i > 0 && reads[i-1].Entity.Kind == "account" && reads[i].Entity.Kind == "account" {
			s.between()
		}
		var one []store.Value
		one, err = s.Store.Load(ctx, reads[i:i+1])
		values = append(values, one...)
	}
	return values, err
}

func TestTornSnapshotIsReadAgain(t *testing.T) {
	runDurable(t, func(t *testing.T, plain *harness) {
		h := newTeller(plain)
		h.store = tornStore{h.store, sync.OnceFunc(func() {
			h.put(t, "x", 1, &Account{Balance: -1})
			h.put(t, "y", 1, &Account{Balance: 1})
		})}
		sum, err := h.total.Call(t.Context(), h.start("a"), "x", &payment{To: []string{"x", "y"}})
		if err != nil {
			t.Fatal(err)
		} else if *sum != 0 {
			t.Errorf("the total is %d", *sum)
		}
	})
}
