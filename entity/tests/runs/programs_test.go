//go:build process && linux

package runs

import (
	"fmt"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	"github.com/meshnode/meshnode/entity/internal/checks/flowgen"
	"github.com/meshnode/meshnode/entity/tests/entityfixture"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/tests/fault"
	"github.com/meshnode/meshnode/tests/fixture"
)

func TestWorkflowsRunRandomPrograms(t *testing.T) {
	entityfixture.ForEachSDK(t, func(t *testing.T, s entityfixture.SDK) {
		var c *entityfixture.Cluster
		world := flowgen.NewWorld(func() rpc.Caller { return c.Local })
		server := httptest.NewServer(world)
		t.Cleanup(server.Close)
		versionFile := filepath.Join(t.TempDir(), "version")
		setVersion := func(version int) {
			fixture.Must(t, os.WriteFile(versionFile+".new", fmt.Append(nil, version), 0o600))
			fixture.Must(t, os.Rename(versionFile+".new", versionFile))
		}
		setVersion(0)
		c = startApp(t, flowgen.Workflow, s.Command(t, "programs/programs", "WORLD="+server.URL, "VERSION_FILE="+versionFile))
		world.Run(t, flowgen.Generate(fixture.Seed(t), testkit.Size(50, 200)), func(f flowgen.Fault) {
			setVersion(f.Version)
			injectFault(c, f)
		})
	})
}

func injectFault(c *entityfixture.Cluster, f flowgen.Fault) {
	switch f.Type {
	case flowgen.Crash:
		restart := fault.KillNode.Inject(fault.Target{Victim: c.Node(f.Victim)})
		restart()
		c.Settle(flowgen.Workflow)
	case flowgen.AbruptDeploy:
		fault.CrashApps(c.Cluster, c.Nodes()...)
	case flowgen.RollingDeploy:
		for _, n := range c.Nodes() {
			n.Restart()
			c.Settle(flowgen.Workflow)
		}
	}
}
