package sim_test

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/internal/checks/values"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

var canaryCall = rpc.NewMethod[struct{}, struct{}]("values.Count", rpc.Idempotent(), rpc.MethodTimeout(time.Minute))

// rollout is a cluster whose node 0 only calls. Node 1 has version 2, and all later nodes have version 1.
type rollout struct {
	*sim.Cluster
	t        *testing.T
	byCanary atomic.Int64
}

func testRollout(t *testing.T, oldServers int, test func(*testing.T, *rollout)) {
	r := new(rollout)
	cfg := sim.Config{Nodes: 2 + oldServers, Table: testTable}
	cfg.Node = func(i int, cfg *node.Config) {
		if cfg.AppVersion = "v1"; i == 1 {
			cfg.AppVersion = "v2"
		}
	}
	cfg.Setup = func(i int, n *node.Node) {
		if i == 0 {
			return
		}
		canaryCall.Handle(n, func(context.Context, *struct{}) (*struct{}, error) {
			if i == 1 {
				r.byCanary.Add(1)
			}
			return nil, nil
		})
	}
	testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		r.Cluster = c
		r.t = t
		defer func() { r.Cluster = nil }() // The handlers refer to r.
		test(t, r)
	})
}

func (r *rollout) set(percent int) {
	r.t.Helper()
	req := &admin.Rollout{Service: "values", Version: "v2", Percent: percent}
	if _, err := admin.SetRollout.Call(r.t.Context(), r.Node(0), req, rpc.Peer("n000"), rpc.Timeout(time.Minute)); err != nil {
		r.t.Fatal(err)
	}
}

// makeLossy waits until node 0 knows that node i asks for its demotion.
func (r *rollout) makeLossy(i int) {
	r.t.Helper()
	lose(r.Cluster, 0.12, i)
	testkit.Eventually(r.t, time.Hour, "it reports loss", func() bool {
		m, _ := r.Node(0).Members().Find(r.Member(i).Name)
		return m.Reasons.Has(member.PacketLoss)
	})
}

func (r *rollout) isDemoted(i int) bool {
	return r.Node(0).TableOf("values").IsDemoted(r.Member(i).Name)
}

func (r *rollout) wantNoCanaryCalls(from rpc.Caller) {
	r.t.Helper()
	for i := range 30 {
		if _, err := canaryCall.Call(r.t.Context(), from, nil, rpc.Key(fmt.Sprint(i))); err != nil {
			r.t.Fatal(err)
		}
	}
	if calls := r.byCanary.Load(); calls > 0 {
		r.t.Fatalf("version 2 has served %d of 30 keys", calls)
	}
}

func TestDemotionGivesARolloutNoFurtherKeys(t *testing.T) {
	testRollout(t, 1, func(t *testing.T, r *rollout) {
		client, err := r.Client(t.Context(), 0)
		if err != nil {
			t.Fatal(err)
		}
		r.set(0)
		r.makeLossy(2)
		if owned := r.Node(0).TableOf("values").Owned("n001"); len(owned) > 0 {
			t.Fatalf("version 2 owns %d partitions", len(owned))
		}
		// A lost packet can cause a takeover, which is no demotion.
		values.ForKeys(t, func(key string) error {
			_, _ = canaryCall.Call(t.Context(), client, nil, rpc.Key(key), rpc.OwnerOnly())
			return nil
		})
		if calls := r.byCanary.Load(); calls > 0 {
			t.Fatalf("version 2 has served %d calls of a client", calls)
		}
		r.set(100)
		testkit.Eventually(t, time.Hour, "the end of the rollout allows the demotion", func() bool { return r.isDemoted(2) })
	})
}

func TestDemotionMakesNoCanaryAFallbackOwner(t *testing.T) {
	for oldServers, wantDemoted := range map[int]bool{2: false, 4: true} {
		testRollout(t, oldServers, func(t *testing.T, r *rollout) {
			r.set(0)
			r.makeLossy(2)
			table := r.Node(0).TableOf("values")
			if rank := slices.Index(table.Owners(0, 9, nil), "n001"); rank < min(oldServers, 3) || r.isDemoted(2) != wantDemoted {
				t.Fatalf("the owners are %v of %v", table.Owners(0, 9, nil), table.Members())
			}
			if wantDemoted {
				r.Crash(3)
				r.wantNoCanaryCalls(r.Node(0))
			}
		})
	}
}

func TestFlappingCanaryIsDemotedAndKeepsItsRollout(t *testing.T) {
	testRollout(t, 1, func(t *testing.T, r *rollout) {
		r.set(50)
		for range 6 {
			_ = r.Restart(1)
			time.Sleep(3 * time.Second)
		}
		testkit.Eventually(t, time.Minute, "it is demoted", func() bool { return r.isDemoted(1) })
		r.wantNoCanaryCalls(r.Node(0))
		mistyped := &admin.Rollout{Service: "values", Version: "v22"}
		if _, err := admin.SetRollout.Call(t.Context(), r.Node(0), mistyped, rpc.Peer("n000")); rpc.CodeOf(err) != rpc.FailedPrecondition {
			t.Errorf("a mistyped version has ended the rollout: %v", err)
		}
	})
}
