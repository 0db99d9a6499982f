package entity_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

func TestSeveralConnectionsKeepOrderPerKey(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		const connections, keys, sends = 4, 100, 20
		h := newHarness(t)
		next := entity.NewMethod[int, int](h.kind, "Next")
		h.extra = func(*node.Node) {
			next.Handle(h.host, func(_ *entity.Context, a *Account, i *int) (*int, error) {
				if *i == a.Balance { // a message out of order stops the count
					a.Balance++
				}
				return nil, nil
			})
		}
		a := h.Start("a", func(cfg *node.Config) { cfg.Limits.Connections = connections })
		for round := range 2 { // the second round reaches a restarted peer
			dialed := a.Stats()["conns_dialled"]
			h.start("b")
			h.Agree()
			for i := range keys * sends {
				if err := next.Notify(t.Context(), a, fmt.Sprint(round, i%keys), new(i/keys)); err != nil {
					t.Fatal(err)
				}
			}
			for key := range keys {
				if got := h.deposit(a, fmt.Sprint(round, key), 0); got != sends {
					t.Fatalf("key %d: %d of %d messages arrived in order", key, got, sends)
				}
			}
			if n := a.Stats()["conns_dialled"] - dialed; n < connections {
				t.Errorf("dialed %d connections; want %d", n, connections)
			}
			if err := h.Stop("b"); err != nil {
				t.Fatal(err)
			}
		}
	})
}

func TestSeveralConnectionsDetectSilenceTogether(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		h := newHarness(t)
		echo := rpc.NewMethod[int, int]("plain.Echo")
		h.extra = func(n *node.Node) { echo.Handle(n, func(_ context.Context, i *int) (*int, error) { return i, nil }) }
		h.start("b")
		h.start("c")
		a := h.Start("a", func(cfg *node.Config) { cfg.Limits.Connections, cfg.Limits.ProbeTimeout = 16, 50*time.Millisecond })
		h.Agree()
		failed := 0
		for key := range 400 {
			if key == 200 { // all connections are open
				h.Cut("a", "b")
			}
			if _, err := echo.Call(t.Context(), a, &key, rpc.Key(fmt.Sprint(key)), rpc.Timeout(500*time.Millisecond)); err != nil && !rpc.NotExecuted(err) {
				failed++
			}
		}
		if failed > 1 {
			t.Errorf("%d calls were sent over the cut link; want only the first", failed)
		}
	})
}
