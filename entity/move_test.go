package entity_test

import (
	"context"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// A timer calls its method once, also if its entity has moved.
func TestTimers(t *testing.T) {
	t.Parallel()
	testcluster.Run(t, testTimers)
}

func testTimers(t *testing.T) {
	h := newHarness(t)
	amount := 1
	h.actions["after"] = func(ctx *entity.Context, _ *node.Node, _ *Account) (string, error) {
		return "", h.add.SetTimer(ctx, h.add.Name(), entity.After(500*time.Millisecond), &amount)
	}
	h.actions["cancel"] = func(ctx *entity.Context, _ *node.Node, _ *Account) (string, error) {
		ctx.CancelTimer(h.add.Name())
		return "", nil
	}
	var timerCalls atomic.Int64
	h.client = func(ctx context.Context, call *rpc.Call, next rpc.Invoker) error {
		if call.Metadata["mesh-entity-timer"] != "" && timerCalls.Add(1)%4 == 1 {
			runtime.Goexit()
		}
		return next(ctx, call)
	}
	a := h.start("a")
	for i := range 100 {
		for _, what := range []string{"after", "cancel", "after", "after"}[:2+i%3] {
			if _, err := h.do.Call(t.Context(), a, fmt.Sprint(i), &what); err != nil {
				t.Fatal(err)
			}
		}
	}
	b := h.start("b")
	<-time.After(500 * time.Millisecond)
	testkit.Eventually(t, timeout, "the timers have fired", func() bool {
		time.Sleep(50 * time.Millisecond) // each round makes up to 100 calls
		for i := range 100 {
			if h.deposit(b, fmt.Sprint(i), 0) != min(i%3, 1) {
				return false
			}
		}
		return true
	})
	<-time.After(100 * time.Millisecond) // for a call too many
	for i := range 100 {
		if got := h.deposit(b, fmt.Sprint(i), 0); got != min(i%3, 1) {
			t.Errorf("%d: called %d times", i, got)
		}
	}
}

// Entities move with their keys while members join and leave, and no change is lost.
//
// Callers that never wait for the network can keep one processor from reading it for a second.
// With the profile Local, members would then count as crashed.
func TestEntitiesMove(t *testing.T) {
	h := newHarness(t)
	h.profile = membership.LAN
	first := h.Start("a", func(cfg *node.Config) { cfg.Join.Bootstrap = true })
	h.start("b")
	testkit.Eventually(t, timeout, "both serve", func() bool { return first.TableOf("account").Len() == 2 })
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(h.log.String())
		}
	})
	stop, calls, callers := make(chan struct{}), atomic.Int64{}, sync.WaitGroup{}
	for i := range 8 {
		callers.Go(func() {
			for at := 0; ; at++ {
				select {
				case <-stop:
					return
				default:
				}
				one := 1
				got, err := h.add.Call(context.Background(), first, fmt.Sprintf("%d/%d", i, at%200), &one, rpc.Timeout(testkit.Timeout))
				if err != nil || got.Balance != at/200+1 {
					t.Errorf("%v, %v; want %d", got, err, at/200+1)
					return
				}
				calls.Add(1)
			}
		})
	}
	for _, name := range []string{"c", "d", "e"} {
		n := h.start(name)
		before := calls.Load()
		testkit.Eventually(t, testkit.Timeout, "calls go on", func() bool { return calls.Load() > before+1000 || t.Failed() })
		if name != "d" {
			if err := n.Stop(t.Context()); err != nil {
				t.Error(err)
			}
		}
	}
	close(stop)
	callers.Wait()
	var count, sum int
	for e, err := range h.kind.List(t.Context(), first, "") {
		if err != nil {
			t.Fatal(err)
		}
		count, sum = count+1, sum+h.deposit(first, e.Key, 0)
	}
	if count != 1600 || int64(sum) != calls.Load() {
		t.Errorf("%d entities with %d of %d changes", count, sum, calls.Load())
	}
}

// New panics for state types that would lose data in a handoff.
func TestNewRejectsLossyStateTypes(t *testing.T) {
	t.Parallel()
	type inner struct{ Shown, hidden int }
	type lost struct {
		Shown  int
		hidden int
	}
	type open struct {
		sync.Mutex `msgpack:"-"`
		Shown      int
		At         time.Time
		cache      int `msgpack:"-"`
	}
	for want, f := range map[string]func(){
		"a.hidden is not exported":       func() { entity.New[lost]("a", entity.InMemory()) },
		"a.Shown.hidden is not exported": func() { entity.New[struct{ Shown []*lost }]("a", entity.InMemory()) },
		"b.hidden is not exported":       func() { entity.New[inner]("b", entity.InMemory()) },
		"func":                           func() { entity.New[struct{ F func() }]("a") },
		"bad kind":                       func() { entity.New[Account]("a b") },
		"cannot be inline":               func() { entity.NewMethod[int, int](entity.New[Account]("a", entity.InMemory()), "B", rpc.Inline()) },
		"":                               func() { entity.New[open]("a", entity.InMemory()) },
	} {
		func() {
			defer func() {
				if got := fmt.Sprint(recover()); !strings.Contains(got, want) || want == "" && got != "<nil>" {
					t.Errorf("%q; want %q", got, want)
				}
			}()
			f()
		}()
	}
	_, _, _ = inner{}.hidden, open{}.cache, lost{}.hidden
}

// An entity may call another one while both move, also one that shares its partition, and a call
// that takes long holds up no other entity.
func TestIndependentCallsWhileMoving(t *testing.T) {
	t.Parallel()
	testcluster.Run(t, testIndependentCallsWhileMoving)
}

func testIndependentCallsWhileMoving(t *testing.T) {
	h := newHarness(t)
	h.partitions = 16 // so that many share one
	began := make(chan struct{}, 100)
	h.actions["outer"] = func(ctx *entity.Context, n *node.Node, a *Account) (string, error) {
		began <- struct{}{}
		<-time.After(300 * time.Millisecond)
		a.Balance++
		what := "inner"
		_, err := h.do.Call(ctx, n, ctx.Key()+"'", &what, rpc.Independent())
		return "", err
	}
	h.actions["inner"] = func(_ *entity.Context, _ *node.Node, a *Account) (string, error) { a.Balance++; return "", nil }
	a, b := h.start("a"), h.start("b")
	testkit.Eventually(t, timeout, "both serve", func() bool { return a.TableOf("account").Len() == 2 && b.TableOf("account").Len() == 2 })
	for i := range 100 {
		h.deposit(a, fmt.Sprint(i), 5)
	}
	var calls sync.WaitGroup
	for i := range 100 {
		calls.Go(func() {
			what := "outer"
			if _, err := h.do.Call(context.Background(), a, fmt.Sprint(i), &what); err != nil {
				t.Error(err)
			}
		})
	}
	for range 100 {
		testkit.Await(t, timeout, "the calls", began)
	}
	start := time.Now()
	if err := b.Stop(t.Context()); err != nil {
		t.Error(err)
	}
	calls.Wait()
	for i := range 100 {
		if got, inner := h.deposit(a, fmt.Sprint(i), 0), h.deposit(a, fmt.Sprint(i, "'"), 0); got != 6 || inner != 0 && inner != 1 {
			t.Errorf("%d: %d and %d", i, got, inner)
		}
	}
	if took := time.Since(start); took > 5*time.Second {
		t.Errorf("it took %v", took)
	}
}

// Bytes that are part of the state reach the caller as they were at the end of the call.
func TestReplyAliasingStateIsStable(t *testing.T) {
	type blob struct{ Data []byte }
	h := newHarness(t)
	kind := entity.New[blob]("blob", entity.InMemory())
	flip := entity.NewMethod[[]byte, []byte](kind, "Flip")
	serve := func(n *node.Node) {
		flip.Handle(entity.NewHost(n), func(_ *entity.Context, b *blob, _ *[]byte) (*[]byte, error) {
			if b.Data == nil {
				b.Data = make([]byte, 100_000)
			}
			for i := range b.Data {
				b.Data[i]++
			}
			return &b.Data, nil
		})
	}
	h.extra = serve
	a, b := h.start("a"), h.start("b")
	testkit.Eventually(t, timeout, "both serve", func() bool { return a.TableOf("blob").Len() == 2 && b.TableOf("blob").Len() == 2 })
	var calls sync.WaitGroup
	for i := range 8 {
		calls.Go(func() {
			for range testkit.Size(5, 30) {
				got, err := flip.Call(context.Background(), []*node.Node{a, b}[i%2], "x", nil)
				if err != nil {
					t.Error(err)
					return
				}
				for _, one := range *got {
					if one != (*got)[0] {
						t.Error("a torn reply")
						return
					}
				}
			}
		})
	}
	calls.Wait()
}
