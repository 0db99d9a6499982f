//go:build process && unix

package proctest

import (
	"fmt"
	"math/rand/v2"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/flowgen"
	"github.com/meshnode/meshnode/rpc"
)

func TestWorkflowsRunRandomPrograms(t *testing.T) {
	forEachSDK(t, func(t *testing.T, s sdk) {
		c := &chatCluster{t: t, durable: true, kind: flowgen.Workflow, serve: flowgen.ServeLedger}
		world := flowgen.NewWorld(func() rpc.Caller { return c.n })
		server := httptest.NewServer(world)
		t.Cleanup(server.Close)
		versionFile := filepath.Join(t.TempDir(), "version")
		setVersion := func(version int) {
			must(t, os.WriteFile(versionFile+".new", fmt.Append(nil, version), 0o600))
			must(t, os.Rename(versionFile+".new", versionFile))
		}
		setVersion(0)
		c.app = append([]string{"env", "WORLD=" + server.URL, "VERSION_FILE=" + versionFile}, s.command(t, "programs/programs")...)
		c.startNodes()

		seed := envUint("PROGRAM_SEED", uint64(rand.Uint32()))
		t.Logf("PROGRAM_SEED=%d", seed)
		world.Run(t, flowgen.Generate(seed, 200), func(f flowgen.Fault) {
			setVersion(f.Version)
			c.injectFault(f)
		})
	})
}

func (c *chatCluster) injectFault(f flowgen.Fault) {
	restart := func(n *chatNode) {
		c.run(n.name, n.addr, n.web, n.dir)
		c.settle()
	}
	switch f.Type {
	case flowgen.Crash:
		n := c.nodes[f.Victim]
		n.kill()
		c.withdraw(n)
		restart(n)
	case flowgen.AbruptDeploy:
		c.crashApp(c.nodes...)
	case flowgen.RollingDeploy:
		for _, n := range slices.Clone(c.nodes) {
			c.leave(n)
			restart(n)
		}
	}
}
