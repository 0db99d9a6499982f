//go:build process && linux

package tracker

import (
	"os/exec"
	"testing"

	"github.com/meshnode/meshnode/entity/tests/entityfixture"
	"github.com/meshnode/meshnode/tests/fixture"
)

// TestTracker runs tracker.test.js, which drives the browser. TRACKER_OUTPUT=DIRECTORY keeps the screenshots and logs.
func TestTracker(t *testing.T) {
	browser, err := exec.LookPath("chromium")
	if err != nil {
		browser, err = exec.LookPath("google-chrome")
	}
	fixture.Must(t, err)
	t.Setenv("TRACKER_CHROMIUM", browser)
	t.Setenv("TRACKER_MESHNODE", fixture.Meshnode(t))
	t.Setenv("TRACKER_EXAMPLE", entityfixture.Example(t, "tracker"))
	t.Log(fixture.MustExecute(t, "node", "--test-reporter", "spec", fixture.NpmProject(t, "entity/tests/tracker")+"/tracker.test.js"))
}
