package builtin_test

import (
	"errors"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/sim/simnet"
)

func TestWritesWaitForAllReplicas(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		c.start("a", "b", "x")
		c.Agree()
		c.wantRefusal("x", "meshnode store init")
		if err := c.store("x").Init(t.Context()); err != nil {
			t.Fatal(err)
		}
		if err := c.wantRefusal("x", "of 3 replicas"); !errors.Is(err, store.ErrUnavailable) {
			t.Errorf("got %v, want ErrUnavailable", err)
		}
		status := c.status("x")
		wantText(t, status.Problem, "of 3 replicas")
		if c.metric(status.Leader, "refusing") != 1 {
			t.Error("the leader's metric does not show the refusal")
		}
		c.start("c")
		if voters := c.awaitHealthy(); slices.Contains(voters, "x") {
			t.Errorf("the voters %v include the node without a directory", voters)
		}
		c.crash("c") // before the first write
		c.verify("x")
		if files := c.disk("x").Names(dataDir); len(files) > 0 {
			t.Errorf("the node without a directory has %v", files)
		}
	})
}

func TestVotersSpreadOverZones(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		c.create("a-1", "b-1", "c-1", "d-2", "e-2")
		c.start("f-3")
		c.await("a-1", "a voter in each zone", func(s *admin.StoreStatusReply) bool {
			var zones []string
			for _, name := range votersOf(s) {
				zones = append(zones, entryOf(s, name).Zone)
			}
			return slices.Equal(slices.Sorted(slices.Values(zones)), []string{"1", "2", "3"})
		})
		c.awaitHealthy()
		c.powerOff("a-1", "b-1", "c-1")
		c.verify("e-2")
	})
}

// Five voters can spare one, so even a graceful stop starts no replacement.
func TestRestartKeepsVoters(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		c.cfg.Replicas = 5
		voters := c.create("a", "b", "c", "d", "e", "f")[:2]
		before := c.replicaIDs()
		for _, name := range voters {
			for _, exit := range []func(){func() { c.stop(name) }, func() { c.crash(name) }} {
				exit()
				time.Sleep(10 * time.Second)
				c.start(name)
				c.awaitHealthy()
			}
		}
		if after := c.replicaIDs(); !maps.Equal(before, after) {
			t.Errorf("the replicas have changed from %v to %v", before, after)
		}
		wantText(t, c.Log(voters[0]).String(), "recovery_point", "entries_to_replay")
		c.verify("d")
	})
}

func TestSilentVoterIsReplaced(t *testing.T) {
	for i, victim := range []string{"leader", "follower"} {
		subScenario(t, victim, func(t *testing.T, c *cluster) {
			c.cfg.ReplaceAfter = 20 * time.Second
			lost := c.create("a", "b", "c", "d", "x")[i]
			c.powerOff(lost)
			time.Sleep(c.cfg.ReplaceAfter - time.Second)
			if s := c.status("x"); entryOf(s, lost).Problem != "unreachable" || s.Tolerates != 0 || len(withRole(s, "spare")) != 1 {
				t.Errorf("before ReplaceAfter: %+v", s)
			}
			began := time.Now()
			if voters := c.awaitHealthy(); slices.Contains(voters, lost) || time.Since(began) > 6*time.Second {
				t.Errorf("%v after ReplaceAfter, the voters are %v", time.Since(began), voters)
			}
			c.verify("x")
		})
	}
}

// The nodes leave faster than ReplaceAfter, and those that leave are voters.
func TestScaleDownKeepsQuorum(t *testing.T) {
	for name, test := range map[string]struct{ replicas, first int }{
		"3 replicas, leaders": {3, 0}, "3 replicas, followers": {3, 1}, "5 replicas, leaders": {5, 0}, "5 replicas, followers": {5, 1},
	} {
		subScenario(t, name, func(t *testing.T, c *cluster) {
			c.cfg.Replicas = test.replicas
			c.create("a", "b", "c", "d", "e", "x")
			stop, gone := c.writer("x", 50*time.Millisecond), []string(nil)
			for range 2 {
				gone = append(gone, without(votersOf(c.status("x")), gone...)[test.first])
				c.stop(gone[len(gone)-1])
			}
			time.Sleep(2 * time.Second)
			if pause := stop(); pause > 300*time.Millisecond {
				t.Errorf("commits have paused for %v", pause)
			}
			c.verify("x")
			if test.replicas == 3 {
				c.awaitHealthy()
			}
		})
	}
}

// The first voter exits while the second waits for a spare. The leader notices that only later.
func TestOverlappingLeavesKeepQuorum(t *testing.T) {
	for gap := 20; gap < 100; gap += testkit.Size(30, 5) {
		subScenario(t, gap, func(t *testing.T, c *cluster) {
			voters := c.create("a", "b", "c", "d", "e", "x")
			c.Shape("", "", func(l *testcluster.Link) { l.Bandwidth = 1 << 20 })
			if err := c.put(voters[0], "large", 300<<10); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Second)
			var wg sync.WaitGroup
			for _, name := range voters[1:] {
				wg.Go(func() { c.stop(name) })
				time.Sleep(time.Duration(gap) * time.Millisecond)
			}
			wg.Wait()
			c.verify("x")
		})
	}
}

func TestAllNodesStopAndStart(t *testing.T) {
	names := []string{"a", "b", "c", "d", "e"}
	for name, stopAll := range map[string]func(*cluster){
		"at once": func(c *cluster) {
			var wg sync.WaitGroup
			for _, name := range names {
				wg.Go(func() { c.stop(name) })
			}
			wg.Wait()
		},
		"one by one": func(c *cluster) {
			for _, name := range names {
				c.stop(name)
			}
		},
	} {
		subScenario(t, name, func(t *testing.T, c *cluster) {
			c.create(names...)
			for _, order := range [][]string{names, {"e", "d", "c", "b", "a"}} {
				began := time.Now()
				if stopAll(c); time.Since(began) > 7*time.Second {
					t.Errorf("stopping took %v", time.Since(began))
				}
				time.Sleep(time.Hour)
				for _, name := range order {
					c.start(name)
					time.Sleep(time.Second)
				}
				c.awaitHealthy()
				c.verify("a")
			}
		})
	}
}

func TestRollingRestartBarelyPausesCommits(t *testing.T) {
	for name, nodes := range map[string][]string{"three": {"a", "b", "c"}, "five": {"a", "b", "c", "d", "e"}} {
		subScenario(t, name, func(t *testing.T, c *cluster) {
			c.create(append(nodes, "x")...)
			stop := c.writer("x", 50*time.Millisecond)
			for _, name := range slices.Repeat(nodes, testkit.Size(1, 4)) {
				c.stop(name)
				time.Sleep(500 * time.Millisecond)
				c.start(name) // the next stops as soon as this one is ready
			}
			if pause := stop(); pause > 300*time.Millisecond {
				t.Errorf("commits have paused for %v", pause)
			}
			c.verify("x")
		})
	}
}

func TestChangeOfReplicas(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		c.cfg.Replicas = 1
		names := []string{"a", "b", "c", "d", "e"}
		c.create(names...)
		for _, c.cfg.Replicas = range []int{3, 5, 3, 1} {
			for _, name := range names {
				c.stop(name)
				c.start(name)
				c.verify(name)
			}
			c.awaitHealthy()
		}
	})
}

// The round trip exceeds the timeout of a probe, so the leader knows only its own number of replicas.
func TestMisconfiguredLeaderKeepsVoters(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		c.create("a", "b", "c")
		c.crash("a")
		c.cfg.Replicas = 1
		c.start("a")
		c.cfg.Replicas = 3
		c.elect("a")
		c.awaitHealthy()
		c.Shape("", "", func(l *testcluster.Link) { l.Latency = simnet.Constant(170 * time.Millisecond) })
		time.Sleep(5 * time.Second)
		if voters := votersOf(c.status("a")); len(voters) != 3 {
			t.Errorf("the voters are %v", voters)
		}
	})
}

// Reads wait for the answers of voters that are removed meanwhile.
func TestReadsSurviveShrinkingToOneVoter(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		c.create("a", "b", "c")
		c.cfg.Replicas = 1
		c.crash("a", "b", "c")
		c.start("a", "b")
		c.Shape("", "", func(l *testcluster.Link) { l.Latency = simnet.Constant(20 * time.Millisecond) })
		var wg sync.WaitGroup
		for range 100 {
			for _, name := range []string{"a", "b"} {
				wg.Go(func() {
					if _, err := c.load(name, "key1"); err != nil {
						t.Error(err)
					}
				})
			}
			time.Sleep(20 * time.Millisecond)
		}
		wg.Wait()
		c.awaitHealthy()
	})
}

// The leader notices only after an election timeout, in which an operator could be told to stop the next voter.
func TestVoterIsUnhealthyAsSoonAsItsProcessHasEnded(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		voters := c.create("a", "b", "c")
		c.crash(voters[1])
		if s := c.status(voters[0]); s.Tolerates != 0 {
			t.Errorf("status: %+v", s)
		}
	})
}

func TestStatusAndMetrics(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		voters := c.create("a", "b", "c", "d", "x")
		leader, behind := voters[0], voters[1]
		if got := c.metric(leader, "tolerated_failures"); got != 1 {
			t.Errorf("%v failures are tolerated, want 1", got)
		}
		c.crash(behind)
		c.fill("x", 10)
		time.Sleep(time.Second)
		s := c.status("x")
		if len(s.ID) != 16 || s.Leader != leader || s.Term == 0 || s.Replicas != 3 || s.Tolerates != 0 || s.Problem != "" || len(s.Nodes) != 4 {
			t.Errorf("status: %+v", s)
		}
		if n := entryOf(s, behind); n.Healthy || n.Lag < 10 || n.Role != "voter" {
			t.Errorf("the crashed voter: %+v", n)
		}
		if n := entryOf(s, leader); !n.Healthy || n.Lag != 0 || n.Bytes == 0 {
			t.Errorf("the leader: %+v", n)
		}
		for series, want := range map[string]float64{"leader": 1, "refusing": 0, "tolerated_failures": 0, `directory{condition="running"}`: 1} {
			if got := c.metric(leader, series); got != want {
				t.Errorf("%s is %v, want %v", series, got, want)
			}
		}
		for _, series := range []string{
			"applied_index", "size_bytes", "elections_won_total", `snapshots_total{direction="sent"}`, "sync_seconds_count", "checkpoint_seconds_count",
		} {
			if got := c.metric(leader, series); got <= 0 {
				t.Errorf("%s is %v", series, got)
			}
		}
		if c.metric("x", "leader") != 0 || c.metric("x", "applied_index") != -1 {
			t.Error("the node without a directory reports a replica")
		}
	})
}
