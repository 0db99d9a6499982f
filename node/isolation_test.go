package node

import (
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
)

func TestMemberThatIsCutOffFromMostIsNotReady(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		nodes := l.cluster("a", "b", "c", "d", "x")
		for _, name := range []string{"b", "c", "d"} {
			l.Cut("x", name)
		}
		time.Sleep(20 * time.Second)
		for _, n := range nodes {
			if ready, why := n.Healthy(); ready == (n.Name() == "x") || !ready && !strings.Contains(why, "3 of 4 members: b, c, d") {
				t.Errorf("%s: ready %t, %s", n.Name(), ready, why)
			}
		}
		l.Heal()
		time.Sleep(20 * time.Second)
		if ready, why := nodes[4].Healthy(); !ready {
			t.Errorf("after the repair: %s", why)
		}
	})
}

func TestNodesThatStartTogetherAreNotReadyAlone(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		var seeds []string
		names := []string{"a", "b", "c"}
		for _, name := range names {
			seeds = append(seeds, l.Machine(name).Addr().String()+":7101")
		}
		var started sync.WaitGroup
		for i, name := range names {
			cfg := l.Config(name)
			cfg.Bind, cfg.Seeds = seeds[i], seeds
			n := l.Build(cfg)
			started.Go(func() {
				time.Sleep(time.Duration(i) * 100 * time.Millisecond)
				if err := l.Launch(n); err != nil || n.ClusterTable().Len() == 1 {
					t.Errorf("%s is ready with %v: %v", name, n.ClusterTable(), err)
				}
			})
		}
		started.Wait()
	})
}
