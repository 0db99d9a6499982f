package node

import (
	"regexp"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/node/internal/mprpc"
	"github.com/meshnode/meshnode/node/internal/stats"
	"github.com/meshnode/meshnode/transport/mux"
)

// Every counter of a node has a help text, and every help text has a counter.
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
		for _, help := range []map[string]string{stats.Help(), mprpc.Help(), mux.CounterHelp()} {
			for name := range help {
				if _, ok := a.Stats()[name]; !ok {
					t.Errorf("%s has a help text but no counter", name)
				}
			}
		}
	})
}
