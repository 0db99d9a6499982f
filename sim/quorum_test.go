package sim_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

var replicate = rpc.NewMethod[[]byte, string]("replica.Put")

// replicas runs test on three replicas and a fourth node without the service.
func replicas(t *testing.T, serve func(ctx context.Context, i int, body []byte) error, test func(*testing.T, *sim.Cluster)) {
	setup := func(i int, n *node.Node) {
		if i < 3 {
			replicate.Handle(n, func(ctx context.Context, body *[]byte) (*string, error) {
				info, _ := rpc.InfoFrom(ctx)
				return new(info.Key()), serve(ctx, i, *body)
			})
		}
	}
	testsim.Test(t, sim.Config{Nodes: 4, Table: testTable, Setup: setup}, test)
}

func TestThirdCallGoesOnAfterTheQuorum(t *testing.T) {
	var late atomic.Int64
	serve := func(ctx context.Context, i int, body []byte) error {
		if i == 2 && pause.Sleep(ctx, time.Second) && string(body) == "tea" {
			late.Add(1)
		}
		return nil
	}
	replicas(t, serve, func(t *testing.T, c *sim.Cluster) {
		client, err := c.Client(t.Context(), 3)
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		c.Change([]int{0, 3}, []int{2}, func(l *sim.Link) { l.Latency = sim.Constant(20 * time.Millisecond) })
		for i, caller := range []rpc.Caller{c.Node(0), c.Node(2), c.Node(3), client} {
			ctx, cancel := context.WithCancel(t.Context())
			body := []byte("tea")
			results, err := replicate.Gather(ctx, caller, &body, rpc.Owners("alice", 3), rpc.Quorum(2))
			cancel()
			clear(body)
			if err != nil || len(results) != 2 || *results[0].Reply != "alice" || *results[1].Reply != "alice" {
				t.Fatalf("caller %d: %v, %v; want the key from two replicas", i, results, err)
			}
			testkit.Eventually(t, 2*time.Second, "the third write", func() bool { return late.Load() == int64(i+1) })
			if results, err := replicate.Gather(t.Context(), caller, nil); err != nil || len(results) != 3 {
				t.Errorf("caller %d: %v, %v; want only the three servers", i, results, err)
			}
		}
	})
}

func TestQuorumFailsOnceItIsOutOfReach(t *testing.T) {
	serve := func(ctx context.Context, i int, _ []byte) error {
		if i == 2 {
			<-ctx.Done()
		}
		return rpc.FailedPrecondition
	}
	replicas(t, serve, func(t *testing.T, c *sim.Cluster) {
		for _, tt := range []struct {
			owners, quorum, results int
			want                    rpc.Code
		}{{3, 2, 2, rpc.FailedPrecondition}, {5, 4, 0, rpc.Unavailable}, {3, 4, 0, rpc.InvalidArgument}, {3, 0, 0, rpc.InvalidArgument}} {
			results, err := replicate.Gather(t.Context(), c.Node(3), nil, rpc.Owners("alice", tt.owners), rpc.Quorum(tt.quorum))
			if len(results) != tt.results || !errors.Is(err, tt.want) || rpc.NotExecuted(err) != (tt.results == 0) {
				t.Errorf("%+v: %v, %v", tt, results, err)
			}
		}
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Second, cancel)
		began := time.Now()
		if _, err := replicate.Gather(ctx, c.Node(3), nil, rpc.Quorum(1)); err == nil || time.Since(began) != time.Second {
			t.Errorf("canceled after a second: %v after %v", err, time.Since(began))
		}
	})
}

func TestStragglersAreBoundedInTimeAndMemory(t *testing.T) {
	var hanging atomic.Int64
	serve := func(ctx context.Context, i int, _ []byte) error {
		if i == 2 {
			hanging.Add(1)
			<-ctx.Done()
			hanging.Add(-1)
		}
		return nil
	}
	replicas(t, serve, func(t *testing.T, c *sim.Cluster) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		body := make([]byte, 1<<20)
		for range 24 {
			if _, err := replicate.Gather(ctx, c.Node(0), &body, rpc.Quorum(2)); err != nil {
				t.Fatal(err)
			}
		}
		testkit.Eventually(t, time.Second, "32 MiB remain", func() bool { return hanging.Load() == 15 && c.Node(0).Stats()["stragglers_canceled"] == 9 })
		testkit.Eventually(t, 6*time.Second, "all end", func() bool { return hanging.Load() == 0 })
	})
}

func TestLabelsSpreadAndRestartsAreEvents(t *testing.T) {
	cfg := sim.Config{Table: testTable, Node: func(_ int, cfg *node.Config) { cfg.Labels = map[string]string{"grpc": cfg.Name + ":9095"} }}
	testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		before := c.Node(0).Members()
		wantEvent := func(want membership.EventType, labels string) {
			t.Helper()
			testkit.Eventually(t, 3*time.Second, string(want), func() bool {
				events := c.Node(0).Members().EventsSince(before)
				return len(events) == 1 && events[0].Type == want && events[0].Member.Labels.String() == labels
			})
		}
		err := c.Node(1).SetLabels(map[string]string{"a": strings.Repeat("x", 600)})
		var room int
		_, text, _ := strings.Cut(fmt.Sprint(err), "room for ")
		if _, scanErr := fmt.Sscan(text, &room); scanErr != nil {
			t.Fatalf("the error states no room: %v", err)
		}
		longest := strings.Repeat("x", room-3)
		for _, bad := range []map[string]string{{"a": longest + "x"}, {"": "x"}, {"a=b": "c"}, {"a": "x\nb=y"}, {"a": "\xff"}} {
			if c.Node(1).SetLabels(bad) == nil {
				t.Errorf("%q was accepted", bad)
			}
		}
		if err := c.Node(1).SetLabels(map[string]string{"a": longest}); err != nil {
			t.Fatal(err)
		}
		wantEvent(membership.Updated, "a="+longest)
		c.Crash(1)
		if err := c.Restart(1); err != nil {
			t.Fatal(err)
		}
		wantEvent(membership.Restarted, "grpc=n001:9095")
		listed, err := admin.Members.Call(t.Context(), c.Node(0), nil)
		if err != nil || listed.Members[2].Labels["grpc"] != "n002:9095" {
			t.Errorf("mesh.Members: %+v, %v", listed, err)
		}
	})
}
