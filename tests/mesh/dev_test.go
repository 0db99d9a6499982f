//go:build process && linux

package mesh

import (
	"strconv"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/tests/fixture"
)

// TestDevOnce runs the first command of the README.
func TestDevOnce(t *testing.T) {
	fixture.MustExecute(t, fixture.Meshnode(t), "dev", "--once")
}

// A large cluster converges and serves every key; otherwise meshnode dev --once exits with an error.
// The duration is not checked, because it depends on the speed of the CPUs. DEV_NODES sets the size.
func TestDevConvergesWithManyNodes(t *testing.T) {
	nodes := int(fixture.EnvUint("DEV_NODES", testkit.Size[uint64](30, 60)))
	report := fixture.DecodeJSON[struct {
		AgreedMS int `json:"agreed_ms"`
		Members  []struct{}
	}](t, fixture.MustExecute(t, fixture.Meshnode(t), "dev", "--once", "--nodes", strconv.Itoa(nodes), "-o", "json"))
	t.Logf("%d processes converged in %d ms", nodes, report.AgreedMS)
	if len(report.Members) != nodes {
		t.Errorf("they agree on %d members, want %d", len(report.Members), nodes)
	}
}
