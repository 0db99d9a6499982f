package builtin_test

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
)

func TestDurableCallsBesideALossyMember(t *testing.T) {
	for _, role := range testkit.Size([]string{"follower"}, []string{"leader", "follower", "no replica"}) {
		for _, share := range testkit.Size([]float64{0.3}, []float64{0.1, 0.3, 0.5}) {
			subScenario(t, fmt.Sprint(role, ", ", share), func(t *testing.T, c *cluster) {
				a := serveApp(c)
				voters := c.create("a", "b", "c", "x", "x2")
				victim := map[string]string{"leader": voters[0], "follower": voters[1], "no replica": "x2"}[role]
				lose := func(l *testcluster.Link) { l.Loss = share }
				c.Shape(victim, "", lose)
				c.Shape("", victim, lose)
				a.addFor(c, time.Minute)
				failed, took := a.addFor(c, time.Minute)
				t.Logf("%d of %d calls failed; median %v, slowest %v", failed, len(took), took[len(took)/2], took[len(took)-1])
				if isPrompt := failed == 0 && took[len(took)/2] < 10*time.Millisecond; !isPrompt && role != "leader" { // A leader stays until it loses an election.
					t.Error("the calls still depend on the lossy member")
				}
				c.Heal()
				c.Agree()
				a.addToAll(c, "x", 1)
			})
		}
	}
}

// addFor makes five calls per second through node x. It returns their sorted latencies.
func (a *app) addFor(c *cluster, d time.Duration) (failed int, took []time.Duration) {
	const gap = 200 * time.Millisecond
	var mu sync.Mutex
	var calls sync.WaitGroup
	for key := range int(d / gap) {
		calls.Go(func() {
			began := time.Now()
			_, err := a.durable.Call(c.t.Context(), c.Node("x"), fmt.Sprint("key", key), new(1))
			mu.Lock()
			defer mu.Unlock()
			if took = append(took, time.Since(began)); err != nil {
				failed++
			}
		})
		time.Sleep(gap)
	}
	calls.Wait()
	slices.Sort(took)
	return failed, took
}
