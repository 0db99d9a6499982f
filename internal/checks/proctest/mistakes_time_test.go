//go:build process

package proctest

import (
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/mongotest"
	"github.com/meshnode/meshnode/internal/checks/pgtest"
)

func TestMistakeClocksAtBoot(t *testing.T) {
	t.Run("builtin", func(t *testing.T) { testDelaysSurvive(t, onBuiltin(t)) })
	t.Run("postgres", func(t *testing.T) { testDelaysSurvive(t, onPostgres(t)) })
}

func TestMongoClocksAtBoot(t *testing.T) {
	testDelaysSurvive(t, storeLocation{url: mongotest.ReplicaSet(t, 1).URL()})
}

// stopAll kills the nodes, and leaves the store without them for longer than a database keeps its time alone.
func stopAll(t *testing.T, nodes ...*process) {
	for _, p := range nodes {
		must(t, p.cmd.Process.Kill())
		<-p.done
	}
	time.Sleep(4 * time.Second)
}

// testDelaysSurvive restores a backup by force, and then restarts all nodes, two of them a year ahead.
func testDelaysSurvive(t *testing.T, where storeLocation) {
	c, cli := newStoreCluster(t, where, freeAddrs(t, 3)), &boxCluster{t: t}
	await := func(command string, status int, texts ...string) {
		t.Helper()
		cli.await(c.members[2], command, status, texts...)
	}
	armOnce := func() {
		for key := range 3 {
			await(fmt.Sprint("call alarm.Arm 1 --id once --key ", key), 0)
			if got := cli.await(c.members[2], fmt.Sprint("call alarm.Bump 0 --key ", key), 0); got[:2] != "3\n" {
				t.Fatalf("key %d has %s; want 3", key, got)
			}
		}
	}
	for i := range c.members {
		c.startMember(i)
	}
	await("store init --nodes 3", 0)
	for key := range 3 {
		await(fmt.Sprint("call alarm.Bump 2 --id first --key ", key), 0)
	}
	armOnce()
	await("workflow start approval run 0", 0)
	await("workflow show approval run", 0, "waiting")
	file := filepath.Join(t.TempDir(), "backup")
	await("store backup "+file, 0)
	await("store restore --force "+file, 0)

	stopAll(t, c.members...)
	c.startMember(0, "-skew", "8760h")
	c.startMember(1, "-skew", "8760h")
	c.startMember(2)
	await("store status", 1, "confirm-time")
	await("store confirm-time", 1, "correct the wrong ones")
	await("store can-stop node-1", 0)
	armOnce()
	await("workflow signal approval run ok 0", 0)
	await("call approval.Result {} --key run", 0, "true")
}

func TestMistakeLongStop(t *testing.T) {
	restart := func(t *testing.T, flags ...string) (*boxCluster, *process) {
		c, addr := &boxCluster{t: t}, freeAddrs(t, 1)[0]
		flags = append(flags, "--max-downtime", "1s")
		p := c.start("node", addr, nil, flags...)
		c.await(p, "store init --nodes 1", 0)
		c.await(p, `call box.Add {"n":1} --key k`, 0)
		stopAll(t, p)
		c.seeds = nil
		return c, c.start("node", addr, nil, flags...)
	}
	t.Run("an operator confirms", func(t *testing.T) {
		c, p := restart(t, "--store", "builtin", "--store-replicas", "1", "--data-dir", t.TempDir())
		t.Log(c.await(p, "store status", 1, "confirm-time", "are late by"))
		c.await(p, "store confirm-time", 0, "confirmed the clocks")
		c.await(p, "store status", 0, "are late by")
	})
	t.Run("the database confirms", func(t *testing.T) {
		c, p := restart(t, "--store", pgtest.Start(t).URL())
		c.await(p, "store status", 0, "are late by")
	})
}
