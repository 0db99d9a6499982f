//go:build process && linux && long

package mesh

import (
	"testing"

	"github.com/meshnode/meshnode/internal/checks/values"
	"github.com/meshnode/meshnode/tests/fixture"
)

// The nodes of the baseline can neither confirm a leave, nor say which services have state.
func TestLeaveWithNodesOfTheBaseline(t *testing.T) {
	c := startPair(t, fixture.WorkerOn(t, fixture.Baseline, "worker"), "handoff")
	first, last := c.Node(0), c.Node(1)
	wantResult(t, startLeave(t, first), 1, "unknown")
	if status := first.Wait(); status != 0 {
		t.Errorf("the node has exited with status %d", status)
	}
	wantResult(t, startLeave(t, last), 1, "--force")
	values.WantAll(t, last.Client(), 1)
	wantResult(t, startLeave(t, last, "--force"), 1, "unknown")
	last.Wait()
}
