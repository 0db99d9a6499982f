//go:build process && linux

package mesh

import (
	"strings"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/checks/values"
	"github.com/meshnode/meshnode/tests/fixture"
)

// startPair starts two workers with a handoff, and fills them. With the profile wan, no stall of the machine separates them.
func startPair(t *testing.T, worker, mode string) *fixture.Cluster {
	c := fixture.StartCluster(t, 2, fixture.Config{
		Worker: []string{worker, "serve"}, Flags: []string{"--values", mode, "--drain-timeout", "1h", "--profile", "wan"}, MayExit: true,
	})
	values.SetAll(t, c.Node(0).Client(), 1)
	return c
}

func startLeave(t *testing.T, n *fixture.Node, flags ...string) *fixture.Process {
	args := []string{fixture.Meshnode(t), "leave", "--wait", "--timeout", testkit.Timeout.String(), "--addr", n.Addr}
	return fixture.Spawn(t, "leave", append(args, flags...)...)
}

func wantResult(t *testing.T, p *fixture.Process, status int, text string) {
	t.Helper()
	if got := p.Wait(); got != status || !strings.Contains(p.Log.String(), text) {
		t.Errorf("exit status %d; want %d and %q:\n%s", got, status, text, p.Log)
	}
}

func TestLeaveReportsAKillDuringTheHandoff(t *testing.T) {
	leaver := startPair(t, fixture.Worker(t, "worker"), "stuck").Node(0)
	command := startLeave(t, leaver)
	leaver.AwaitLog("an export is stuck")
	leaver.Kill()
	wantResult(t, command, 1, "unknown")
}
