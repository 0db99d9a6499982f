//go:build process && linux

package chaos

import (
	"fmt"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/checks/values"
	"github.com/meshnode/meshnode/tests/fault"
	"github.com/meshnode/meshnode/tests/fixture"
)

func TestLossyMemberGivesUpItsKeysAndReturns(t *testing.T) {
	for _, share := range testkit.Size([]float64{0.3}, []float64{0.3, 0.5}) {
		t.Run(fmt.Sprint(share), func(t *testing.T) {
			fixture.InNetwork(t, func(network *fixture.Network) { testLoss(t, network, share) })
		})
	}
}

func testLoss(t *testing.T, network *fixture.Network, share float64) {
	const timeout = 5 * time.Minute // A node that waits for a processor starts its measurement again.
	c := startValues(t, network, 6, "-values", "plain")
	victim := c.Node(3)
	isOwner := func() bool { return len(c.Local.TableOf("values").Owned(victim.Name)) > 0 }
	repair := fault.LosePackets(c, victim, share)
	t.Log("it gives up its keys after", testkit.Eventually(t, timeout, "the member gives up its keys", func() bool {
		m, _ := c.Local.Members().Find(victim.Name)
		return m.LossPercent > 0 && !isOwner()
	}))
	c.Node(0).Await("members", 0, "% loss")
	c.Node(0).Await("doctor --timeout 3s", 1, victim.Name+" loses")

	var slowest time.Duration
	for range testkit.Size(10, 600) {
		began := time.Now()
		if values.SetAll(t, c.Local, 1); isOwner() {
			t.Fatal("the member owns keys again")
		}
		slowest = max(slowest, time.Since(began))
		time.Sleep(100 * time.Millisecond)
	}
	t.Log("the slowest batch of 200 calls took", slowest)
	repair()
	t.Log("it returns after", testkit.Eventually(t, timeout, "the member returns", isOwner))
}

func TestDoctorNamesAWrongMTU(t *testing.T) {
	fixture.InNetwork(t, func(network *fixture.Network) {
		c := fixture.StartCluster(t, 3, fixture.Config{Network: network})
		fault.WrongMTU(c, c.Node(2))
		c.Node(0).Await("doctor", 1, fmt.Sprintf("wrong MTU: only small packets pass between %s and %s", c.Node(2).Name, c.Node(0).Name))
	})
}

func TestSecondOfTwoNodesTakesOver(t *testing.T) {
	t.Parallel()
	// With this profile, gossip takes longer than the timeout of the call to remove a member.
	c := fixture.StartCluster(t, 2, fixture.Config{Flags: []string{"--profile", "wan"}})
	c.Node(1).Kill()
	for _, key := range fixture.Keys(12) {
		c.Node(0).MustRun(`call mesh.Echo {"data":"x"} --idempotent --timeout 15s --key ` + key)
	}
}
