//go:build process && linux

package mesh

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/tests/fixture"
)

// TestLifecycle takes a cluster of five through a crash, a restart with the same name, a join of a sixth
// member, and a graceful leave, while clients route keys.
func TestLifecycle(t *testing.T) {
	c := fixture.StartCluster(t, 5, fixture.Config{})
	cl := c.Node(0).Client()
	keys := fixture.Keys(5000)

	before := fixture.Owners(t, cl, keys)
	victim := c.Node(3)
	crash(c, victim, cl, keys, before)
	restart(c, victim, cl, keys, before)
	join(c, cl, keys, before)
	leave(c, cl)
}

// crash kills a member. The next owner must serve each of its keys. The target for that is the
// detection time.
func crash(c *fixture.Cluster, victim *fixture.Node, cl *client.Client, keys []string, before map[string]string) {
	t := c.T
	bound := membership.Local.DetectionTime(5)
	load := startLoad(t, []*client.Client{cl, c.Node(1).Client()}, adminrpc.Echo)
	victim.Kill()
	began := time.Now()
	var mu sync.Mutex
	served := make(map[string]string)
	var slowest time.Duration
	ctx, cancel := context.WithTimeout(context.Background(), testkit.Timeout)
	defer cancel()
	var wg sync.WaitGroup
	limit := make(chan struct{}, 256)
	for _, key := range keys {
		if before[key] != victim.Name {
			continue
		}
		limit <- struct{}{}
		wg.Go(func() {
			defer func() { <-limit }()
			by, err := echo(ctx, cl, key)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				t.Errorf("key %s of the killed node: %v", key, err)
			}
			served[key] = by
			slowest = max(slowest, time.Since(began))
		})
	}
	wg.Wait()
	testkit.TargetAtMost(t, "kill -9: no table has the node", c.AwaitConverged(), bound)
	if calls, failed := load.stop(); failed > 0 {
		t.Errorf("%d of %d idempotent calls that ran when the node was killed failed", failed, calls)
	}
	wrong := 0
	for key, owner := range fixture.Owners(t, cl, keys) {
		if by, asked := served[key]; asked && by != owner {
			wrong++
			t.Errorf("key %s was served by %s, but %s owns it", key, by, owner)
		}
		if _, asked := served[key]; !asked && owner != before[key] {
			t.Errorf("key %s moved from %s to %s though its owner lived", key, before[key], owner)
		}
	}
	testkit.TargetAtMost(t, "kill -9: others have served all its keys", slowest, bound)
	t.Logf("kill -9: %d keys of %s served by others, %d wrong answers", len(served), victim.Name, wrong)
}

// restart restarts the killed member with the same name. It must get back exactly the keys it had.
func restart(c *fixture.Cluster, victim *fixture.Node, cl *client.Client, keys []string, before map[string]string) {
	t := c.T
	victim.Start()
	took := c.AwaitConverged()
	for key, owner := range fixture.Owners(t, cl, keys) {
		if owner != before[key] {
			t.Errorf("key %s is owned by %s after the restart, by %s before", key, owner, before[key])
		}
	}
	t.Logf("restart under the same name: agreed after %v, every key back at its owner", took.Round(time.Millisecond))
}

// join adds a sixth member. Keys may move only to this member.
func join(c *fixture.Cluster, cl *client.Client, keys []string, before map[string]string) {
	t := c.T
	c.Add()
	took := c.AwaitConverged()
	moved := 0
	for key, owner := range fixture.Owners(t, cl, keys) {
		if owner == before[key] {
			continue
		}
		moved++
		if owner != "node-6" {
			t.Errorf("key %s moved from %s to %s when node-6 joined", key, before[key], owner)
		}
	}
	share := float64(moved) / float64(len(keys))
	if share < 0.5/6 || share > 1.5/6 {
		t.Errorf("%d of %d keys moved to the sixth member; a sixth is %d", moved, len(keys), len(keys)/6)
	}
	t.Logf("join of a sixth: agreed after %v, %.1f %% of the keys moved, all to it", took.Round(time.Millisecond), 100*share)
}

// leave makes a member leave while non-idempotent calls run through two others. None may fail.
func leave(c *fixture.Cluster, cl *client.Client) {
	t := c.T
	leaver := c.Node(2)
	second := c.Node(1).Client()
	load := startLoad(t, []*client.Client{cl, second}, once)
	leaver.Terminate()
	c.AwaitConverged()
	calls, failed := load.stop()
	if failed > 0 {
		t.Errorf("%d of %d calls failed while a node left", failed, calls)
	}
	if state := stateOf(c, cl, leaver.Name); state != "left" {
		t.Errorf("the others hold the node that left for %q", state)
	}
	t.Logf("graceful leave: %d calls of a non-idempotent method, %d failed", calls, failed)
}

func stateOf(c *fixture.Cluster, cl *client.Client, name string) string {
	reply, err := admin.Members.Call(context.Background(), cl, &admin.MembersRequest{})
	if err != nil {
		c.T.Fatal(err)
	}
	for _, m := range reply.Members {
		if m.Name == name {
			return m.State
		}
	}
	return "unknown"
}

// once is Echo declared as non-idempotent.
var once = rpc.NewMethod[adminrpc.EchoRequest, adminrpc.EchoReply](adminrpc.Echo.Name())

// load routes keys until it is stopped.
type load struct {
	calls, failed atomic.Int64
	quit          chan struct{}
	wg            sync.WaitGroup
}

func startLoad(t *testing.T, clients []*client.Client, method rpc.Method[adminrpc.EchoRequest, adminrpc.EchoReply]) *load {
	l := &load{quit: make(chan struct{})}
	keys := fixture.Keys(1000)
	for i := range 16 {
		cl := clients[i%len(clients)]
		l.wg.Go(func() {
			for n := i; ; n++ {
				select {
				case <-l.quit:
					return
				default:
				}
				key := keys[n*7%len(keys)]
				_, err := method.Call(context.Background(), cl, &adminrpc.EchoRequest{}, rpc.Key(key))
				l.calls.Add(1)
				if err != nil && l.failed.Add(1) <= 5 {
					t.Errorf("key %s: %v", key, err)
				}
			}
		})
	}
	testkit.EventuallyWithReason(t, testkit.Timeout, func() bool { return l.calls.Load() > 500 },
		func() string { return "the load does not get going" })
	return l
}

func (l *load) stop() (calls, failed int64) {
	close(l.quit)
	l.wg.Wait()
	return l.calls.Load(), l.failed.Load()
}

// echo makes one keyed call and returns the name of the node that served it.
func echo(ctx context.Context, cl *client.Client, key string) (string, error) {
	reply, err := adminrpc.Echo.Call(ctx, cl, &adminrpc.EchoRequest{Data: key}, rpc.Key(key))
	if err != nil {
		return "", err
	}
	if reply.Data != key {
		return "", errors.New("the echo differs from what was sent")
	}
	return reply.Node, nil
}
