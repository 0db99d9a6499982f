package shard_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/shard"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

func (l *ledger) wantIdle(t *testing.T, node, want int) {
	t.Helper()
	if idle := l.groups[node].Status().Idle; len(idle) != want {
		t.Errorf("node %d reports %d idle keys, want %d", node, len(idle), want)
	}
}

func TestKeysThatTheirOwnerLacksAreReported(t *testing.T) {
	l := newLedger(300)
	setup := func(i int, n *node.Node) {
		if i == 0 {
			l.setup(i, n)
		}
		rpc.NewMethod[int, int]("jobs.Status").Handle(n, func(context.Context, *int) (*int, error) { return nil, nil })
	}
	l.test(t, sim.Config{Nodes: 2, Table: smallTable, Setup: setup}, func(t *testing.T, c *sim.Cluster) {
		time.Sleep(65 * time.Second)
		lost := 300 - len(l.groups[0].Status().Running)
		l.wantIdle(t, 0, lost)
		wantWarning(t, c.Node(0), "its owner n001 serves the service, but lacks the group")

		l.setup(1, c.Node(1))
		time.Sleep(15 * time.Second)
		l.wantIdle(t, 0, 0)
		l.groups[1].Set(l.groups[1].Status().Running[:10])
		time.Sleep(30 * time.Second) // Lists may differ for a while.
		l.wantIdle(t, 0, 0)
		time.Sleep(35 * time.Second)
		l.wantIdle(t, 0, lost-10)
		wantWarning(t, c.Node(0), "its owner n001 lacks the key")
	})
}

func TestKeysThatKeepFailingAreReported(t *testing.T) {
	l := newLedger(4)
	var isRepaired atomic.Bool
	l.work = func(ctx context.Context, key string) error {
		// The first two fail for good. The third works for a while each time, and the last finishes.
		pause.Sleep(ctx, map[string]time.Duration{"1": 30 * time.Second, "2": 65 * time.Second}[key])
		if key == "3" || isRepaired.Load() {
			return nil
		}
		return errors.New("no route")
	}
	l.test(t, sim.Config{Nodes: 1, Table: smallTable, Setup: l.setup}, func(t *testing.T, c *sim.Cluster) {
		time.Sleep(2 * time.Minute)
		for range 20 {
			time.Sleep(10 * time.Second)
			l.wantIdle(t, 0, 2)
		}
		wantWarning(t, c.Node(0), "its function keeps failing: no route")
		isRepaired.Store(true)
		time.Sleep(80 * time.Second)
		l.wantIdle(t, 0, 0)
	})
}

func TestForgottenSetIsReported(t *testing.T) {
	testsim.Test(t, sim.Config{Nodes: 1, Table: smallTable}, func(t *testing.T, c *sim.Cluster) {
		_, err := shard.New(c.Node(0), "jobs", newLedger(0).run)
		must(t, err)
		time.Sleep(65 * time.Second)
		wantWarning(t, c.Node(0), "Set has not been called")
	})
}
