package entity_test

import (
	"context"
	"fmt"
	"math"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/internal/traffic/rebalance"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/rpc"
)

var measureLoad = rpc.NewMethod[struct{}, map[string]rebalance.Report]("mesh.MeasureLoad")

// overload starts the nodes, creates all accounts, and puts all load on a.
func (c *placedCluster) overload(names string) (keys []int, stop func()) {
	c.join(names)
	c.incrementAll()
	keys = c.keysOf("a")
	return keys, c.load(c.Node("a"), keys)
}

func TestPlannerFails(t *testing.T) {
	for _, fault := range []string{"crash", "freeze"} {
		t.Run(fault, func(t *testing.T) {
			runPlaced(t, func(t *testing.T, c *placedCluster) {
				keys, stop := c.overload("abpq")
				c.awaitSpread("a", keys)
				planner := c.status("a").Planner
				map[string]func(string){"crash": c.Crash, "freeze": c.Freeze}[fault](planner)
				c.wantNoMoves(2)
				stop()
				keys = c.keysOf("b")
				stop = c.load(c.Node("a"), keys)
				c.awaitSpread("a", keys)
				c.Resume(planner)
				c.wantAtMostOneMove(6) // the keys of the first load may return
				stop()
				c.agree(c.Nodes()...)
				c.incrementAll()
			})
		})
	}
}

func (c *placedCluster) wantAtMostOneMove(rounds int) {
	c.t.Helper()
	for partition, times := range c.moves(rounds) {
		if times > 1 {
			c.t.Errorf("partition %d has moved %d times", partition, times)
		}
	}
}

// No key is written on both sides, so the merge may lose nothing.
func TestBothSidesOfPartitionPlan(t *testing.T) {
	runPlaced(t, func(t *testing.T, c *placedCluster) {
		c.join("abcdpq")
		c.incrementAll()
		left, right := c.keysOf("a"), c.keysOf("c")
		for _, one := range "abp" {
			for _, other := range "cdq" {
				c.Cut(string(one), string(other))
			}
		}
		c.agree(c.Node("a"), c.Node("b"), c.Node("p"))
		c.agree(c.Node("c"), c.Node("d"), c.Node("q"))
		stopLeft, stopRight := c.load(c.Node("a"), left), c.load(c.Node("c"), right)
		c.awaitSpread("a", left)
		c.awaitSpread("c", right)
		stopLeft()
		stopRight()
		c.Heal()
		c.agree(c.Nodes()...)
		time.Sleep(5 * time.Second) // for the merges
		stop := c.load(c.Node("a"), append(left, right...))
		c.awaitSpread("a", append(left, right...))
		c.wantSettled(stop)
	})
}

func TestAbsurdLoadReport(t *testing.T) {
	for calls, plausible := range map[float64]bool{math.NaN(): false, 1e300: false, 1e7: true} {
		t.Run(fmt.Sprint(calls), func(t *testing.T) {
			runPlaced(t, func(t *testing.T, c *placedCluster) {
				lie := func(ctx context.Context, info *rpc.Info, req any, next rpc.ServerHandler) (any, error) {
					if info.Method != measureLoad.Name() {
						return next(ctx, req)
					}
					return &map[string]rebalance.Report{"account": {Table: c.table("c").Fingerprint(), Rest: rebalance.Usage{Calls: calls, Samples: 1000}}}, nil
				}
				c.join("abp")
				c.edit = func(cfg *node.Config) { cfg.Interceptors.Server = []rpc.ServerInterceptor{lie} }
				_, stop := c.overload("c")
				before := len(c.table("a").Owned("c"))
				if plausible { // c loses its keys, and their new owners may pass on some of theirs for a few rounds
					time.Sleep(12 * rebalance.Interval)
					if now := len(c.table("a").Owned("c")); now >= before {
						t.Errorf("c had %d partitions, and has %d", before, now)
					}
					c.wantSettled(stop)
					return
				}
				if len(c.moves(3)) == 0 || len(c.table("a").Owned("c")) != before || !strings.Contains(c.log.String(), "implausible load report") {
					t.Errorf("want a warning, and moves only between a and b: %+v", c.status("a"))
				}
			})
		})
	}
}

func TestShiftingHotKeyMovesNothing(t *testing.T) {
	runPlaced(t, func(t *testing.T, c *placedCluster) {
		c.pause = 50 * time.Millisecond
		c.join("abcp")
		var wg sync.WaitGroup
		wg.Go(func() { c.wantNoMoves(6) })
		for key := range 23 {
			stop := c.load(c.Node("a"), []int{key})
			time.Sleep(4 * time.Second)
			stop()
		}
		wg.Wait()
	})
}

func TestJoinDuringMove(t *testing.T) {
	runPlaced(t, func(t *testing.T, c *placedCluster) {
		_, stop := c.overload("abp")
		before := metric(c.Node("b"), "")
		for began := time.Now(); len(c.status("b").Plans) == 0 && time.Since(began) < time.Minute; {
			select {
			case <-c.Node("b").Changed():
			case <-time.After(time.Minute):
			}
		}
		c.Freeze("a")
		time.AfterFunc(2*time.Second, func() { c.Resume("a") })
		c.Start("c", c.configure)
		if len(c.status("c").Plans) == 0 || metric(c.Node("b"), "") > before {
			t.Fatalf("c has not joined during a move, or has no plan: %+v", c.status("c"))
		}
		c.agree(c.Nodes()...)
		c.wantAtMostOneMove(3)
		c.wantSettled(stop)
	})
}

func TestCordonOverridesPlan(t *testing.T) {
	runPlaced(t, func(t *testing.T, c *placedCluster) {
		c.pause /= 3 // enough samples for a small imbalance
		keys, stop := c.overload("abcp")
		c.awaitSpread("a", keys)
		callAt(c, "c", admin.Drain, struct{}{})
		c.awaitSpread("a", keys)
		if held := metric(c.Node("c"), ""); held > 0 || c.table("a").Has("c") {
			t.Errorf("c is cordoned, but is in the table or holds accounts: %d", held)
		}
		c.wantSettled(stop)
	})
}

func TestPausePreviewResumeReset(t *testing.T) {
	runPlaced(t, func(t *testing.T, c *placedCluster) {
		c.pause /= 3 // enough samples for a preview's short window
		keys, stop := c.overload("abp")
		hashed := c.table("a").Fingerprint()
		callAt(c, "b", adminrpc.Rebalance, "pause")
		if d := callAt(c, "p", adminrpc.Preview, struct{}{})["account"]; d.Moved == 0 || d.Bytes == 0 || d.After["a"] >= d.Before["a"] {
			t.Errorf("the preview does not relieve a: %+v", d)
		}
		if c.wantNoMoves(3); c.table("a").Fingerprint() != hashed {
			t.Error("the preview has changed the table")
		}
		callAt(c, "a", adminrpc.Rebalance, "resume")
		c.awaitSpread("a", keys)
		callAt(c, "b", adminrpc.Rebalance, "reset")
		if c.table("a").Fingerprint() != hashed {
			t.Errorf("after the reset: %+v", c.status("a"))
		}
		stop()
		c.incrementAll()
	})
}

func TestReportHasStateSizeButNoMailboxWait(t *testing.T) {
	runPlaced(t, func(t *testing.T, c *placedCluster) {
		c.actions["grow"] = func(_ *entity.Context, _ *node.Node, a *Account) (string, error) {
			time.Sleep(100 * time.Millisecond)
			a.Log = map[string]int{strings.Repeat("x", 10_000): 1}
			return "", nil
		}
		c.join("a")
		callAt(c, "a", measureLoad, struct{}{})
		for range 8 {
			go c.mustDo(c.Node("a"), "k", "grow")
		}
		time.Sleep(rebalance.Interval)
		r := callAt(c, "a", measureLoad, struct{}{})["account"]
		if took := time.Duration(math.Exp(r.LogTime)).Round(time.Millisecond); took != 100*time.Millisecond || int(r.Rest.Bytes/1000) != 10 {
			t.Errorf("calls of %v in %+v; want 100ms and 10 kB", took, r)
		}
	})
}
