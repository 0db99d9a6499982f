package sim_test

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/internal/checks/values"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
	"github.com/meshnode/meshnode/transport"
)

func TestSecondOfTwoServersTakesOverAfterACrash(t *testing.T) {
	for _, nodes := range []int{2, 4} {
		testsim.Test(t, sim.Config{Nodes: nodes, Table: testTable, Setup: serveOnTwo}, func(t *testing.T, c *sim.Cluster) {
			values.SetAll(t, c.Node(0), 1)
			c.Crash(1)
			began := time.Now()
			if values.SetAll(t, c.Node(0), 1); time.Since(began) > 70*time.Millisecond { // The pings take 50 ms.
				t.Fatalf("calls took %v", time.Since(began))
			}
			for range 30 { // Later calls wait for no ping.
				time.Sleep(100 * time.Millisecond)
				wantPromptCalls(t, c)
			}
		})
	}
}

func serveOnTwo(i int, n *node.Node) {
	if i < 2 {
		values.Serve(i, n)
	}
}

func TestSecondOfTwoServersWaitsWithoutProofOrWithAHandoff(t *testing.T) {
	for name, tc := range map[string]struct {
		setup func(int, *node.Node)
		fault func(*sim.Cluster, int)
	}{
		"silence": {values.Serve, (*sim.Cluster).PowerOff},
		"handoff": {values.ServeWithHandoff, (*sim.Cluster).Crash},
	} {
		testsim.Test(t, sim.Config{Nodes: 2, Table: testTable, Setup: tc.setup}, func(t *testing.T, c *sim.Cluster) {
			key := ownedBy(c, 1, 1)[0]
			tc.fault(c, 1)
			if _, err := values.Get.Call(t.Context(), c.Node(0), nil, rpc.Key(key), rpc.Timeout(2*time.Second)); !errors.Is(err, rpc.DeadlineExceeded) {
				t.Errorf("%s: got %v, want a timeout", name, err)
			}
		})
	}
}

// failingDials fails all dials to one address with an error, once it is set.
type failingDials struct {
	transport.Network
	addr atomic.Value
	err  error
}

func (f *failingDials) Dial(ctx context.Context, addr string) (net.Conn, error) {
	if f.addr.Load() == addr {
		return nil, f.err
	}
	return f.Network.Dial(ctx, addr)
}

// testFailingDials runs f with two servers and a third node. All new connections from node 0 to node 1 fail with err.
func testFailingDials(t *testing.T, err error, f func(*testing.T, *sim.Cluster)) {
	dials := &failingDials{err: err}
	cfg := sim.Config{Table: testTable, Setup: serveOnTwo, Node: func(i int, cfg *node.Config) {
		if i == 0 {
			dials.Network = cfg.Network
			cfg.Network = dials
		}
	}}
	testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		values.SetAll(t, c.Node(0), 1)
		dials.addr.Store(c.Node(1).Addr().String())
		f(t, c)
	})
}

func TestFirewallThatRefusesConnectionsCausesNoTakeover(t *testing.T) {
	testFailingDials(t, syscall.ECONNREFUSED, func(t *testing.T, c *sim.Cluster) {
		c.Link(0, 1).Reset().Set(func(l *sim.Link) { l.NoPackets = true })
		time.Sleep(10 * time.Millisecond)
		values.WantAll(t, c.Node(0), 1)
	})
}

// valuesKeyOf returns a key that node i owns in the table of the service values.
func valuesKeyOf(c *sim.Cluster, i int) string {
	table := c.Node(i).TableOf("values")
	for key := "k"; ; key += "x" {
		if _, owner := table.Lookup(key); owner == c.Member(i).Name {
			return key
		}
	}
}

func rejectTCP(l *sim.Link) { l.RefuseDials, l.ResetStreams = true, true }

func TestServerWithADeadSidecarTakesOverNothing(t *testing.T) {
	testsim.Test(t, sim.Config{Table: testTable, Setup: serveOnTwo}, func(t *testing.T, c *sim.Cluster) {
		key := valuesKeyOf(c, 0)
		values.SetAll(t, c.Node(1), 1)
		c.Link(0, 1).Set(rejectTCP).Close()
		c.Link(2, 1).Set(rejectTCP).Close()
		for range 10 {
			if _, err := values.Set.Call(t.Context(), c.Node(1), new(2), rpc.Key(key)); err == nil {
				t.Fatal("it has served the key of a live server")
			}
		}
	})
}

func TestRetrySkipsItsLeaseOnlyAfterAnExit(t *testing.T) {
	for name, tc := range map[string]struct {
		fault func(*sim.Cluster)
		waits bool
	}{
		"firewall": {func(c *sim.Cluster) { c.Link(0, 1).Set(rejectTCP).Reset() }, true},
		"crash":    {func(c *sim.Cluster) { c.Crash(1) }, false},
	} {
		testsim.Test(t, sim.Config{Table: testTable, Setup: values.Serve}, func(t *testing.T, c *sim.Cluster) {
			key := ownedBy(c, 1, 1)[0]
			values.SetAll(t, c.Node(0), 1)
			values.SetAll(t, c.Node(1), 1)
			began := time.Now()
			time.AfterFunc(time.Microsecond, func() { tc.fault(c) })
			_, err := values.Set.Call(t.Context(), c.Node(0), new(2), rpc.Key(key))
			if took := time.Since(began); err != nil || took >= 50*time.Millisecond != tc.waits {
				t.Errorf("%s: got %v after %v", name, err, took)
			}
		})
	}
}

func TestRetryWaitsForItsLeaseAfterALocalDialError(t *testing.T) {
	testFailingDials(t, syscall.EMFILE, func(t *testing.T, c *sim.Cluster) {
		began := time.Now()
		time.AfterFunc(time.Microsecond, func() { c.Link(0, 1).Close() })
		if _, err := values.Set.Call(t.Context(), c.Node(0), new(2), rpc.Peer("n001")); err != nil || time.Since(began) < 50*time.Millisecond {
			t.Errorf("got %v after %v; want a success after the lease", err, time.Since(began))
		}
	})
}

func TestHedgeTakesARelayedOwnerForAlive(t *testing.T) {
	slow := rpc.NewMethod[struct{}, struct{}]("values.Slow", rpc.Idempotent(), rpc.MethodPolicy(rpc.CallPolicy{Hedge: 10 * time.Millisecond}))
	cfg := sim.Config{Table: testTable, Setup: func(i int, n *node.Node) {
		values.Serve(i, n)
		slow.Handle(n, func(context.Context, *struct{}) (*struct{}, error) {
			time.Sleep(time.Second)
			return nil, nil
		})
	}}
	testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		c.Link(0, 1).Cut()
		values.SetAll(t, c.Node(0), 1, 2)
		if _, err := slow.Call(t.Context(), c.Node(0), nil, rpc.Key(ownedBy(c, 1, 1, 2)[0])); err != nil || c.Node(0).Stats()["hedges"] > 0 {
			t.Errorf("got %v, with %d hedges", err, c.Node(0).Stats()["hedges"])
		}
	})
}
