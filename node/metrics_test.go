package node

import (
	"regexp"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/internal/testcluster"
)

// Every counter of a node has a help text.
func TestCountersHaveHelpText(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		l.secure()
		a := l.start("a")
		var text strings.Builder
		if err := a.WriteMetrics(&text); err != nil {
			t.Fatal(err)
		}
		for name := range a.Stats() {
			if !regexp.MustCompile(`# HELP meshnode_` + name + `_total \w`).MatchString(text.String()) {
				t.Errorf("%s has no help text", name)
			}
		}
	})
}
