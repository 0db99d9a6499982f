package outagetest

import (
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/internal/checks/faultstore"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
)

func TestGoodputReturnsWithTheStore(t *testing.T) {
	healthy := faultstore.Faults{Latency: 5 * time.Millisecond}
	for name, faults := range map[string]faultstore.Faults{
		"down":             {Down: true},
		"stalled":          {Stalled: true},
		"slow":             {Latency: 500 * time.Millisecond},
		"near the timeout": {Latency: 200 * time.Millisecond, Jitter: 2200 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Run(t, func(t *testing.T) {
				shared := store.NewMemory()
				var connections []*faultstore.Store
				set := func(f faultstore.Faults) {
					for _, c := range connections {
						c.Set(f)
					}
				}
				r := Run(t, Scenario{
					Open: func() store.Store {
						c := faultstore.New(shared, uint64(len(connections)))
						c.Set(healthy)
						connections = append(connections, c)
						return c
					},
					Break: func() func() {
						set(faults)
						return func() { set(healthy) }
					},
					Rate: testkit.Size(50, 2000),
				})
				if r.Recovery > MaxRecovery || r.Unready != "" {
					t.Errorf("got %+v; want full goodput within %v, and ready nodes", r, MaxRecovery)
				}
			})
		})
	}
}
