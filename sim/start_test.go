package sim_test

import (
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/internal/checks/values"
	"github.com/meshnode/meshnode/internal/control/extension"
	"github.com/meshnode/meshnode/sim"
)

func TestBurstOfJoinsIsOneEntryOfTheHistory(t *testing.T) {
	testsim.Test(t, sim.Config{Nodes: 12, Table: testTable, Setup: values.Serve}, func(t *testing.T, c *sim.Cluster) {
		time.Sleep(5 * time.Second)
		changes := func() uint64 { return c.Node(0).Stats()["table_changes"] }
		before := changes()
		for range 6 {
			_, _ = c.Add()
			time.Sleep(200 * time.Millisecond)
			values.SetAll(t, c.Node(0), 1)
		}
		mustStop(t, c, 1)
		history := extension.Of(c.Node(0)).History()
		burst, leave := history[len(history)-2], history[len(history)-1]
		if changes()-before != 3 || len(burst.Joined) != 5 || burst.Moved == 0 || burst.New != leave.Old || len(leave.Left) != 1 {
			t.Errorf("%d changes, of which the last are %+v and %+v; want a join, five more, and the leave", changes()-before, burst, leave)
		}
	})
}
