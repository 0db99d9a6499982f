package entity_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/internal/checks/faultstore"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// withEvents adds actions that publish the balance.
func (h *harness) withEvents() {
	h.actions["count"] = func(ctx *entity.Context, _ *node.Node, a *Account) (string, error) {
		a.Balance++
		return "", h.publish(ctx, a.Balance)
	}
	h.actions["announce"] = func(ctx *entity.Context, _ *node.Node, a *Account) (string, error) {
		return "", h.publish(ctx, a.Balance)
	}
	h.actions["delete"] = func(ctx *entity.Context, _ *node.Node, _ *Account) (string, error) {
		ctx.Delete()
		return "", h.publish(ctx, 0)
	}
}

func (h *harness) mustDo(n *node.Node, key, action string) {
	h.t.Helper()
	if _, err := h.do.Call(h.t.Context(), n, key, &action); err != nil {
		h.t.Fatalf("%s: %v", action, err)
	}
}

// keyAt returns a key that n owns.
func keyAt(n *node.Node) string {
	for i := 0; ; i++ {
		if key := fmt.Sprint(i); ownedBy(n, key) {
			return key
		}
	}
}

// subscription records the messages of a subscription, such as "open:0 1=5 gap(2):3".
type subscription struct {
	t    testing.TB
	mu   sync.Mutex
	seen []string
	last entity.Notice[any]
}

func (h *harness) subscribe(n rpc.Caller, key, after string) *subscription {
	s := &subscription{t: h.t}
	ctx, cancel := context.WithCancel(h.t.Context())
	var wg sync.WaitGroup
	h.t.Cleanup(func() { cancel(); wg.Wait() })
	wg.Go(func() {
		for e, err := range h.events.Subscribe(ctx, n, key, after) {
			text := fmt.Sprint("open:", e.Seq)
			if err != nil {
				text = err.Error()
			} else if e.Gap {
				text = fmt.Sprintf("gap(%d):%d", e.Missed, e.Seq)
			} else if e.Event != nil {
				text = fmt.Sprintf("%d=%v", e.Seq, *e.Event)
			}
			if e.Transient {
				text = "~" + text
			}
			s.mu.Lock()
			s.seen, s.last = append(s.seen, text), e
			s.mu.Unlock()
		}
	})
	testkit.Eventually(h.t, timeout, "the subscription opens", func() bool { return s.String() != "" })
	return s
}

func (s *subscription) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return strings.Join(s.seen, " ")
}

func (s *subscription) expect(want string) {
	s.t.Helper()
	for end := time.Now().Add(time.Minute); s.String() != want; time.Sleep(50 * time.Millisecond) {
		if time.Now().After(end) {
			s.t.Fatalf("the subscriber has %q; want %q", s, want)
		}
	}
}

func TestEventsFollowTheKey(t *testing.T) {
	forBothKinds(t, func(t *testing.T, h *harness) {
		h.withEvents()
		a, b := h.start("a"), h.start("b")
		h.Agree()
		key := keyAt(b)
		remote, local := h.subscribe(a, key, ""), h.subscribe(b, key, "")
		h.mustDo(a, key, "count")
		h.mustDo(b, key, "announce") // it changes nothing but the sequence number
		local.expect("open:0 1=1 2=1")
		resumeFrom := local.last.ID
		if err := h.Stop("b"); err != nil {
			t.Fatal(err)
		}
		h.mustDo(a, key, "count")
		h.start("b")
		h.Agree()
		time.Sleep(time.Second)
		h.mustDo(a, key, "count")
		remote.expect("open:0 1=1 2=1 3=2 4=3")
		h.subscribe(a, key, resumeFrom).expect("open:2 gap(1):3 4=3") // the new owner never had event 3
		h.mustDo(a, key, "delete")
		h.mustDo(a, key, "count")
		remote.expect("open:0 1=1 2=1 3=2 4=3 5=0 gap(0):0 1=1")
	})
}

func TestSubscriptionSurvivesOwnerFaults(t *testing.T) {
	for _, fault := range []string{"crash", "freeze"} {
		t.Run(fault, func(t *testing.T) {
			forBothKinds(t, func(t *testing.T, h *harness) {
				h.withEvents()
				a, b, _ := h.start("a"), h.start("b"), h.start("c")
				h.Agree()
				key := keyAt(b)
				s := h.subscribe(a, key, "")
				h.mustDo(a, key, "count")
				s.expect("open:0 1=1")
				if fault == "crash" {
					h.Crash("b")
				} else {
					h.Freeze("b")
				}
				testkit.Eventually(t, time.Minute, "b is declared dead", func() bool { return a.TableOf("account").Len() == 2 })
				time.Sleep(5 * time.Second)
				if err := h.Stop("c"); err != nil {
					t.Fatal(err)
				}
				time.Sleep(2 * time.Second)
				if h.mustDo(a, key, "count"); h.store != nil {
					s.expect("open:0 1=1 2=2")
				} else {
					s.expect("open:0 1=1 gap(0):0 1=1")
				}
			})
		})
	}
}

// The subscriber on a has seen no event before the merge, and the one on b has seen all of them.
func TestMergeConflictIsAGapForEverySubscriber(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		h := newHarness(t)
		h.withEvents()
		a, b := h.start("a"), h.start("b")
		h.Agree()
		key := keyAt(a)
		h.Cut("a", "b")
		h.Agree(a)
		h.Agree(b)
		onA, onB := h.subscribe(a, key, ""), h.subscribe(b, key, "")
		h.deposit(a, key, 10)
		time.Sleep(3 * time.Second)
		h.mustDo(b, key, "count")
		onB.expect("open:0 1=1")
		h.Heal()
		h.Agree()
		awaitMerged(t, a, b)
		onA.expect("open:0 gap(1):1")
		testkit.Eventually(t, timeout, "a gap on b", func() bool { return strings.HasSuffix(onB.String(), "):1") })
		h.mustDo(a, key, "count")
		onA.expect("open:0 gap(1):1 2=2")
	})
}

func TestEventsArePublishedOnlyAfterCommit(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		h := newDurableHarness(t)
		h.withEvents()
		h.actions["fail"] = func(ctx *entity.Context, _ *node.Node, _ *Account) (string, error) {
			return "", errors.Join(h.publish(ctx, 7), rpc.Errorf(rpc.NotFound, "no"))
		}
		a := h.start("a")
		s := h.subscribe(a, "k", "")
		h.mustDo(a, "k", "count")
		if _, err := h.do.Call(t.Context(), a, "k", new("fail"), rpc.IdempotencyKey("recorded")); !errors.Is(err, rpc.NotFound) {
			t.Fatal(err)
		}
		h.faults.Set(faultstore.Faults{Down: true})
		var wg sync.WaitGroup
		wg.Go(func() { h.mustDo(a, "k", "count") })
		time.Sleep(time.Second)
		s.expect("open:0 1=1")
		h.faults.Set(faultstore.Faults{})
		wg.Wait()
		s.expect("open:0 1=1 2=2")

		// The node does not learn that this commit has succeeded, so it cannot publish the event.
		h.faults.Set(faultstore.Faults{LostReply: 1})
		wg.Go(func() { h.mustDo(a, "k", "count") })
		time.Sleep(time.Second)
		h.faults.Set(faultstore.Faults{})
		wg.Wait()
		s.expect("open:0 1=1 2=2 gap(1):3")
	})
}

// a's feed is stale when the key returns to it, and the store cannot tell it so at first.
func TestSubscriptionDoesNotRewindOnAStaleFeed(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		h := newDurableHarness(t)
		h.withEvents()
		a, b := h.start("a"), h.start("b")
		h.Agree()
		key := keyAt(a)
		s := h.subscribe(b, key, "")
		h.mustDo(a, key, "count")
		h.setServing(a, false)
		h.mustDo(a, key, "count")
		s.expect("open:0 1=1 2=2")
		h.faults.Set(faultstore.Faults{Down: true})
		h.setServing(a, true)
		h.faults.Set(faultstore.Faults{})
		h.mustDo(a, key, "count")
		s.expect("open:0 1=1 2=2 3=3")
	})
}

// setServing moves keys from or to n, and lets the subscriptions follow.
func (h *harness) setServing(n *node.Node, can bool) {
	if err := n.SetNodeServing(can); err != nil {
		h.t.Fatal(err)
	}
	time.Sleep(5 * time.Second)
}

func TestSlowSubscriberDoesNotDelayEntity(t *testing.T) {
	forBothKinds(t, func(t *testing.T, h *harness) {
		h.actions["big"] = func(ctx *entity.Context, _ *node.Node, _ *Account) (string, error) {
			return "", h.publish(ctx, make([]byte, 200<<10))
		}
		a := h.start("a")
		const count = 100
		received, missed := uint64(0), uint64(0)
		for e, err := range h.events.Subscribe(t.Context(), a, "k", "") {
			if err != nil {
				t.Fatal(err)
			}
			if e.Seq == 0 { // it reads nothing during these calls
				began := time.Now()
				for range count {
					h.mustDo(a, "k", "big")
				}
				if synctest.Wait(); time.Since(began) > time.Second {
					t.Errorf("the calls took %v", time.Since(began))
				}
			}
			if missed += e.Missed; e.Event != nil {
				received++
			}
			if e.Seq == count {
				break
			}
		}
		if missed == 0 || received+missed != count {
			t.Errorf("received %d and missed %d of %d", received, missed, count)
		}
	})
}

func TestPublishAndSubscribeErrors(t *testing.T) {
	forBothKinds(t, func(t *testing.T, h *harness) {
		h.actions["limits"] = func(ctx *entity.Context, _ *node.Node, _ *Account) (string, error) {
			large, unencodable, accepted := h.publish(ctx, make([]byte, 256<<10)), h.publish(ctx, func() {}), 0
			for ; h.publish(ctx, 1) == nil; accepted++ {
			}
			return fmt.Sprint(rpc.CodeOf(large), " ", rpc.CodeOf(unencodable), " ", accepted), nil
		}
		a := h.start("a")
		if got, err := h.do.Call(t.Context(), a, "k", new("limits")); err != nil || *got != "ResourceExhausted InvalidArgument 1000" {
			t.Errorf("%v, %v", got, err)
		}
		if got := h.subscribe(a, "k", "?").String(); !strings.HasPrefix(got, "InvalidArgument") {
			t.Errorf("a bad id: %s", got)
		}
		for _, err := range entity.NewEvents[int](entity.New[int]("unknown")).Subscribe(t.Context(), a, "k", "") {
			if !errors.Is(err, rpc.Unimplemented) {
				t.Errorf("an unknown kind: %v", err)
			}
		}
	})
}

func TestListAndInspectBothKinds(t *testing.T) {
	forBothKinds(t, func(t *testing.T, h *harness) {
		h.actions["timer"] = func(ctx *entity.Context, _ *node.Node, _ *Account) (string, error) {
			return "", errors.Join(h.add.SetTimer(ctx, "interest", entity.Every(time.Hour), new(1)), h.publish(ctx, 1))
		}
		a, _ := h.start("a"), h.start("b")
		h.Agree()
		const count = 1010
		for i := range count {
			h.deposit(a, fmt.Sprintf("p%04d", i), 5)
		}
		h.deposit(a, "q", 1)
		listed := 0
		for e, err := range h.kind.List(t.Context(), a, "p") {
			if err != nil || e.Key != fmt.Sprintf("p%04d", listed) {
				t.Fatalf("entity %d: %v, %v", listed, e, err)
			}
			listed++
		}
		h.mustDo(a, "p0001", "timer")
		var state Account
		d, err := h.kind.Inspect(t.Context(), a, "p0001")
		if listed != count || err != nil || rpc.Decode(d.State, &state) != nil || state.Balance != 5 || len(d.Timers) != 1 || d.Timers[0].Name != "interest" {
			t.Errorf("listed %d; inspected %+v, %v", listed, d, err)
		}
		if _, err := h.kind.Inspect(t.Context(), a, "absent"); !errors.Is(err, rpc.NotFound) {
			t.Errorf("a missing entity: %v", err)
		}
	})
}
