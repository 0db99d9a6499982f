//go:build process && linux

package mistakes

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/internal/checks/pgtest"
	"github.com/meshnode/meshnode/entity/tests/entityfixture"
	"github.com/meshnode/meshnode/entity/tests/workload"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/tests/fixture"
)

func boxConfig(store fixture.Store) fixture.Config {
	return fixture.Config{App: workload.BoxApp(), Store: store, Flags: []string{"--profile", "lan"}, Env: []string{"GOMAXPROCS="}}
}

func addToAll(t *testing.T, n *fixture.Node, want int) {
	t.Helper()
	for key := range 30 {
		workload.AddToBox(t, n, key, `{"n":1}`, want)
	}
}

// startOnPostgres starts three nodes without data directories. Later nodes get no store.
func startOnPostgres(t *testing.T, url string) *fixture.Cluster {
	c := fixture.NewCluster(t, boxConfig(fixture.Store{}))
	for range 3 {
		c.Add("--store", url).Await("health --ready", 0)
	}
	c.Node(0).Await("store init", 0)
	c.Node(0).Await("ring --service box", 0, "node-3")
	return c
}

func TestMistakeWrongStore(t *testing.T) {
	db := pgtest.Start(t)
	c := startOnPostgres(t, db.URL())
	first := c.Node(0)
	id := strings.Fields(first.Await("store status", 0))[1]
	entityfixture.InitPostgres(t, db.URL(), "other")
	addToAll(t, first, 1)
	for i, mistake := range []struct{ flags, reason string }{
		{"", "this node has no store, while the store is " + id},
		{"--store " + db.URL() + " --store-schema other", id + " on node-1, node-2, node-3"},
		{"--store " + db.URL() + " --store-schema typo", "the store does not exist"},
		{"--store " + strings.Replace(db.URL(), "postgres@", "nobody@", 1), "other members can use the store"},
		{"--entity box:memory", "--entity box:memory"},
	} {
		wrong := c.Add(strings.Fields(mistake.flags)...)
		t.Log(wrong.Await("health --ready", 1, mistake.reason))
		addToAll(t, wrong, 2+2*i)
		if i == 2 {
			wrong.Await("store init", 1, "is bound to the store "+id)
			t.Log(first.Await("store status", 1, wrong.Name+" is not ready"))
		}
		wrong.Signal(syscall.SIGTERM)
		wrong.Wait()
		addToAll(t, first, 3+2*i)
	}
}

func TestMistakeRefusedSchema(t *testing.T) {
	db := pgtest.Start(t)
	c := startOnPostgres(t, db.URL())
	addToAll(t, c.Node(0), 1)
	for _, n := range c.Nodes() {
		n.Signal(syscall.SIGTERM)
		n.Wait()
	}
	db.Query("ALTER SCHEMA meshnode RENAME TO renamed")
	const contents = `SELECT md5(string_agg(query_to_xml(format('TABLE %I.%I', schemaname, tablename), true, false, '')::text, '' ORDER BY tablename))
		FROM pg_tables WHERE schemaname IN ('meshnode', 'renamed')`
	before := db.Query(contents)

	n := fixture.NewCluster(t, boxConfig(fixture.Store{})).Add("--store", db.URL(), "--store-schema", "renamed")
	n.Await("health --ready", 1, "the schema was renamed")
	n.Await(`call box.Add {"n":1} --key 0 --timeout 2s`, 1, "the schema was renamed")
	n.Await("store init", 1, "the schema was renamed")
	n.Await("health --ready", 1, "the schema was renamed")
	if db.Query(contents) != before {
		t.Error("the node has changed the tables")
	}
}

func TestMistakeDatabaseClock(t *testing.T) {
	db := pgtest.Start(t)
	jump := entityfixture.FakeClock(t, db)
	node := startOnPostgres(t, db.URL()).Node(0)
	workload.AddToBox(t, node, "kept", `{"n":1,"after":"1h"}`, 1, "--id once")
	for _, step := range []struct{ offset, status string }{{"+1d", "the database is 24h0m0s ahead"}, {"+0", "agree"}, {"-1y", "behind"}, {"+0", "agree"}} {
		jump(step.offset)
		key, began := fmt.Sprint("timer", time.Now().UnixNano()), time.Now()
		workload.AddToBox(t, node, key, `{"n":1,"after":"4s"}`, 1)
		node.Await(`call box.Add {"n":0} --key `+key, 0, "2\n")
		if took := time.Since(began); took < 4*time.Second {
			t.Errorf("at %s, a delay of 4s took %v", step.offset, took)
		}
		node.Await("store status", 0, step.status)
		workload.AddToBox(t, node, "kept", `{"n":1,"after":"1h"}`, 1, "--id once")
		workload.AddToBox(t, node, "kept", `{"n":0}`, 1)
	}
}

// Three machines are replaced without regard to their exit status, and then three more with drain. A copy
// of 20 MiB takes over 20 s.
func TestMistakeReplacingMachines(t *testing.T) {
	fixture.InNetwork(t, func(network *fixture.Network) {
		cfg := boxConfig(fixture.Builtin)
		cfg.Network = network
		c := fixture.NewCluster(t, cfg)
		addMachine := func() {
			n := c.Add()
			if len(c.Nodes()) > 3 {
				fixture.MustExecute(t, "tc", "qdisc", "add", "dev", n.Host.Link, "root", "tbf", "rate", "8mbit", "burst", "32kb", "latency", "50ms")
			}
			n.Await("health --ready", 0)
		}
		for range 3 {
			addMachine()
		}
		c.Node(0).Await("store init --nodes 3", 0)
		for key := range 40 {
			workload.AddToBox(t, c.Node(0), key, `{"n":1,"bytes":524288}`, 1)
		}
		for i := range 3 {
			addMachine()
			c.Node(i).Signal(syscall.SIGTERM)
			status := c.Node(i).Wait()
			if t.Logf("%s has exited with status %d", c.Node(i).Name, status); i == 0 && (status != 0 || !strings.Contains(c.Node(0).Log.String(), "keep this data directory")) {
				t.Error("it has not left the copy to the others, with a warning")
			}
		}
		c.Node(5).Await("store status", 0, "3 of 3")
		c.Node(5).Await("store can-stop node-4 node-5", 1)
		addMachine()
		c.Node(5).MustRun("drain node-4")
		c.Node(3).Kill()
		t.Log(c.Node(5).Await("store status", 0, "3 of 3"))
		addToAll(t, c.Node(5), 2)
	})
}

func TestMistakeFullDisks(t *testing.T) {
	fixture.InNetwork(t, func(network *fixture.Network) {
		cfg := boxConfig(fixture.Builtin)
		cfg.Network = network
		cfg.DiskMiB = 100
		c := fixture.StartCluster(t, 3, cfg)
		node := c.Node(0)
		dirs := []string{c.Node(0).Dir, c.Node(1).Dir, c.Node(2).Dir}
		const request = `{"n":1,"bytes":524288}`
		keys := 0
		for ; keys < 200; keys++ {
			if r := node.Run(fmt.Sprintf("call box.Add %s --key %d", request, keys)); r.Status != 0 {
				t.Logf("after %d MiB: %s", keys/2, r.Output())
				break
			}
		}
		t.Log(node.Await("store status", 1, "3 of 3", "nearly full"))
		for _, dir := range dirs { // another program takes the rest
			fixture.Execute(t, "dd", "if=/dev/zero", "of="+dir+"/other", "bs=100M", "count=1")
		}
		node.Await(`call box.Add {"n":0} --key 0`, 0, "1\n")
		node.Await("store backup "+filepath.Join(t.TempDir(), "backup"), 0, fmt.Sprint(keys, " entities"))
		for key := 2; key < keys; key++ {
			node.Await(fmt.Sprint("call box.Delete --key ", key), 0)
		}
		for _, dir := range dirs {
			_ = os.Remove(dir + "/other")
		}
		node.Await("store compact", 0)
		t.Log(node.Await("store status", 0, "3 of 3"))
		if info, err := os.Stat(dirs[1] + "/store/state.db"); err != nil || info.Size() > 20<<20 {
			t.Errorf("the file has not shrunk: %v, %v", info, err)
		}
		for _, dir := range dirs {
			fixture.Must(t, os.RemoveAll(dir+"/store"))
		}
		for _, dir := range dirs {
			testkit.EventuallyWithReason(t, testkit.Timeout, func() bool { _, err := os.Stat(dir + "/store/state.db"); return err == nil }, func() string { return "the file is not written again" })
		}
		workload.AddToBox(t, node, 1, request, 2)
	})
}
