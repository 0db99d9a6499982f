package doctorcmd

import (
	"fmt"
	"maps"
	"slices"

	"github.com/meshnode/meshnode/internal/cmd/render"
)

func (f *facts) checkLoss(c *check) {
	for _, m := range f.members {
		if m.LossPercent > 0 {
			c.add(failed, fmt.Sprintf("the network of %s loses %d%% of its probes; it keeps only the services with a handoff, a shard group or too few other servers", m.Name, m.LossPercent),
				"repair its interface or its link; to move those services too, run 'meshnode drain "+render.ShellQuote(m.Name)+"', which is slow on that link")
		}
	}
}

// checkMTU reports each path once, under the end that has more such paths. That end is the likely cause.
func (f *facts) checkMTU(c *check) {
	paths := map[string]map[string]bool{}
	for _, m := range f.members {
		if m.LossPercent == 0 { // Otherwise it loses packets of all sizes.
			paths[m.Name] = map[string]bool{}
		}
	}
	for _, m := range f.members {
		for _, peer := range m.wrongMTU {
			if paths[m.Name] != nil && paths[peer] != nil {
				paths[m.Name][peer] = true
				paths[peer][m.Name] = true
			}
		}
	}
	names := slices.Sorted(maps.Keys(paths))
	slices.SortStableFunc(names, func(a, b string) int { return len(paths[b]) - len(paths[a]) })
	for _, name := range names {
		peers := slices.Sorted(maps.Keys(paths[name]))
		if len(peers) == 0 {
			continue
		}
		c.add(failed, "wrong MTU: only small packets pass between "+name+" and "+render.Join(peers, render.MaxNames)+", so large calls time out",
			`give these hosts and the tunnels between them the same MTU, and let ICMP's "fragmentation needed" and "packet too big" through`)
		for _, peer := range peers {
			delete(paths[peer], name)
		}
	}
}
