package shard_test

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/shard"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

const (
	// leaseWait is for how long the keys may wait for a lease of the profile lan.
	leaseWait = 5 * time.Second
	// downtime lets the functions of a crashed process return, as they go on in the simulator.
	downtime = 110 * time.Millisecond
)

// threeMembers has a quorum of two. The nodes in wan have that profile, as of their next start.
type threeMembers struct {
	*ledger
	wan []int
	// repliesAreEmpty makes the members answer heartbeats like those of the previous release.
	repliesAreEmpty bool
}

func emptyHeartbeatReplies(ctx context.Context, info *rpc.Info, req any, next rpc.ServerHandler) (any, error) {
	reply, err := next(ctx, req)
	if err == nil && info.Method == "mesh.ShardHeartbeat" {
		reflect.ValueOf(reply).Elem().SetZero()
	}
	return reply, err
}

func (g *threeMembers) test(t *testing.T, test func(*testing.T, *sim.Cluster)) {
	g.ledger = newLedger(90, shard.Quorum(2))
	cfg := sim.Config{Table: router.Params{Partitions: 256}, Setup: g.setup, Node: func(i int, cfg *node.Config) {
		if slices.Contains(g.wan, i) {
			cfg.Profile = membership.WAN
		}
		if g.repliesAreEmpty {
			cfg.Interceptors.Server = []rpc.ServerInterceptor{emptyHeartbeatReplies}
		}
	}}
	g.ledger.test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		g.awaitRunning(t, time.Minute, 90, 0, 1, 2)
		time.Sleep(40 * time.Second) // Each process is older than any lease.
		test(t, c)
	})
}

func restart(t *testing.T, c *sim.Cluster, nodes ...int) {
	for _, i := range nodes {
		c.Crash(i)
	}
	time.Sleep(downtime)
	for _, i := range nodes {
		must(t, c.Boot(i))
	}
}

func TestRestartOfAGranterRunsNoKeyTwice(t *testing.T) {
	for granter := range 2 {
		for _, delay := range testkit.Size([]time.Duration{6, 7}, []time.Duration{0, 1, 2, 3, 4, 5, 6, 7, 8}) {
			t.Run(fmt.Sprintf("node %d after %d s", granter, delay), func(t *testing.T) {
				g := new(threeMembers)
				g.test(t, func(t *testing.T, c *sim.Cluster) {
					onlyOpen := func(l *sim.Link) { l.NoDials, l.NoPackets = true, true }
					c.Change(nil, []int{2}, onlyOpen)
					c.Change([]int{2}, nil, onlyOpen)
					time.Sleep(delay * time.Second)
					restart(t, c, granter)
					g.awaitRunning(t, time.Minute, 90, 0, 1)
				})
			})
		}
	}
}

func TestMixedProfilesAndRestartsRunNoKeyTwice(t *testing.T) {
	for name, tc := range map[string]struct {
		wan, restarted []int // Node 2 is cut off. Restarted nodes return with the profile lan.
	}{
		"no restart":               {[]int{2}, nil},
		"one restart":              {[]int{2}, []int{0}},
		"the other restart":        {[]int{2}, []int{1}},
		"all others restart":       {[]int{2}, []int{0, 1}},
		"all restart, without wan": {nil, []int{0, 1}},
		"a change of the profile":  {[]int{0, 1, 2}, []int{0}},
	} {
		t.Run(name, func(t *testing.T) {
			g := &threeMembers{wan: tc.wan}
			g.test(t, func(t *testing.T, c *sim.Cluster) {
				c.Isolate(2)
				g.wan = nil
				restart(t, c, tc.restarted...)
				g.awaitRunning(t, 3*time.Minute, 90, 0, 1)
			})
		})
	}
}

func TestHolderThatKnowsNoOtherTimeoutGetsItsOwnLease(t *testing.T) {
	for _, restarted := range [][]int{nil, {0}, {1}} {
		g := &threeMembers{wan: []int{2}, repliesAreEmpty: true}
		g.test(t, func(t *testing.T, c *sim.Cluster) {
			c.Isolate(2)
			restart(t, c, restarted...)
			if took := g.awaitRunning(t, 3*time.Minute, 90, 0, 1); took < 20*time.Second {
				t.Errorf("the keys have moved after %v", took)
			}
		})
	}
}

func TestOnlyRestartsWithinALeaseIdleKeys(t *testing.T) {
	g := new(threeMembers)
	g.test(t, func(t *testing.T, c *sim.Cluster) {
		for i := range 3 {
			restart(t, c, i)
			g.awaitRunning(t, time.Second, 90, 0, 1, 2)
			time.Sleep(leaseWait)
		}
		restart(t, c, 0, 1)
		g.awaitRunning(t, leaseWait, 90, 0, 1, 2)
	})
}
