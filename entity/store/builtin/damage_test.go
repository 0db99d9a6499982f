package builtin_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/internal/storage/backup"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/rpc"
)

// rot flips a bit where a node's file last has the text.
func (c *cluster) rot(name, text string) {
	c.t.Helper()
	at := bytes.LastIndex(c.disk(name).Get(stateFile), []byte(text))
	if at < 0 {
		c.t.Fatalf("%s does not have %q", name, text)
	}
	c.disk(name).Flip(stateFile, int64(at+len(text)-1), 0x10)
}

func (c *cluster) scrub(via string) *admin.StoreStatusReply {
	c.t.Helper()
	status, err := adminrpc.StoreVerify.Call(c.t.Context(), c.Node(via), nil, rpc.Peer(via))
	if err != nil {
		c.t.Fatal(err)
	}
	return status
}

// saveAll waits for a checkpoint on each replica.
func saveAll() { time.Sleep(61 * time.Second) }

// putRows writes three rows of an entity.
func (c *cluster) putRows(key, suffix string) {
	change := store.Change{Entity: entityID(key), Version: c.acked[key], Op: store.Put, State: []byte(key)}
	for _, row := range []string{"1", "2", "3"} {
		change.Rows = append(change.Rows, store.Row{Key: key + "-row" + row, Value: []byte(key + "-value" + row + suffix)})
	}
	outcomes, err := c.store("x").Commit(c.t.Context(), []store.Txn{{Changes: []store.Change{change}}})
	if err != nil || outcomes[0].Err != nil {
		c.t.Fatal(outcomes, err)
	}
	c.acked[key] = outcomes[0].Version
}

// wantSalvage checks that a salvage has all acknowledged entities but the lost ones, and that many rows.
func (c *cluster) wantSalvage(rows int, lost ...string) {
	c.t.Helper()
	var file bytes.Buffer
	summary, missing, err := backup.Salvage(c.t.Context(), c.Node("a"), &file, rpc.Peer("a"))
	if err != nil || summary.Rows != rows || len(missing) != len(lost) {
		c.t.Fatalf("%d rows, and %q is missing: %v", summary.Rows, missing, err)
	}
	wantText(c.t, fmt.Sprint(missing), lost...)
	absent := maps.Clone(c.acked)
	_, _ = backup.Read(&file, func(it store.Item) error {
		if it.Record != nil && it.Record.Version == absent[it.Entity.Key] {
			delete(absent, it.Entity.Key)
		}
		return nil
	})
	if got := slices.Sorted(maps.Keys(absent)); !slices.Equal(got, lost) {
		c.t.Errorf("the backup lacks %q; want %q", got, lost)
	}
}

// A day has 20 s, because Raft's heartbeats take real time to simulate.
func TestBitsRotForAMonth(t *testing.T) {
	for seed := range uint64(testkit.Size(1, 20)) {
		subScenario(t, seed, func(t *testing.T, c *cluster) {
			c.day = 20 * time.Second
			voters := c.create("a", "b", "c", "x")
			random := rand.New(rand.NewPCG(seed, 1))
			stop := c.writer("x", time.Second)
			time.Sleep(c.day)
			for range testkit.Size(2, 10) {
				victim := c.disk(voters[random.IntN(3)])
				victim.Flip(stateFile, int64(random.IntN(len(victim.Get(stateFile)))), 1<<random.IntN(8))
				for end := time.Now().Add(3 * c.day); time.Now().Before(end); time.Sleep(time.Second) {
					if s := c.status("x"); s.Tolerates < 0 && s.Leader == "" {
						t.Fatalf("no majority: %+v", s)
					}
				}
			}
			// An age of 0 is either not reported, or read at the very instant of a scrub. So one reading is not enough.
			oldest := map[string]float64{}
			for end := time.Now().Add(3 * c.day); time.Now().Before(end); time.Sleep(time.Second) {
				for _, n := range c.status("x").Nodes {
					if n.Replica != "" {
						oldest[n.Node] = max(oldest[n.Node], n.ScrubAge)
					}
				}
			}
			for name, age := range oldest {
				if age == 0 || age > 2*c.day.Seconds() {
					t.Errorf("the last scrub of %s was up to %v seconds ago", name, age)
				}
			}
			if pause, s := stop(), c.scrub("x"); pause > 5*time.Second || len(s.Warnings) > 0 {
				t.Errorf("writes have paused for %v; the warnings are %v", pause, s.Warnings)
			}
			c.verify("x")
		})
	}
}

func TestDamageOnEachVoterFailsOnlyItsItems(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		voters := c.create("a", "b", "c", "x")
		for _, name := range voters {
			_ = c.put("x", "cold-"+name, 0)
		}
		saveAll()
		before := c.replicaIDs()
		for _, name := range voters {
			c.rot(name, "cold-"+name)
		}
		if s := c.scrub("x"); len(s.Warnings) != 4 || s.Warnings[0].Type != admin.NoWholeCopy || s.Warnings[3].Type != admin.NotCompared ||
			c.metric("a", `directory{condition="damaged"}`) != 1 {
			t.Errorf("%+v", s)
		}
		for range 2 { // also after a restart
			c.fill("x", 100)
			for _, name := range voters {
				if err := c.put("x", "cold-"+name, 0); !errors.Is(err, store.ErrDamaged) {
					t.Errorf("a write to a damaged entity: %v", err)
				}
			}
			c.crash(voters...)
			c.start(voters...)
		}
		c.fill("x", 1)
		if after := c.replicaIDs(); !maps.Equal(before, after) {
			t.Errorf("a copy was discarded: %v became %v", before, after)
		}
		stop := c.writer("x", time.Millisecond)
		_, _, _ = backup.Salvage(t.Context(), c.Node("b"), io.Discard, rpc.Peer("b"))
		stop()
		c.wantSalvage(0)
	})
}

func TestUnnoticedDamageElsewherePreventsARebuild(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		voters := c.create("a", "b", "c", "x")
		saveAll()
		before := c.replicaIDs()
		c.rot(voters[0], "key11")
		c.rot(voters[1], "key22")
		c.crash(voters[1])
		c.start(voters[1])
		c.await("x", "the whole voter to lead", func(s *admin.StoreStatusReply) bool { return s.Leader == voters[2] })
		c.verify("x")
		if after := c.replicaIDs(); !maps.Equal(before, after) {
			t.Errorf("a copy was discarded: %v became %v", before, after)
		}
		c.start("d")
		c.await("x", "the repair", func(s *admin.StoreStatusReply) bool { return len(s.Warnings) == 0 })
		c.verify("x")
	})
}

func TestReadThatFindsDamageSucceedsAtAnotherLeader(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		voters := c.create("a", "b", "c", "x")
		saveAll()
		c.rot(voters[0], "key11")
		c.fill("x", 100) // The model of the file notices with a checkpoint.
		c.verify("x")
		c.await("x", "the repair", func(s *admin.StoreStatusReply) bool { return len(s.Warnings) == 0 && s.Leader != voters[0] })
	})
}

func TestSalvageTakesOnlyTheSameVersionFromAStaleCopy(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		c.create("a", "b", "c", "x")
		c.putRows("same", "")
		c.putRows("changed", "old")
		saveAll()
		c.crash("c")
		c.fill("x", 1)
		c.putRows("changed", "new")
		saveAll()
		c.crash("a", "b")
		c.rot("c", "key11")
		for _, name := range []string{"a", "b"} {
			for _, text := range []string{"same-row2", "changed-value2", "key22"} {
				c.rot(name, text)
			}
		}
		c.start("a", "b", "c")
		c.Agree()
		c.wantSalvage(3, "changed")
	})
}

func TestExitFailsIfTheSpareStillNeedsTheVoter(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		c.create("a", "b", "c", "x")
		c.slowCopies("a", "d")
		c.start("d")
		c.Agree()
		c.stop("c")
		if err := c.Stop("b"); !errors.Is(err, node.ErrStateLeft) {
			t.Errorf("a stop that ends the majority: %v", err)
		}
	})
}
