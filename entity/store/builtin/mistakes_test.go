package builtin_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/internal/disk"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/rpc"
)

func TestMachineOfEarlierStoreReturns(t *testing.T) {
	for _, returning := range [][]string{{"a"}, {"a", "b"}} { // two of them can elect a leader
		subScenario(t, len(returning), func(t *testing.T, c *cluster) {
			a := serveApp(c)
			old := c.create("a", "b", "c")
			oldID := c.status("a").ID
			c.crash(old...)
			clear(c.acked)
			c.create("d", "e", "f")
			a.addToAll(c, "d", 1)
			c.start(returning...)
			c.start("g") // it must not bind to the old store
			a.addToAll(c, "a", 2)
			time.Sleep(10 * time.Second)
			a.addToAll(c, "g", 3)
			c.wantNotReady("a", oldID, c.status("d").ID)
			c.awaitReady("d", "g")
			if s := c.status("d"); s.Problem != "" || len(s.Warnings) != len(returning) {
				t.Errorf("status: %+v", s)
			}
		})
	}
}

func TestDeletedStoreIsNotCreatedAgain(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		a := serveApp(c)
		voters := c.create("a", "b", "c")
		a.addToAll(c, "a", 1)
		time.Sleep(2 * time.Second)
		c.crash(voters...)
		for _, name := range voters {
			c.deleteFiles(name)
		}
		c.start(voters...)
		wantText(t, fmt.Sprint(c.store("a").Init(t.Context())), "is bound to the store", "store-id")
	})
}

func (c *cluster) deleteFiles(name string) {
	for _, file := range c.disk(name).Names(dataDir) {
		c.disk(name).Put(file, nil)
	}
}

func TestFilesDeletedWhileInUseAreWrittenAgain(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		voters := c.create("a", "b", "c")
		for _, name := range voters {
			c.deleteFiles(name)
		}
		time.Sleep(time.Second)
		wantText(t, c.Log("b").String(), "deleted while in use")
		c.fill("a", 3)
		c.powerOff(voters...)
		c.start(voters...)
		c.verify("b")
	})
}

func TestFilesReplacedWhileInUseAreWrittenAgain(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		voters := c.create("a", "b", "c")
		for _, name := range voters {
			const file = dataDir + "/redo.log"
			start, err := disk.ReadFile(c.disk(name), file)
			if err = errors.Join(err, disk.WriteFile(c.disk(name), file, start)); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(time.Second)
		c.fill("a", 3)
		c.powerOff(voters...)
		c.start(voters...)
		c.verify("b")
	})
}

func TestRetiredCopiesStayRetired(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		voters := c.create("a", "b", "c")
		old, current := voters[:2], []string{voters[2], "d", "e"}
		time.Sleep(time.Second)
		c.crash(old...)
		c.mustRecover(voters[2])
		c.start("d", "e")
		c.awaitHealthy()
		c.fill("d", 5)
		c.start(old...)
		c.await("d", "both to be superseded", func(s *admin.StoreStatusReply) bool {
			return strings.Contains(entryOf(s, old[0]).Problem, "predates") && strings.Contains(entryOf(s, old[1]).Problem, "predates")
		})
		c.powerOff(slices.Concat(old, current)...)
		c.start(old...)
		c.wantRefusal(old[0], "predates a forced recovery")
		if _, err := c.recover(old[0], true); !errors.Is(err, rpc.FailedPrecondition) {
			t.Errorf("recovering from a retired copy: %v", err)
		}
		c.start(current...)
		c.verify(old[0])
	})
}

// A voter is cut off and replaced. An operator on its side takes the others for lost.
func TestRecoveryDoesNotReplaceLiveMajority(t *testing.T) {
	for _, variant := range []string{"idle", "restarted", "restarted while contested", "keep the recovered"} {
		subScenario(t, variant, func(t *testing.T, c *cluster) {
			c.cfg.ReplaceAfter = 5 * time.Second
			voters := c.create("a", "b", "c", "d")
			stale, rest := voters[2], without([]string{"a", "b", "c", "d"}, voters[2])
			c.partition([]string{stale}, rest)
			c.await(rest[0], "the replacement", func(s *admin.StoreStatusReply) bool { return s.Tolerates == 1 && entryOf(s, stale).Node == "" })
			if err := c.put(rest[0], "only the majority has it", 0); err != nil {
				t.Fatal(err)
			}
			c.mustRecover(stale)
			if variant == "restarted" {
				c.fill(rest[0], 1)
				c.powerOff(rest...)
			}
			c.Heal()
			if variant == "restarted" {
				c.start(rest...)
			}
			contested := func(s *admin.StoreStatusReply) bool { return strings.Contains(s.Problem, "--keep") }
			c.await(stale, "the contest", contested)
			if c.Agree(); variant == "restarted while contested" {
				time.Sleep(2 * time.Second)
				c.powerOff(rest...)
				c.start(rest...)
			}
			c.start("x")
			for _, name := range []string{stale, rest[0], "x"} {
				c.wantRefusal(name, "two histories")
			}
			if _, err := c.recover("x", true); !errors.Is(err, rpc.FailedPrecondition) {
				t.Fatalf("without a choice: %v", err)
			}
			keep := rest[0]
			if variant == "keep the recovered" {
				keep = stale
				delete(c.acked, "only the majority has it")
			}
			if _, err := adminrpc.StoreRecover.Call(t.Context(), c.Node("x"), &adminrpc.StoreRecoverRequest{Force: true, Keep: keep}, rpc.Peer("x")); err != nil {
				t.Fatal(err)
			}
			c.awaitHealthy()
			c.verify(stale)
			if values, err := c.load("x", "only the majority has it"); err != nil || (values[0].Record.Version == 0) != (keep == stale) {
				t.Errorf("after keeping %s: %+v, %v", keep, values, err)
			}
		})
	}
}

// slowCopies makes a copy of the store take about 20 s.
func (c *cluster) slowCopies(via string, to ...string) {
	for range 10 {
		if err := c.put(via, fmt.Sprint("large", c.keys.Add(1)), 200<<10); err != nil {
			c.t.Fatal(err)
		}
	}
	for _, name := range to {
		for _, from := range without([]string{"a", "b", "c", "d", "e", "f"}, name) {
			c.Shape(from, name, func(l *testcluster.Link) { l.Bandwidth = 100 << 10 })
		}
	}
}

func TestAutoscalerReplacesAllMachines(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		serveApp(c)
		c.create("a", "b", "c", "x")
		c.slowCopies("a", "d", "e", "f")
		for i, old := range []string{"a", "b", "c"} {
			next := []string{"d", "e", "f"}[i]
			c.start(next)
			c.awaitReady(next)
			err := c.Stop(old)
			if replaced := entryOf(c.status("x"), old).Node == ""; err != nil { // The other two complete the copy.
				t.Errorf("%s was replaced: %t, and Stop has returned %v", old, replaced, err)
			} else if i == 0 && replaced {
				t.Error("the copy was too fast for this test")
			}
			c.setDisk(old, nil)
			c.awaitHealthy() // the learner goes on copying
		}
		c.verify("x")
	})
}

func TestStopWithoutLeaderFailsBesideSpare(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		voters := c.create("a", "b", "c", "d")
		c.crash(voters[:2]...)
		if err := c.Stop(voters[2]); !errors.Is(err, node.ErrStateLeft) {
			t.Errorf("got %v", err)
		}
	})
}

func TestDrainMovesTheCopy(t *testing.T) {
	for _, replicas := range []int{1, 3} {
		subScenario(t, replicas, func(t *testing.T, c *cluster) {
			c.cfg.Replicas = replicas
			leader := c.create(append([]string{"a", "b", "c"}[:replicas:replicas], "x")...)[0]
			drain := func() error {
				_, err := admin.Drain.Call(t.Context(), c.Node("x"), nil, rpc.Peer(leader))
				return err
			}
			wantText(t, fmt.Sprint(drain()), "no spare")
			c.slowCopies("x", "d")
			c.start("d")
			c.Agree()
			if err := drain(); err != nil {
				t.Fatal(err)
			}
			c.crash(leader)
			isOtherWarning := func(w admin.Warning) bool { return w.Type != admin.MemberSilent || w.Node != leader }
			if s := c.status("x"); s.Tolerates != replicas/2 || slices.ContainsFunc(s.Warnings, isOtherWarning) {
				t.Errorf("status: %+v", s)
			}
			c.verify("x")
		})
	}
}

func TestRestartedVoterIsReadyOnceItHasCaughtUp(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		serveApp(c)
		voters := c.create("a", "b", "c")
		c.crash(voters[2])
		c.slowCopies(voters[0], voters[2])
		c.start(voters[2])
		time.Sleep(5 * time.Second)
		c.wantNotReady(voters[2], "not caught up")
		if c.awaitReady(voters[2]); c.status(voters[0]).Tolerates != 1 {
			t.Error("it is ready too early")
		}
	})
}
