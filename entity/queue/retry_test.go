package queue_test

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/queue"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

func TestHandlerErrorsBlockKeyOnlyForMinutes(t *testing.T) {
	var unavailable atomic.Bool
	run(t, func(_ context.Context, _ *cluster, _ *node.Node, req string) error {
		if req == "bug" {
			return rpc.Errorf(rpc.Internal, "TypeError")
		} else if !unavailable.Swap(true) {
			return rpc.Errorf(rpc.Unavailable, "once")
		}
		return nil
	}, func(t *testing.T, c *cluster) {
		via := c.start("a")
		c.send(via, "k", "bug")
		c.send(via, "k", "next", rpc.Timeout(10*time.Second)) // it waits for much longer
		_, err := echo.Send(t.Context(), via, nil, rpc.Key("other"), rpc.After(5*365*24*time.Hour))
		c.must(err)
		time.Sleep(30 * time.Second)
		if s, err := queue.New(via).Status(t.Context()); err != nil || s.Due != 0 || s.Blocked != 1 || s.Scheduled != 2 {
			t.Errorf("status: %+v, %v", s, err)
		}
		c.wantCode(c.await(via, "bug", 3*time.Minute), rpc.Internal)
		c.must(c.await(via, "next", time.Minute))
		if runs := len(c.received("bug")); runs != 12 {
			t.Errorf("%d attempts", runs)
		}
	})
}

func TestMethodDeclaresItsTimeoutAndRetries(t *testing.T) {
	run(t, nil, func(t *testing.T, c *cluster) {
		slow := rpc.NewMethod[struct{}, struct{}]("work.Slow", rpc.MethodTimeout(2*time.Minute))
		hung := rpc.NewMethod[struct{}, struct{}]("work.Hung", rpc.MessageRetries(2, time.Minute))
		var runs atomic.Int32
		work := func(ctx context.Context, _ *struct{}) (*struct{}, error) {
			runs.Add(1)
			return nil, sleep(ctx, 45*time.Second)
		}
		via, setup := c.start("a"), c.Setup
		c.Setup = func(n *node.Node) { setup(n); slow.Handle(n, work); hung.Handle(n, work) }
		c.start("bare") // the node that delivers does not know the methods
		for _, m := range []struct {
			rpc.Method[struct{}, struct{}]
			runs     int32
			code     rpc.Code
			from, to time.Duration
		}{{slow, 1, rpc.OK, 45 * time.Second, 47 * time.Second}, {hung, 2, rpc.DeadlineExceeded, 90 * time.Second, 122 * time.Second}} {
			began := time.Now()
			id, err := m.Send(t.Context(), via, nil, rpc.Key("k"))
			c.must(err)
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
			_, err = m.Await(ctx, via, id)
			if took, runs := time.Since(began), runs.Swap(0); rpc.CodeOf(err) != m.code || runs != m.runs || took < m.from || took > m.to {
				t.Errorf("%s: %d runs in %v: %v", m.Name(), runs, took, err)
			}
			cancel()
		}
	})
}

func TestSelectOrdersCallsForRetryAndDrop(t *testing.T) {
	run(t, func(_ context.Context, _ *cluster, _ *node.Node, req string) error {
		if strings.HasPrefix(req, "dead") {
			return rpc.Errorf(rpc.NotFound, "no")
		}
		return rpc.Errorf(rpc.Unavailable, "later")
	}, func(t *testing.T, c *cluster) {
		via := c.start("a")
		for _, id := range []string{"dead1", "dead2", "stuck1", "stuck2"} {
			c.send(via, "k", id)
		}
		time.Sleep(time.Second)
		for query, want := range map[queue.Query][]string{
			{State: queue.Dead, Service: "queue"}:               {"dead1", "dead2"},
			{State: queue.Pending, Method: "queue.Add"}:         {"stuck2", "stuck1"},
			{State: queue.Dead, Service: "other"}:               nil,
			{State: queue.Dead, Method: "queue.Other"}:          nil,
			{State: queue.Dead, Service: "queue", Key: "other"}: nil,
		} {
			if got, err := queue.New(via).Select(t.Context(), query); err != nil || !slices.Equal(got, want) {
				t.Errorf("%+v: %v, %v", query, got, err)
			}
		}
		_, err := queue.New(via).Select(t.Context(), queue.Query{})
		c.wantCode(err, rpc.InvalidArgument)
	})
}
