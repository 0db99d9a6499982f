package simtest

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/sim"
)

// callLog records the runs of handlers, as an outside system would.
type callLog struct {
	mu  sync.Mutex
	ids map[string][]string // by key
}

func (l *callLog) record(ctx *entity.Context) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.ids[ctx.Key()] = append(l.ids[ctx.Key()], ctx.CallID())
}

// wantRuns checks that the handler of one call has run that often.
func (l *callLog) wantRuns(t *testing.T, key string, want int) {
	t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	if ids := l.ids[key]; len(ids) != want || ids[0] == "" || ids[0] != ids[want-1] {
		t.Errorf("%s has run with the call ids %q, want the same one %d times", key, ids, want)
	}
}

type cardPayment struct{ To string }

// cards is a durable kind on one node. Its state counts the committed calls.
type cards struct {
	callLog
	node *node.Node
	// runs is how often a handler should run for one call.
	runs int

	events entity.Events[int]
	charge entity.Method[int, struct{}, [2]int] // replies with the state and the number of rows
	pay    entity.Method[int, cardPayment, struct{}]
	cached entity.Method[int, struct{}, int]
	stream entity.StreamingMethod[int, struct{}, int, struct{}]
}

func (c *cards) register(host *entity.Host) {
	kind := entity.New[int]("card")
	rows := entity.NewList[int](kind, "rows")
	c.events = entity.NewEvents[int](kind)
	c.charge = entity.NewMethod[struct{}, [2]int](kind, "Charge")
	c.pay = entity.NewMethod[cardPayment, struct{}](kind, "Pay", entity.Participants(kind, "To"))
	c.cached = entity.NewMethod[struct{}, int](kind, "Cached")
	c.stream = entity.NewStreamingMethod[struct{}, int, struct{}](kind, "Stream")

	c.charge.Handle(host, func(ctx *entity.Context, count *int, _ *struct{}) (*[2]int, error) {
		c.record(ctx)
		*count++
		index, err := rows.Push(ctx, *count)
		return &[2]int{*count, int(index) + 1}, errors.Join(err, c.events.Publish(ctx, count))
	})
	c.pay.Handle(host, func(ctx *entity.Context, _ *int, p *cardPayment) (*struct{}, error) {
		c.record(ctx)
		_, callErr := c.charge.Call(ctx, nil, p.To, &struct{}{})
		_, sendErr := c.charge.Send(ctx, nil, "recipient", &struct{}{})
		p.To = "changed" // the second run must not see this
		return nil, errors.Join(callErr, sendErr)
	})
	c.cached.Handle(host, func(ctx *entity.Context, count *int, _ *struct{}) (*int, error) {
		*count++
		return entity.Cache(ctx, func() (*int, error) { return new(*count), nil })
	})
	c.stream.Handle(host, func(ctx *entity.Context, count *int, _ *struct{}, send func(*int) error) (*struct{}, error) {
		c.record(ctx)
		return nil, send(count)
	})
}

// wantCharge charges a key, and checks its state and rows afterwards.
func (c *cards) wantCharge(t *testing.T, key string, want int) {
	t.Helper()
	if got, err := c.charge.Call(t.Context(), c.node, key, &struct{}{}); err != nil || *got != [2]int{want, want} {
		t.Fatalf("%s has the state and rows %v (%v), want %d", key, got, err, want)
	}
}

// withAndWithoutFaults runs test without faults, and with each way to turn them on.
func withAndWithoutFaults(t *testing.T, test func(*testing.T, *cards)) {
	for mode, runs := range map[string]int{"off": 1, "simulation": 2, "host": 2} {
		t.Run(mode, func(t *testing.T) {
			c := &cards{callLog: callLog{ids: map[string][]string{}}, runs: runs}
			setup := func(_ int, n *node.Node) {
				options := []entity.HostOption{entity.WithStore(store.NewMemory())}
				if mode == "host" {
					options = append(options, entity.Faults())
				}
				c.register(entity.NewHost(n, options...))
			}
			cfg := sim.Config{Nodes: 1, Faults: mode == "simulation", Setup: setup}
			testsim.Test(t, cfg, func(t *testing.T, cluster *sim.Cluster) {
				c.node = cluster.Node(0)
				defer func() { c.node = nil }() // or the simulator reports a leak
				test(t, c)
			})
		})
	}
}

func TestFaultsRunAHandlerTwiceAndCommitOnce(t *testing.T) {
	withAndWithoutFaults(t, func(t *testing.T, c *cards) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		var events []int
		var subscriber sync.WaitGroup
		subscriber.Go(func() {
			for notice, err := range c.events.Subscribe(ctx, c.node, "k", "") {
				if err == nil && notice.Event != nil {
					events = append(events, *notice.Event)
				}
			}
		})
		time.Sleep(time.Second)

		c.wantCharge(t, "k", 1)
		c.wantRuns(t, "k", c.runs)
		c.wantCharge(t, "k", 2)
		subscriber.Wait()
		if !slices.Equal(events, []int{1, 2}) {
			t.Errorf("events %v, want 1 and 2", events)
		}
	})
}

func TestFaultsCommitParticipantsAndMessagesOnce(t *testing.T) {
	withAndWithoutFaults(t, func(t *testing.T, c *cards) {
		if _, err := c.pay.Call(t.Context(), c.node, "payer", &cardPayment{To: "participant"}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		c.wantRuns(t, "payer", c.runs)
		for _, key := range []string{"participant", "recipient"} {
			c.wantRuns(t, key, c.runs)
			c.wantCharge(t, key, 2)
		}
	})
}

func TestFaultsDoNotRepeatAStreamedCall(t *testing.T) {
	withAndWithoutFaults(t, func(t *testing.T, c *cards) {
		if _, err := c.stream.Stream(t.Context(), c.node, "k", &struct{}{}, func(*int) error { return nil }); err != nil {
			t.Fatal(err)
		}
		c.wantRuns(t, "k", 1)
	})
}

func TestFaultsDropTheCache(t *testing.T) {
	withAndWithoutFaults(t, func(t *testing.T, c *cards) {
		replies := []int{1, 1, 1}
		if c.runs > 1 {
			replies = []int{1, 2, 3}
		}
		for _, want := range replies {
			if got, err := c.cached.Call(t.Context(), c.node, "k", &struct{}{}); err != nil {
				t.Fatal(err)
			} else if *got != want {
				t.Errorf("the cache is that of call %d, want %d", *got, want)
			}
		}
	})
}
