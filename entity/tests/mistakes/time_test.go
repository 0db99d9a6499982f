//go:build process && linux

package mistakes

import (
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/internal/checks/pgtest"
	"github.com/meshnode/meshnode/entity/tests/entityfixture"
	"github.com/meshnode/meshnode/tests/fixture"
)

func TestMistakeClocksAtBoot(t *testing.T) {
	t.Run("builtin", func(t *testing.T) { testDelaysSurvive(t, fixture.Builtin) })
	t.Run("postgres", func(t *testing.T) { testDelaysSurvive(t, entityfixture.Postgres(t)) })
	t.Run("mongodb", func(t *testing.T) { testDelaysSurvive(t, entityfixture.MongoDB(t)) })
}

// stopAll kills the nodes, and leaves the store without them for longer than a database keeps its time alone.
func stopAll(nodes ...*fixture.Node) {
	for _, p := range nodes {
		p.Kill()
	}
	time.Sleep(4 * time.Second)
}

// testDelaysSurvive restores a backup by force, and then restarts all nodes, two of them a year ahead.
func testDelaysSurvive(t *testing.T, where fixture.Store) {
	c := fixture.StartCluster(t, 3, fixture.Config{Worker: []string{entityfixture.Worker(t, "entityworker")}, Store: where})
	await := c.Node(2).Await
	armOnce := func() {
		for key := range 3 {
			await(fmt.Sprint("call alarm.Arm 1 --id once --key ", key), 0)
			if got := await(fmt.Sprint("call alarm.Bump 0 --key ", key), 0); got[:2] != "3\n" {
				t.Fatalf("key %d has %s; want 3", key, got)
			}
		}
	}
	for key := range 3 {
		await(fmt.Sprint("call alarm.Bump 2 --id first --key ", key), 0)
	}
	armOnce()
	await("workflow start approval run 0", 0)
	await("workflow show approval run", 0, "waiting")
	file := filepath.Join(t.TempDir(), "backup")
	await("store backup "+file, 0)
	await("store restore --force "+file, 0)

	stopAll(c.Nodes()...)
	for _, n := range c.Nodes()[:2] {
		n.Flags = []string{"-skew", "8760h"}
		n.Start()
	}
	c.Node(2).Start()
	await("store status", 1, "confirm-time")
	await("store confirm-time", 1, "correct the wrong ones")
	await("store can-stop node-1", 0)
	armOnce()
	await("workflow signal approval run ok 0", 0)
	await("call approval.Result {} --key run", 0, "true")
}

func TestMistakeLongStop(t *testing.T) {
	restart := func(t *testing.T, flags ...string) *fixture.Node {
		p := fixture.NewCluster(t, boxConfig(fixture.Store{})).Add(append(flags, "--max-downtime", "1s")...)
		p.Await("store init --nodes 1", 0)
		p.Await(`call box.Add {"n":1} --key k`, 0)
		stopAll(p)
		p.Start()
		return p
	}
	t.Run("an operator confirms", func(t *testing.T) {
		p := restart(t, "--store", "builtin", "--store-replicas", "1", "--data-dir", t.TempDir())
		t.Log(p.Await("store status", 1, "confirm-time", "are late by"))
		p.Await("store confirm-time", 0, "confirmed the clocks")
		p.Await("store status", 0, "are late by")
	})
	t.Run("the database confirms", func(t *testing.T) {
		p := restart(t, "--store", pgtest.Start(t).URL())
		p.Await("store status", 0, "are late by")
	})
}
