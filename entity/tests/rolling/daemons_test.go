//go:build process && linux

package rolling

import (
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/tests/fixture"
	"github.com/meshnode/meshnode/tests/workload"
)

// daemons are plain nodes of the baseline, and one observer of each release through which the load enters.
type daemons struct {
	*fixture.Cluster
	old, next         string // binaries
	servers, gateways []*fixture.Node
}

func startDaemons(t *testing.T) *daemons {
	d := &daemons{old: fixture.Checkout(t, fixture.Baseline) + "/meshnode", next: fixture.Standard.Binary(t)}
	d.Cluster = fixture.StartCluster(t, 3, fixture.Config{Binary: d.old, HTTP: true, Flags: []string{"--profile", "lan"}})
	d.servers = d.Nodes()
	for _, binary := range []string{d.old, d.next} {
		d.gateways = append(d.gateways, d.AddWith(func(n *fixture.Node) {
			n.Binary = binary
			n.Flags = append(n.Flags, "--observer")
			n.Observer = true
		}))
	}
	d.AwaitConverged()
	return d
}

// replace stops a node with stop, and starts it with a binary.
func (d *daemons) replace(n *fixture.Node, stop func(), binary string) {
	stop()
	n.Binary = binary
	n.Start()
	n.Await("health --ready", 0)
	d.AwaitConverged()
}

func TestPlainDaemonsMoveToTheStandardBuild(t *testing.T) {
	d := startDaemons(t)
	load := workload.StartCalls(t, "mesh.Ping?timeout="+testkit.Timeout.String(), "", d.gateways...)
	for _, binary := range []string{d.next, d.old, d.next} {
		for _, n := range d.servers {
			d.replace(n, n.Terminate, binary)
			load.AwaitCalls(100)
		}
	}
	d.servers[0].Await("upgrade finalize", 0, "no store")
	load.Check()
}

func TestPlainDaemonsOfBothReleasesSurviveCrashes(t *testing.T) {
	d := startDaemons(t)
	load := workload.StartCalls(t, "mesh.Ping?idempotent&timeout="+testkit.Timeout.String(), "", d.gateways...)
	d.replace(d.servers[0], d.servers[0].Terminate, d.next)
	for _, n := range d.servers[:2] { // one of each release
		d.replace(n, func() {
			n.Kill()
			load.AwaitCalls(200)
		}, n.Binary)
	}
	load.Check()
}
