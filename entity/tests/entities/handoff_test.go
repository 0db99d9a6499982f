//go:build process && linux

package entities

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/tests/entityfixture"
	"github.com/meshnode/meshnode/entity/tests/workload"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/tests/fixture"
)

// handoffCounters is the number of entities in the tests of this file. Counter i has the value i+1.
const handoffCounters = 600

// numberedCounters calls the counters of entity workers through the first of them.
type numberedCounters struct {
	*entityfixture.Cluster
	first *client.Client
}

func startWorkers(t *testing.T, size int, flags ...string) *entityfixture.Cluster {
	return entityfixture.StartCluster(t, size, fixture.Config{Worker: []string{entityfixture.Worker(t, "entityworker")}, Flags: flags})
}

// startNumberedCounters makes the test parallel, starts the members and sets all counters.
func startNumberedCounters(t *testing.T, members int, flags ...string) *numberedCounters {
	t.Helper()
	t.Parallel()
	c := &numberedCounters{Cluster: startWorkers(t, members, flags...)}
	c.first = c.Node(0).Client()
	if wrong := c.bumpAll(func(i int) int { return i + 1 }); wrong > 0 {
		t.Fatalf("%d counters could not be set", wrong)
	}
	return c
}

// bumpAll increments all counters concurrently and returns how many end up with an unexpected
// value.
func (c *numberedCounters) bumpAll(by func(i int) int) int64 {
	var wrong atomic.Int64
	var calls sync.WaitGroup
	for i := range handoffCounters {
		calls.Go(func() {
			got, err := workload.Bump.Call(c.T.Context(), c.first, new(by(i)), rpc.Key(workload.CounterKey(i)), rpc.Timeout(testkit.Timeout))
			if (err != nil || *got != i+1) && wrong.Add(1) == 1 && err != nil {
				c.T.Logf("%s: %v", workload.CounterKey(i), err)
			}
		})
	}
	calls.Wait()
	return wrong.Load()
}

func (c *numberedCounters) wantCounters(when string) {
	c.T.Helper()
	if wrong := c.bumpAll(func(int) int { return 0 }); wrong > 0 {
		c.T.Errorf("%s: %d of %d counters are lost or do not answer", when, wrong, handoffCounters)
	}
}

// awaitTableSize waits until the table of the first member has that many owners.
func (c *numberedCounters) awaitTableSize(want int) {
	c.T.Helper()
	testkit.EventuallyWithReason(c.T, testkit.Timeout, func() bool {
		reply, err := adminrpc.Ping.Call(c.T.Context(), c.first, &adminrpc.PingRequest{})
		return err == nil && reply.Owners == want
	}, func() string { return fmt.Sprintf("the first member does not have %d owners", want) })
}

func TestEntityLeaveAfterFalseDeath(t *testing.T) {
	c := startNumberedCounters(t, 3)
	frozen := c.Node(2)
	frozen.Signal(syscall.SIGSTOP)
	resume := time.After(12 * time.Second)
	c.awaitTableSize(2)
	<-resume
	frozen.Signal(syscall.SIGCONT)
	c.AwaitConverged()
	frozen.Terminate()
	c.wantCounters("after the leave")
}

// With the profile local, a 2 s freeze would get the member declared dead.
func TestEntityJoinWithFrozenOwner(t *testing.T) {
	c := startNumberedCounters(t, 3, "-profile", "lan")
	frozen := c.Node(2)
	frozen.Signal(syscall.SIGSTOP)
	defer time.AfterFunc(2*time.Second, func() { frozen.Signal(syscall.SIGCONT) }).Stop()
	c.Add()
	c.awaitTableSize(4)
	c.wantCounters("during the join")
	fixture.AwaitConverged(t, c.Nodes()...)
	c.wantCounters("after the join")
}

// The drain timeout expires long before the profile lan declares the frozen member dead.
func TestEntityExitStatusIfStateStaysBehind(t *testing.T) {
	c := startNumberedCounters(t, 2, "-profile", "lan", "-drain-timeout", "500ms")
	frozen, leaver := c.Node(0), c.Node(1)
	frozen.Signal(syscall.SIGSTOP)
	leaver.Signal(syscall.SIGTERM)
	if status := leaver.Wait(); status != 1 {
		t.Errorf("%s exited with status %d; want 1", leaver.Name, status)
	}
	lines := strings.Split(strings.TrimSpace(leaver.Log.String()), "\n")
	if last := lines[len(lines)-1]; !strings.Contains(last, `"error":`) || !strings.Contains(last, "counter") {
		t.Errorf("the error of Run does not name the service whose state stayed behind: %s", last)
	}
}
