//go:build process

package proctest

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/pgtest"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
)

// These types mirror the log entity of command entityworker, which documents them.
type (
	logState struct{ IDs []uint64 }
	logEntry struct {
		ID, Child uint64
		To        string
		Delay     time.Duration
	}
)

const poisonStatus = 42

var (
	appendLog = rpc.NewMethod[logEntry, int]("log.Append")
	readLog   = rpc.NewMethod[struct{}, logState]("log.Read")
	poisonLog = rpc.NewMethod[struct{}, struct{}]("log.Poison")
)

// storeCluster is a cluster of entityworker processes on PostgreSQL, plus an in-process observer.
// Member i always has the address addrs[i]. Only the test's goroutine starts and stops processes.
type storeCluster struct {
	t       *testing.T
	db      *pgtest.Server
	url     string // of db, for the members
	addrs   []string
	hosts   []*host // of the members; nil on loopback
	members []*process
	n       *node.Node
}

// start starts the members, and the observer on the given address.
func (c *storeCluster) start(observer string) {
	c.t.Helper()
	c.members = make([]*process, len(c.addrs))
	for i := range c.addrs {
		c.startMember(i)
	}
	n, err := node.New(node.Config{
		Name: "load", Bind: observer, Seeds: c.addrs, Cluster: "entities", Profile: membership.Local, Observer: true,
		Limits: node.Limits{Damping: -1},
	})
	if err != nil {
		c.t.Fatal(err)
	}
	c.n = n
	c.t.Cleanup(n.Close)
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Minute)
	defer cancel()
	if err := n.Start(ctx); err != nil {
		c.t.Fatal(err)
	}
	eventually(c.t, time.Minute, func() bool { return n.TableOf("log").Len() == len(c.addrs) },
		func() string { return fmt.Sprintf("%d members own logs", n.TableOf("log").Len()) })
}

func (c *storeCluster) startMember(i int) {
	c.t.Helper()
	p := &process{name: fmt.Sprint("node-", i+1), addr: c.addrs[i], log: &testkit.Log{}, done: make(chan struct{})}
	args := []string{entityWorker, "-name", p.name, "-bind", p.addr, "-join", strings.Join(c.addrs, ","), "-store", c.url}
	if c.hosts != nil {
		args = append([]string{"ip", "netns", "exec", c.hosts[i].ns}, args...)
	}
	p.cmd = exec.Command(args[0], args[1:]...)
	p.cmd.Stderr, p.cmd.Env = p.log, append(os.Environ(), "GOMAXPROCS=1", "PGPASSWORD="+pgtest.Password)
	p.launch(c.t)
	c.members[i] = p
}

// restartExited restarts the members that have exited, and returns how many. It fails the test
// unless their exit status is one of those allowed; -1 means a signal.
func (c *storeCluster) restartExited(allowed ...int) (restarted int) {
	c.t.Helper()
	for i, p := range c.members {
		select {
		case <-p.done:
			if status := p.cmd.ProcessState.ExitCode(); !slices.Contains(allowed, status) {
				c.t.Fatalf("%s exited with status %d", p.name, status)
			}
			c.startMember(i)
			restarted++
		default:
		}
	}
	return restarted
}

// messages counts the durable calls and timers that have a status.
func (c *storeCluster) messages(status store.Status) int {
	n, err := strconv.Atoi(c.db.Query(fmt.Sprintf("SELECT count(*) FROM meshnode.messages WHERE status = %d", status)))
	if err != nil {
		c.t.Fatal(err)
	}
	return n
}

// inPrivateNetwork reports whether the test runs in a network namespace of its own. If not, it runs
// the test again in one, and the caller must return.
func inPrivateNetwork(t *testing.T) bool {
	t.Helper()
	if os.Getenv("PROCTEST_NETNS") != "" {
		return true
	}
	timeout := time.Duration(0)
	if deadline, ok := t.Deadline(); ok {
		timeout = time.Until(deadline) * 9 / 10
	}
	cmd := exec.Command("unshare", "--net", os.Args[0], "-test.v", "-test.run=^"+t.Name()+"$", "-test.timeout="+timeout.String())
	cmd.Env = append(os.Environ(), "PROCTEST_NETNS=1", "PROCTEST_PROGRAMS="+filepath.Dir(entityWorker))
	out, err := cmd.CombinedOutput()
	t.Logf("in a network namespace:\n%s", out)
	if err != nil {
		t.Error(err)
	}
	return false
}

// attach connects the test's own namespace to the network, and returns its address. See
// inPrivateNetwork.
func (w *virtualNetwork) attach() string {
	w.t.Helper()
	const ip = "10.77.0.254"
	w.run("ip", "link", "add", "eth0", "type", "veth", "peer", "name", "p0", "netns", w.hub)
	w.run("ip", "-n", w.hub, "link", "set", "p0", "master", "br0", "up")
	w.run("ip", "addr", "add", ip+"/24", "dev", "eth0")
	w.run("ip", "link", "set", "eth0", "up")
	w.run("ip", "link", "set", "lo", "up")
	return ip
}
