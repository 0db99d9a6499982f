package entity_test

import (
	"context"
	"fmt"
	"math"
	"path/filepath"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testca"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/internal/traffic/placement"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/rpc"
)

func TestJoinerLearnsRecordsBeforeServing(t *testing.T) {
	for _, variant := range []string{"plain", "TLS", "frozen announcers"} {
		t.Run(variant, func(t *testing.T) {
			runPlaced(t, func(t *testing.T, c *placedCluster) {
				if ca := testca.New(t); variant == "TLS" {
					c.edit = func(cfg *node.Config) {
						cfg.TLS, cfg.Gossip.Insecure = testca.TLS(t, ca.Credentials(t, cfg.Name)), true
					}
				}
				c.join("abcd")
				c.rollOut("a", "v2", 100)
				time.Sleep(time.Second) // for the gossip
				if variant == "frozen announcers" {
					c.Freeze("a")
					c.Freeze("b")
					c.Freeze("c")
				}
				c.Start("e", c.configure)
				c.wantOnV2("e", 100)
			})
		})
	}
}

func TestClientFollowsPlanAndRollout(t *testing.T) {
	runPlaced(t, func(t *testing.T, c *placedCluster) {
		keys, stop := c.overload("acp")
		early := c.dial(c.Node("p"), false)
		wantDirect := func(from rpc.Caller) {
			t.Helper()
			for pass := range 2 { // the first opens the connections
				time.Sleep(time.Second)
				for _, key := range keys {
					began := time.Now()
					if _, err := c.balance.Call(t.Context(), from, fmt.Sprint(key), &struct{}{}); err != nil || pass == 1 && time.Since(began) >= 4*testcluster.Latency {
						t.Fatalf("key %d: %v after %v; want one round trip", key, err, time.Since(began))
					}
				}
			}
		}
		wantDirect(early)
		c.awaitSpread("a", keys)
		stop()
		wantDirect(early)
		c.rollOut("a", "v2", 100)
		wantDirect(early)
		wantDirect(c.dial(c.Node("a"), false))
	})
}

// A durable entity returns to a node that has cached its older state.
func TestSubscriptionAndCacheFollowRollout(t *testing.T) {
	forBothKinds(t, func(t *testing.T, h *harness) {
		c := newPlacedCluster(h)
		c.withEvents()
		c.join("ac")
		a := c.Node("a")
		s, want := c.subscribe(a, "k", ""), "open:0"
		for i := range 4 {
			c.rollOut("a", "v2", i%2*100)
			c.wantOnV2("c", i%2*100)
			if got, err := c.balance.Call(t.Context(), a, "k", &struct{}{}); err != nil || *got != i {
				t.Fatalf("the query after move %d is stale, or has failed: %v", i, err)
			}
			c.mustDo(a, "k", "count")
			want += fmt.Sprintf(" %d=%[1]d", i+1)
			testkit.Eventually(t, timeout, want, func() bool { return s.String() == want })
		}
	})
}

func TestRolloutWithoutMembersOfItsVersion(t *testing.T) {
	runPlaced(t, func(t *testing.T, c *placedCluster) {
		_, stop := c.overload("ab")
		c.rollOut("a", "v2", 100)
		c.wantNoMoves(1)
		c.join("c")
		for version, want := range map[string]rpc.Code{"V2": rpc.FailedPrecondition, "": rpc.InvalidArgument} {
			if _, err := admin.SetRollout.Call(t.Context(), c.Node("a"), &admin.Rollout{Service: "account", Version: version, Percent: 5}, rpc.Peer("a")); rpc.CodeOf(err) != want {
				t.Errorf("the version %q: %v; want %v", version, err, want)
			}
		}
		c.wantOnV2("a", 100)
		if err := c.Stop("c"); err != nil {
			t.Fatal(err)
		}
		stop()
		c.incrementAll()
	})
}

func TestFailoverStaysOnItsVersion(t *testing.T) {
	runPlaced(t, func(t *testing.T, c *placedCluster) {
		who := rpc.NewMethod[struct{}, string]("account.Who")
		c.Setup = func(n *node.Node) {
			who.Handle(n, func(context.Context, *struct{}) (*string, error) { return new(n.Name()), nil })
		}
		c.join("abcd")
		c.rollOut("a", "v2", 50)
		for _, crashed := range []string{"b", "c"} { // in this order, because a needs a second node to take over
			want := map[string]string{"b": "a", "c": "d"}[crashed]
			keys := c.keysOf(crashed)
			c.Crash(crashed)
			time.Sleep(time.Millisecond) // until its connections are reset
			for _, key := range keys {
				if got, err := who.Call(t.Context(), c.Node("a"), &struct{}{}, rpc.Key(fmt.Sprint(key))); err != nil {
					t.Fatal(err)
				} else if *got != want {
					t.Errorf("a key of %s failed over to %s; want %s", crashed, *got, want)
				}
			}
		}
	})
}

func TestRolloutSurvivesRestartOfAllNodes(t *testing.T) {
	runPlaced(t, func(t *testing.T, c *placedCluster) {
		dir := t.TempDir()
		c.edit = func(cfg *node.Config) { cfg.RolloutFile = filepath.Join(dir, cfg.Name) }
		keys, stop := c.overload("abcp")
		c.awaitSpread("a", keys)
		stop()
		c.rollOut("p", "v2", 25)
		c.Crash("a") // with the older rollout in its file
		c.rollOut("p", "v2", 75)
		callAt(c, "p", adminrpc.Rebalance, "pause")
		for _, n := range c.Nodes() {
			c.Crash(n.Name())
		}
		c.join("bc")
		c.wantOnV2("b", 75)
		if s := c.status("b"); !s.Paused || len(s.Plans) > 0 {
			t.Errorf("after the restart: %+v; want the pause, and no plan", s)
		}
		c.Start("a", c.configure)
		c.wantOnV2("a", 75)

		c.Crash("a")
		c.rollOut("b", "", 0)
		c.Crash("b")
		c.Crash("c")
		c.join("abc") // the outdated file comes first
		if s := c.status("a"); len(s.Rollouts) > 0 {
			t.Errorf("a cleared rollout has returned: %+v", s)
		}
	})
}

func TestHostileRecords(t *testing.T) {
	runPlaced(t, func(t *testing.T, c *placedCluster) {
		_, stop := c.overload("ab")
		exchange := rpc.NewMethod[map[string][]placement.Record, struct{}]("mesh.ExchangePlacement")
		send := func(edit func(*placement.Record)) error {
			r := placement.Record{Kind: placement.KindPlan, Service: "account", Counter: 1, Author: "x"}
			edit(&r)
			_, err := exchange.Call(t.Context(), c.Node("a"), &map[string][]placement.Record{"records": {r}}, rpc.Peer("b"))
			return err
		}
		for name, edit := range map[string]func(*placement.Record){
			"author":  func(r *placement.Record) { r.Author = "" },
			"counter": func(r *placement.Record) { r.Counter = math.MaxUint64 },
			"weight":  func(r *placement.Record) { r.Plan.Weights = map[string]int{"a": -1} },
			"percent": func(r *placement.Record) { r.Rollout.Percent = 101 },
			"share": func(r *placement.Record) {
				r.Plan.Overrides = []placement.Override{{Member: "a", Reason: "load", Share: math.NaN()}}
			},
		} {
			if err := send(edit); rpc.CodeOf(err) != rpc.InvalidArgument {
				t.Errorf("invalid %s: %v", name, err)
			}
		}
		if err := send(func(r *placement.Record) { // valid, but nobody accepts a key
			r.Plan.Weights = map[string]int{"a": 0, "b": 0}
			r.Plan.Overrides = []placement.Override{{Member: "nobody", Reason: "load"}, {Partition: math.MaxUint32, Member: "a", Reason: "load"}}
		}); err != nil {
			t.Fatal(err)
		}
		c.agree(c.Nodes()...)
		stop()
		c.incrementAll()
	})
}
