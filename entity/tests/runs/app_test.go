//go:build process && linux

package runs

import (
	"testing"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/internal/checks/flowgen"
	"github.com/meshnode/meshnode/entity/tests/entityfixture"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/tests/fixture"
)

// startApp starts three nodes whose app serves a workflow, and a member in the test's process with the ledger of the
// random programs.
func startApp(t *testing.T, workflow string, app []string, flags ...string) *entityfixture.Cluster {
	flags = append(flags, "--profile", "lan", "--damping", "0", "--store-replace-after", "2s")
	c := entityfixture.StartCluster(t, 3, fixture.Config{HTTP: true, Store: fixture.Builtin, App: app, Flags: flags})
	c.StartLocal(node.Config{}, func() { flowgen.ServeLedger(entity.NewHost(c.Local, entity.WithStore(c.Records))) })
	c.Settle(workflow)
	return c
}
