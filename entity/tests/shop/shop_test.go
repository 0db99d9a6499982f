//go:build process && linux

package shop

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/internal/shop"
	"github.com/meshnode/meshnode/entity/tests/entityfixture"
	"github.com/meshnode/meshnode/entity/tests/workload/shopload"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/sim/scenario"
	"github.com/meshnode/meshnode/tests/fault"
	"github.com/meshnode/meshnode/tests/fixture"
)

// The shop keeps its invariants and recovers while faults, operations and load overlap. See package entity/internal/shop.
func TestShop(t *testing.T) {
	entityfixture.Apps(t) // needs the real network
	fixture.InNetwork(t, func(network *fixture.Network) { playRounds(t, shopload.Start(t, network, fixture.Builtin)) })
}

// playRounds plays rounds with consecutive seeds on one cluster: at least one, and more until SHOP_SECONDS have passed.
// The short form has a fixed seed.
func playRounds(t *testing.T, c *shopload.Deployment) {
	overlaps := scenario.NewOverlaps()
	release := shopload.FirstRelease
	end := time.Now().Add(time.Duration(fixture.EnvUint("SHOP_SECONDS", testkit.Size[uint64](0, 60))) * time.Second)
	for seed := fixture.EnvUint("SEED", testkit.Size(24, rand.Uint64N(1_000_000)+1)); ; seed++ {
		t.Logf("SEED=%d, from the release %+v", seed, release)
		plan := scenario.RandomShop(seed)
		var requests shopload.Requests
		s := c.NewShop(shop.Config{Seed: seed, Rate: plan.Workload.Shop, Release: release, Done: requests.Add})
		s.Open(t.Context())
		overlaps.Add(play(c, s, plan))
		calm := time.Now()
		s.Audit(t.Context())
		t.Logf("%v; recovered and audited in %.0f s", &requests, time.Since(calm).Seconds())
		if !t.Failed() {
			s.Clear(t.Context())
		}
		if release = s.Release(); t.Failed() || time.Now().After(end) {
			break
		}
	}
	t.Log(overlaps)
	c.ReportChecks()
}

// play runs a timeline until all its events are over, and returns those that have happened.
func play(c *shopload.Deployment, s *shop.Shop, plan *scenario.Scenario) []scenario.FaultRecord {
	began := time.Now()
	records := make([]scenario.FaultRecord, len(plan.Timeline))
	var events sync.WaitGroup
	for i := range plan.Timeline {
		events.Go(func() {
			f := &plan.Timeline[i]
			time.Sleep(f.At.D())
			at := time.Now()
			if !do(c, s, f) {
				c.T.Logf("%s %s %v cannot be injected, and does not count", at.Format(time.TimeOnly), f.Do, f.Nodes)
				return
			}
			records[i] = scenario.FaultRecord{Do: f.Do, AtS: at.Sub(began).Seconds(), UntilS: time.Since(began).Seconds()}
			c.T.Logf("%s %s %v, for %.1f s", at.Format(time.TimeOnly), f.Do, f.Nodes, time.Since(at).Seconds())
		})
	}
	events.Wait()
	return slices.DeleteFunc(records, func(r scenario.FaultRecord) bool { return r.Do == "" })
}

// do performs an event to its end, and reports whether it was possible.
func do(c *shopload.Deployment, s *shop.Shop, f *scenario.Fault) bool {
	if scenario.IsShopEvent(f.Do) {
		s.Do(c.T.Context(), f)
		return true
	}
	repair := inject(c, f)
	if repair == nil {
		return false
	}
	time.Sleep(f.For.D())
	repair()
	return true
}

// inject begins a fault of the timeline. It returns nil if that is impossible on this store.
func inject(c *shopload.Deployment, event *scenario.Fault) (repair func()) {
	f, amount := faultOf(event)
	if !f.AppliesTo(c.Cluster.Cluster) {
		return nil
	}
	target := fault.Target{Cluster: c.Cluster.Cluster, Amount: amount}
	if len(event.To) > 0 {
		target.Peer = selectNodes(c, event.To)[0]
	}
	victims := selectNodes(c, event.Nodes)
	if !c.Store.IsBuiltin() { // Only a slow disk hits several nodes, and they share that of the database.
		victims = victims[:1]
	}
	var repairs []func()
	for _, target.Victim = range victims {
		repairs = append(repairs, f.Inject(target))
	}
	return fault.Together(repairs...)
}

// faultOf translates the simulator's faults, as far as scenario.RandomShop generates them.
func faultOf(event *scenario.Fault) (_ fault.Fault, amount time.Duration) {
	switch event.Do {
	case "crash":
		return fault.Kill, 0
	case "power-off":
		return fault.PowerOff, 0
	case "pause":
		return fault.Freeze, 0
	case "link":
		return fault.SlowLink, 2 * event.Link.Latency.Draw(0) // One direction has the latency of both.
	case "slow-disk":
		return fault.SlowDisk, event.Work.D()
	case "clock":
		return fault.JumpDatabaseClock, (event.Ahead - event.Behind).D()
	case "partition":
		switch hasPeer := len(event.To) > 0; {
		case hasPeer && event.OneWay:
			return fault.CutOneWay, 0
		case hasPeer:
			return fault.CutLink, 0
		case event.OneWay:
			return fault.Mute, 0
		}
		return fault.Isolate, 0
	}
	panic("unknown fault " + event.Do)
}

// selectNodes understands one index, or "all".
func selectNodes(c *shopload.Deployment, selector scenario.Nodes) []*fixture.Node {
	if selector[0] == "all" {
		return c.Nodes()
	}
	i, err := strconv.Atoi(selector[0])
	fixture.Must(c.T, err)
	return c.Nodes()[i : i+1]
}
