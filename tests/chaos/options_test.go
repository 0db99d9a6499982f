//go:build process && linux

package chaos

import (
	"syscall"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/checks/values"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/tests/fault"
	"github.com/meshnode/meshnode/tests/fixture"
)

func TestIdempotentPoolSurvivesAStallAndAFrozenCaller(t *testing.T) {
	fixture.InNetwork(t, func(network *fixture.Network) {
		c := startValues(t, network, 2, "-values", "plain")
		server, other := c.Node(0), c.Node(1)
		var callers []rpc.Caller
		for range 100 {
			callers = append(callers, server.Client())
		}
		defer fault.SlowLink.Inject(fault.Target{Cluster: c, Victim: server, Amount: 30 * time.Millisecond})()
		load := testkit.Size(0.3, 0.6) // Beside other tests, the handlers take longer.
		duration := testkit.Size(4*time.Second, 20*time.Second)

		time.AfterFunc(2*time.Second, func() {
			server.Signal(syscall.SIGSTOP)
			time.Sleep(500 * time.Millisecond)
			server.Signal(syscall.SIGCONT)
		})
		t.Log("median with a stall:", values.LoadPool(t, callers, server.Name, load, duration))

		_, err := values.Burst.Call(t.Context(), c.Local, &server.Name, rpc.Peer(other.Name))
		fixture.Must(t, err)
		defer fault.Freeze.Inject(fault.Target{Cluster: c, Victim: other})()
		t.Log("median beside a frozen caller:", values.LoadPool(t, callers, server.Name, load, 4*time.Second))
	})
}
