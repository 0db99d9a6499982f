//go:build process

package proctest

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/node/adminrpc"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/rpc"
)

// handoffCounters is the number of entities in the tests of this file. Counter i has the value i+1.
const handoffCounters = 600

// handoffCluster is a cluster of entity workers. Calls enter through its first member.
type handoffCluster struct {
	cluster
	addrs []string // one for each member, and one for a member that joins later
	args  []string
	first *client.Client
}

// startHandoffCluster makes the test parallel, starts the members and sets all counters.
func startHandoffCluster(t *testing.T, members int, args ...string) *handoffCluster {
	t.Helper()
	c := &handoffCluster{cluster: cluster{t: t}, addrs: freeAddrs(t, members+1), args: args}
	t.Parallel() // after freeAddrs, which is not safe for concurrent use
	for range members {
		c.addWorker()
	}
	c.waitConverged(members)
	c.first = c.client(c.members[0])
	if wrong := c.bumpAll(func(i int) int { return i + 1 }); wrong > 0 {
		t.Fatalf("%d counters could not be set", wrong)
	}
	return c
}

func (c *handoffCluster) addWorker() {
	i := len(c.members)
	p := &process{name: fmt.Sprint("node-", i+1), addr: c.addrs[i], log: &testkit.Log{}, done: make(chan struct{})}
	p.cmd = exec.Command(entityWorker, append([]string{"-name", p.name, "-bind", p.addr}, c.args...)...)
	if i > 0 {
		p.cmd.Args = append(p.cmd.Args, "-join", c.addrs[0])
	}
	p.cmd.Stderr, p.cmd.Env = p.log, append(os.Environ(), "GOMAXPROCS=1")
	p.launch(c.t)
	c.members = append(c.members, p)
}

func (c *handoffCluster) signal(p *process, sig syscall.Signal) {
	if err := p.cmd.Process.Signal(sig); err != nil {
		c.t.Errorf("%v to %s: %v", sig, p.name, err)
	}
}

// bumpAll increments all counters concurrently and returns how many end up with an unexpected
// value.
func (c *handoffCluster) bumpAll(by func(i int) int) int64 {
	var wrong atomic.Int64
	var calls sync.WaitGroup
	for i := range handoffCounters {
		calls.Go(func() {
			got, err := bump.Call(c.t.Context(), c.first, new(by(i)), rpc.Key(counterKey(i)), rpc.Timeout(testkit.Timeout))
			if (err != nil || *got != i+1) && wrong.Add(1) == 1 && err != nil {
				c.t.Logf("%s: %v", counterKey(i), err)
			}
		})
	}
	calls.Wait()
	return wrong.Load()
}

func (c *handoffCluster) wantCounters(when string) {
	c.t.Helper()
	if wrong := c.bumpAll(func(int) int { return 0 }); wrong > 0 {
		c.t.Errorf("%s: %d of %d counters are lost or do not answer", when, wrong, handoffCounters)
	}
}

// awaitOwners waits until the table of the first member has that many owners.
func (c *handoffCluster) awaitOwners(want int) {
	c.t.Helper()
	testkit.EventuallyWithReason(c.t, testkit.Timeout, func() bool {
		reply, err := adminrpc.Ping.Call(c.t.Context(), c.first, &adminrpc.PingRequest{})
		return err == nil && reply.Owners == want
	}, func() string { return fmt.Sprintf("the first member does not have %d owners", want) })
}

func TestEntityLeaveAfterFalseDeath(t *testing.T) {
	c := startHandoffCluster(t, 3)
	frozen := c.members[2]
	c.signal(frozen, syscall.SIGSTOP)
	resume := time.After(12 * time.Second)
	c.awaitOwners(2)
	<-resume
	c.signal(frozen, syscall.SIGCONT)
	c.waitConverged(3)
	c.signal(frozen, syscall.SIGTERM)
	if status := frozen.waitExit(t); status != 0 {
		t.Errorf("%s exited with status %d", frozen.name, status)
	}
	c.wantCounters("after the leave")
}

// With the profile local, a 2 s freeze would get the member declared dead.
func TestEntityJoinWithFrozenOwner(t *testing.T) {
	c := startHandoffCluster(t, 3, "-profile", "lan")
	frozen := c.members[2]
	c.signal(frozen, syscall.SIGSTOP)
	defer time.AfterFunc(2*time.Second, func() { c.signal(frozen, syscall.SIGCONT) }).Stop()
	c.addWorker()
	c.awaitOwners(4)
	c.wantCounters("during the join")
	c.waitConverged(4)
	c.wantCounters("after the join")
}

// The drain timeout expires long before the profile lan declares the frozen member dead.
func TestEntityExitStatusIfStateStaysBehind(t *testing.T) {
	c := startHandoffCluster(t, 2, "-profile", "lan", "-drain-timeout", "500ms")
	frozen, leaver := c.members[0], c.members[1]
	c.signal(frozen, syscall.SIGSTOP)
	c.signal(leaver, syscall.SIGTERM)
	if status := leaver.waitExit(t); status != 1 {
		t.Errorf("%s exited with status %d; want 1", leaver.name, status)
	}
	lines := strings.Split(strings.TrimSpace(leaver.log.String()), "\n")
	if last := lines[len(lines)-1]; !strings.Contains(last, `"error":`) || !strings.Contains(last, "counter") {
		t.Errorf("the error of Run does not name the service whose state stayed behind: %s", last)
	}
}
