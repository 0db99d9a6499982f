package flowgen

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/internal/checks/faultstore"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/workflow"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

// PROGRAM_SEED sets the first seed.
func TestRandomPrograms(t *testing.T) {
	first, _ := strconv.ParseUint(os.Getenv("PROGRAM_SEED"), 10, 64)
	for i := range testkit.Size[uint64](1, 5) {
		seed := max(first, 1) + i
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			s := &simulation{store: faultstore.New(store.NewMemory(), seed)}
			s.store.Set(faultstore.Faults{Latency: time.Millisecond, Jitter: 5 * time.Millisecond})
			s.world = NewWorld(s.anyNode)
			cfg := sim.Config{Seed: seed, Table: router.Params{Partitions: 1 << 8}, Setup: s.setup}
			testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
				s.cluster.Store(c)
				s.world.Run(t, Generate(seed, testkit.Size(100, 200)), func(f Fault) { s.inject(t, f) })
			})
		})
	}
}

// simulation has an external store, which costs far less than the built-in one. The SDKs' test uses that.
type simulation struct {
	store   *faultstore.Store
	world   *World
	cluster atomic.Pointer[sim.Cluster]
	// version is that of the nodes which start from now on.
	version atomic.Int64
}

func (s *simulation) setup(_ int, n *node.Node) {
	host := entity.NewHost(n, entity.WithStore(s.store))
	version := int(s.version.Load())
	ServeLedger(host)
	Sagas.Handle(host, func(run *workflow.Run, program string) (bool, error) {
		return true, interpretSaga(s.world, run, program)
	})
	Interpreter.Handle(host, func(run *workflow.Run, in Input) (bool, error) { return true, interpret(s.world, version, run, in) })
}

func (s *simulation) anyNode() rpc.Caller {
	for c := s.cluster.Load(); ; <-time.After(10 * time.Millisecond) {
		if n := c.Node(rand.N(c.Len())); n != nil {
			return n
		}
	}
}

func (s *simulation) inject(t *testing.T, f Fault) {
	c := s.cluster.Load()
	s.version.Store(int64(f.Version))
	restart := func(nodes ...int) {
		for _, i := range nodes {
			if err := c.Restart(i); err != nil {
				t.Fatal(err)
			}
		}
		for _, i := range nodes {
			if err := c.AwaitReady(t.Context(), i); err != nil {
				t.Fatal(err)
			}
		}
	}
	switch f.Type {
	case Crash:
		c.PowerOff(f.Victim)
		pause.Sleep(t.Context(), f.Delay)
		restart(f.Victim)
	case AbruptDeploy:
		restart(0, 1, 2)
	case RollingDeploy:
		for i := range c.Len() {
			_ = c.Stop(i) // A step may outlast the drain timeout.
			restart(i)
		}
	}
}
