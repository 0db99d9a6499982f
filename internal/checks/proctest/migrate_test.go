//go:build process && unix

package proctest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/mongotest"
	"github.com/meshnode/meshnode/internal/checks/pgtest"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store/mongodb"
)

func TestUpgradeKeepsServingInAMigration(t *testing.T) { migrateUnderLoad(t, "builtin") }

func TestUpgradeKeepsServingInAMigrationOnPostgres(t *testing.T) {
	t.Setenv("PGPASSWORD", pgtest.Password)
	migrateUnderLoad(t, onPostgres(t).url)
}

func TestMongoKeepsServingInAMigration(t *testing.T) {
	url := mongotest.ReplicaSet(t, 1).URL()
	db, err := mongodb.Open(t.Context(), mongodb.Config{URL: url})
	must(t, err)
	defer db.Close()
	must(t, db.Init(t.Context()))
	migrateUnderLoad(t, url)
}

// migrateUnderLoad deploys a new schema, migrates to it, and kills the node that runs the job. The command has dialed
// that node too.
func migrateUnderLoad(t *testing.T, store string) {
	c := startUsers(t, store)
	load := &userLoad{t: t, client: c.caller, users: int(envUint("MIGRATE_ENTITIES", 10_000))}
	load.seed()
	stop := load.start()
	defer stop()
	for i := range c.members {
		c.upgrade(i)
	}
	baselineCalls := min(load.users/10, maxBaselineCalls)
	load.await(baselineCalls / 4) // the connections and the apps warm up
	deployed := time.Now()
	load.await(baselineCalls)

	var owner string
	c.migration(rpc.AnsweredBy(&owner))
	began := time.Now()
	command := &process{name: "migrate", log: &testkit.Log{}, done: make(chan struct{})}
	command.cmd = exec.Command(daemon, "entity", "migrate", "user", "--addr", c.member(owner).addr)
	command.cmd.Stdout, command.cmd.Stderr = command.log, command.log
	command.launch(t)
	job := c.awaitVisited(load.users / 3)
	if job.Status != entityrpc.Running {
		t.Fatalf("the migration has ended before the kill: %+v; if it has completed, raise MIGRATE_ENTITIES", job)
	}
	killed := time.Now()
	c.member(job.Node).kill()
	last := c.awaitVisited(2 * load.users)
	ended := time.Now()
	if status := command.waitExit(t); status != 0 || last.Node == job.Node {
		t.Errorf("the command's status is %d, after the kill of %s and the migration %+v", status, job.Node, last)
	}
	stop()

	t.Logf("killed %s at %d entities; the command printed:\n%s", job.Node, job.Visited, command.log)
	t.Logf("migrated %d entities in %v: %.0f per second", load.users, ended.Sub(began), float64(load.users)/ended.Sub(began).Seconds())
	load.reportLatency(deployed, began, killed, ended)
	load.checkMigrated()
}

// userCluster runs testdata/users.py on three nodes.
type userCluster struct {
	cluster
	store  string
	dir    string
	addrs  []string
	caller *client.Client
}

func startUsers(t *testing.T, store string) *userCluster {
	c := &userCluster{cluster: cluster{t: t}, store: store, dir: t.TempDir(), addrs: freeAddrs(t, 3)}
	c.members = []*process{c.run(0, "1", "--bootstrap"), c.run(1, "1"), c.run(2, "1")}
	if store == "builtin" {
		c.waitAppsHealthy()
		c.waitConverged(len(c.members))
		mustExecute(t, daemon, "store", "init", "--addr", c.addrs[0])
	}
	c.awaitReady()
	c.caller = c.client(c.members[0])
	return c
}

func (c *userCluster) run(i int, version string, flags ...string) *process {
	name := fmt.Sprint("node-", i+1)
	return start(c.t, name, c.addrs[i], append(flags, "--profile", "lan", "--join", strings.Join(c.addrs, ","),
		"--store", c.store, "--data-dir", filepath.Join(c.dir, name),
		"--", "env", "VERSION="+version, "PYTHONPATH=../../../sdk/python", "python3", "-B", "testdata/users.py")...)
}

func (c *userCluster) awaitReady() {
	c.waitAppsHealthy()
	c.waitConverged(len(c.members))
	cli := &boxCluster{t: c.t}
	for _, p := range c.members {
		cli.await(p, "health --ready", 0)
	}
	if c.store == "builtin" {
		cli.await(c.members[0], "store status", 0, "3 of 3 are healthy")
	}
}

func (c *userCluster) upgrade(i int) {
	p := c.members[i]
	sendSignal(c.t, p.cmd.Process.Pid, syscall.SIGTERM)
	if status := p.waitExit(c.t); status != 0 {
		c.t.Fatalf("%s exited with status %d", p.name, status)
	}
	c.members[i] = c.run(i, "2")
	c.awaitReady()
}

func (c *userCluster) member(name string) *process {
	return c.members[slices.IndexFunc(c.members, func(p *process) bool { return p.name == name })]
}

func (c *userCluster) migration(opts ...rpc.CallOption) (job *entityrpc.Migration) {
	req := &entityrpc.MigrateRequest{Action: entityrpc.MigrateStatus}
	testkit.EventuallyNoError(c.t, testkit.Timeout, "the migration's status", func() (err error) {
		job, err = entityrpc.Migrate("user").Call(c.t.Context(), c.caller, req, append(opts, rpc.Key(""))...)
		return err
	})
	return job
}

// awaitVisited returns the migration once it has visited n entities, or has ended. Only a stall times out.
func (c *userCluster) awaitVisited(n int) *entityrpc.Migration {
	var visited int64
	advanced := time.Now()
	for tick := time.Tick(100 * time.Millisecond); ; <-tick {
		switch job := c.migration(); {
		case job.Visited >= int64(n), job.Status == entityrpc.Completed, job.Status == entityrpc.Stopped:
			return job
		case job.Visited > visited:
			visited = job.Visited
			advanced = time.Now()
		case time.Since(advanced) > testkit.Timeout:
			c.t.Fatalf("the migration has stalled: %+v", job)
		}
	}
}

func TestSidecarDevMigratesAfterEachRestart(t *testing.T) {
	const app = `from meshnode import Entity, serve
kinds = [Entity(storage, state={"n": 0}, storage=storage, %s) for storage in ("durable", "memory")]
for kind in kinds:
    kind.method("Set")(lambda ctx: ctx.state.update(n=1))
serve(*kinds)
`
	sdk, err := filepath.Abs("../../../sdk/python")
	must(t, err)
	t.Setenv("PYTHONPATH", sdk)
	dir := t.TempDir()
	save := func(options string) {
		must(t, os.WriteFile(filepath.Join(dir, "app.py"), fmt.Appendf(nil, app, options), 0o600))
	}
	save("schema=1")
	dev := &process{name: "dev", addr: consecutiveFreeAddrs(t, 2)[0], log: &testkit.Log{}, done: make(chan struct{})}
	_, port, _ := strings.Cut(dev.addr, ":")
	dev.cmd = exec.Command(daemon, "dev", "-n", "2", "--base-port", port, "--profile", "lan", "--app-command", "python3 -B app.py",
		"--watch", ".", "--data-dir", "data", "--log-dir", "logs")
	dev.cmd.Dir = dir
	dev.cmd.Stdout, dev.cmd.Stderr = dev.log, dev.log
	dev.launch(t)
	awaitMatch(t, "Entities: durable, memory", dev.log.String)
	cli := &boxCluster{t: t}
	kinds := []string{"durable", "memory"}
	for _, kind := range kinds {
		cli.await(dev, "call "+kind+".Set --key alice", 0)
	}

	save(`schema=2, migrate=lambda old, _: {"total": old["typo"]}`)
	for _, kind := range kinds {
		awaitMatch(t, kind+" has completed: 1 visited, 0 converted, 1 failed\n  alice: ", dev.log.String)
	}
	save(`schema=2, migrate=lambda old, _: {"total": old["n"]}`)
	for _, kind := range kinds {
		awaitMatch(t, kind+" has completed: 1 visited, 1 converted, 0 failed", dev.log.String)
		cli.await(dev, "entity show "+kind+" alice", 0, `"total": 1`)
	}
	sendSignal(t, dev.cmd.Process.Pid, syscall.SIGTERM)
	if status := dev.waitExit(t); status != 0 {
		t.Errorf("dev exited with status %d", status)
	}
}
