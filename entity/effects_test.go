package entity_test

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/internal/checks/faultstore"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// define registers an action that needs only the context.
func (h *harness) define(name string, action func(ctx *entity.Context) error) {
	h.actions[name] = func(ctx *entity.Context, _ *node.Node, _ *Account) (string, error) { return "", action(ctx) }
}

func TestNamedTimers(t *testing.T) {
	t.Parallel()
	forBothKinds(t, func(t *testing.T, h *harness) {
		h.actions["read"] = func(_ *entity.Context, _ *node.Node, a *Account) (string, error) { return fmt.Sprint(a.Balance), nil }
		h.define("set", func(ctx *entity.Context) error {
			return errors.Join(
				h.add.SetTimer(ctx, "once", entity.After(time.Second), new(1)),
				h.add.SetTimer(ctx, "past", entity.At(time.Time{}), new(2)),
				h.add.SetTimer(ctx, "at", entity.At(time.Now().Add(2*time.Second)), new(4)),
				h.add.SetTimer(ctx, "replaced", entity.After(time.Second), new(-1000)),
				h.add.SetTimer(ctx, "canceled", entity.After(time.Second), new(-1000)),
				h.add.SetTimer(ctx, "every", entity.Every(3*time.Second), new(100)),
			)
		})
		h.define("change", func(ctx *entity.Context) error {
			ctx.CancelTimer("canceled")
			ctx.CancelTimer("unknown")
			return h.add.SetTimer(ctx, "replaced", entity.After(2*time.Second), new(10))
		})
		h.define("stop", func(ctx *entity.Context) error { ctx.CancelTimer("every"); return nil })
		n := h.start("a")
		h.act(t, n, "x", "set")
		h.act(t, n, "x", "change")
		time.Sleep(100 * time.Millisecond)
		for _, want := range []int{2, 3, 17, 117, 117, 117, 217} {
			h.wantBalance(t, n, "x", want)
			time.Sleep(time.Second)
		}
		h.act(t, n, "x", "stop")
		time.Sleep(10 * time.Second)
		h.wantBalance(t, n, "x", 217)
	})
}

func TestInvalidTimers(t *testing.T) {
	t.Parallel()
	forBothKinds(t, func(t *testing.T, h *harness) {
		h.define("set", func(ctx *entity.Context) error {
			for text, when := range map[string]entity.Schedule{
				"at least 1ms": entity.Every(0), "cron expression": entity.Cron("61 * * * *", ""), "never matches": entity.Cron("0 0 30 2 *", ""),
				"unknown time zone": entity.Cron("* * * * *", "Mars/Olympus"),
			} {
				wantError(t, h.add.SetTimer(ctx, "t", when, nil), rpc.InvalidArgument, text)
			}
			for _, name := range []string{"", "mesh-expiry", strings.Repeat("n", 257)} {
				wantError(t, h.add.SetTimer(ctx, name, entity.After(0), nil), rpc.InvalidArgument, "timer name")
			}
			return nil
		})
		h.act(t, h.start("a"), "x", "set")
	})
}

// A periodic timer fires once for all the ticks that it has missed.
func TestCronSkipsMissedTicks(t *testing.T) {
	runDurable(t, func(t *testing.T, h *harness) {
		h.define("set", func(ctx *entity.Context) error {
			return h.add.SetTimer(ctx, "report", entity.Cron("*/10 * * * *", "Asia/Kathmandu"), new(1))
		})
		h.act(t, h.start("a"), "x", "set")
		h.Crash("a")
		tick := time.Now().Truncate(time.Hour).Add(35 * time.Minute) // Kathmandu is at UTC+5:45
		time.Sleep(time.Until(tick) - 10*time.Second)
		n := h.start("b")
		time.Sleep(time.Until(tick) - time.Millisecond)
		h.wantBalance(t, n, "x", 1)
		time.Sleep(100 * time.Millisecond)
		h.wantBalance(t, n, "x", 2)
	})
}

func TestTimerContinuesAfterHandlerError(t *testing.T) {
	runDurable(t, func(t *testing.T, h *harness) {
		failures := map[string]int{}
		var mu sync.Mutex
		h.actions["tick"] = func(ctx *entity.Context, _ *node.Node, a *Account) (string, error) {
			mu.Lock()
			defer mu.Unlock()
			if a.Balance++; a.Balance == 2 && failures[ctx.Key()] < 2 {
				failures[ctx.Key()]++
				return "", rpc.Errorf(rpc.Internal, "not now")
			}
			switch {
			case a.Balance == 5:
				ctx.CancelTimer("tick")
			case ctx.Key() == "rearms itself":
				return "", h.do.SetTimer(ctx, "tick", entity.After(time.Second), new("tick"))
			case a.Balance == 1:
				return "", h.do.SetTimer(ctx, "tick", entity.Every(time.Second), new("tick"))
			}
			return "", nil
		}
		n := h.start("a")
		for _, key := range []string{"rearms itself", "periodic"} {
			h.act(t, n, key, "tick")
			time.Sleep(20 * time.Second)
			h.wantBalance(t, n, key, 5)
		}
	})
}

// Timers that fallback owners set or cancel while the owner is stalled keep their effect.
func TestTimersChangedDuringStall(t *testing.T) {
	runDurable(t, func(t *testing.T, h *harness) {
		var takeovers sync.Map
		h.define("set", func(ctx *entity.Context) error {
			return h.add.SetTimer(ctx, "old", entity.After(10*time.Second), new(100))
		})
		h.define("swap", func(ctx *entity.Context) error {
			takeovers.Store(isFailover(ctx), true)
			ctx.CancelTimer("old")
			return h.add.SetTimer(ctx, "new", entity.After(10*time.Second), new(1))
		})
		quickProbes := func(cfg *node.Config) { cfg.Limits.ProbeTimeout = 50 * time.Millisecond }
		a, _, owner := h.Start("a", quickProbes), h.Start("b", quickProbes), h.Start("c", quickProbes)
		h.Agree()
		keys := h.fundedKeys(t, owner, 20)
		for _, key := range keys {
			h.act(t, a, key, "set")
		}
		h.Freeze("c")
		time.AfterFunc(300*time.Millisecond, func() { h.Resume("c") })
		var calls sync.WaitGroup
		for _, key := range keys {
			calls.Go(func() { h.act(t, a, key, "swap") })
		}
		calls.Wait()
		if _, ok := takeovers.Load(true); !ok {
			t.Fatal("no takeover")
		}
		time.Sleep(15 * time.Second)
		for _, key := range keys {
			h.wantBalance(t, owner, key, 6)
		}
	})
}

// A cancel wins against a tick that is already in the mailbox, even if both share a commit.
func TestCancelOfDueTimer(t *testing.T) {
	runDurable(t, func(t *testing.T, h *harness) {
		h.define("set", func(ctx *entity.Context) error {
			return h.add.SetTimer(ctx, h.add.Name(), entity.After(time.Second), new(1))
		})
		h.define("slow", func(ctx *entity.Context) error { time.Sleep(2 * time.Second); return nil })
		h.define("cancel", func(ctx *entity.Context) error { ctx.CancelTimer(h.add.Name()); return nil })
		n := h.start("a")
		h.act(t, n, "x", "set")
		slowStore(h)
		if err := h.do.Notify(t.Context(), n, "x", new("slow")); err != nil {
			t.Fatal(err)
		}
		h.act(t, n, "x", "cancel")
		time.Sleep(10 * time.Second)
		h.wantBalance(t, n, "x", 0)
	})
}

func TestTimerWaitsForTheStore(t *testing.T) {
	runDurable(t, func(t *testing.T, h *harness) {
		h.define("set", func(ctx *entity.Context) error {
			return h.add.SetTimer(ctx, h.add.Name(), entity.After(time.Second), new(1))
		})
		n := h.start("a")
		h.act(t, n, "x", "set")
		h.faults.Set(faultstore.Faults{Down: true})
		time.Sleep(time.Minute)
		h.faults.Set(faultstore.Faults{})
		time.Sleep(5 * time.Second)
		h.wantBalance(t, n, "x", 1)
	})
}

func TestMessagesKeepTheirOrder(t *testing.T) {
	t.Parallel()
	forBothKinds(t, func(t *testing.T, h *harness) {
		var mu sync.Mutex
		var got []int
		note := entity.NewMethod[int, struct{}](h.kind, "Note")
		h.extra = func(*node.Node) {
			note.Handle(h.host, func(_ *entity.Context, _ *Account, i *int) (*struct{}, error) {
				mu.Lock()
				defer mu.Unlock()
				got = append(got, *i)
				return nil, nil
			})
		}
		h.actions["send"] = func(ctx *entity.Context, _ *node.Node, a *Account) (string, error) {
			for range 3 {
				a.Balance++
				id, err := note.Send(ctx, nil, "y", &a.Balance)
				if err != nil {
					return "", err
				}
				_, err = note.Await(ctx, nil, id)
				wantError(t, err, rpc.FailedPrecondition, "cannot await")
			}
			_, err := note.Send(ctx, nil, "y", nil, rpc.WithMetadata("mesh-message", "forged"))
			wantError(t, err, rpc.InvalidArgument, "reserved")
			_, err = note.Send(ctx, nil, "y", nil, rpc.IdempotencyKey("order"))
			wantError(t, err, rpc.InvalidArgument, "rpc.IdempotencyKey")
			return "", nil
		}
		n, _ := h.start("a"), h.start("b")
		h.Agree()
		for range 3 {
			h.act(t, n, "x", "send")
		}
		time.Sleep(time.Second)
		mu.Lock()
		defer mu.Unlock()
		if !slices.Equal(got, []int{1, 2, 3, 4, 5, 6, 7, 8, 9}) {
			t.Errorf("got %v", got)
		}
	})
}

// The reply of a local or remote entity says that it has consumed the message. Without that, the
// dispatcher would commit a second, conflicting completion, and not count the delivery.
func TestEntityReportsConsumedMessages(t *testing.T) {
	runDurable(t, func(t *testing.T, h *harness) {
		nodes := []*node.Node{h.start("a"), h.start("b")}
		h.Agree()
		const messages = 40
		for i := range messages {
			if _, err := rpc.NewMethod[int, Account](h.add.Name()).Send(t.Context(), nodes[0], new(1), rpc.Key(strconv.Itoa(i))); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(5 * time.Second)
		delivered := 0
		for _, n := range nodes {
			var text strings.Builder
			if err := n.WriteMetrics(&text); err != nil {
				t.Fatal(err)
			}
			_, rest, _ := strings.Cut(text.String(), `meshnode_queue_deliveries_total{outcome="delivered"} `)
			line, _, _ := strings.Cut(rest, "\n")
			count, _ := strconv.Atoi(line) // 0 if the node has delivered nothing
			delivered += count
		}
		if delivered != messages {
			t.Errorf("%d of %d deliveries are counted", delivered, messages)
		}
	})
}
