//go:build process && linux

package chaos

import (
	"fmt"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/tests/fault"
	"github.com/meshnode/meshnode/tests/fixture"
)

// report stops the given clients and returns their results. No node may have served a key that it
// neither owned nor took over.
func (c *chaos) report(loaders ...*loader) []loadReport {
	t := c.T
	t.Helper()
	var reports []loadReport
	for _, l := range loaders {
		r := c.stopClient(l)
		t.Logf("%s: %d calls, %d failed, %d failovers, %d relayed, %d hedges; p99 %.1f ms, max %.0f ms",
			l.Name, r.Calls, r.Failed, r.Failovers, r.Stats["relayed_calls"], r.Stats["hedges"], r.P99, r.Max)
		if r.Wrong > 0 || r.Unowned > 0 {
			t.Errorf("%s: %d answers to another key, %d by nodes that neither owned the key nor stood in", l.Name, r.Wrong, r.Unowned)
		}
		reports = append(reports, r)
	}
	return reports
}

// wantNoFailures checks that calls were made and that none failed.
func (c *chaos) wantNoFailures(reports ...loadReport) {
	for _, r := range reports {
		if r.Failed > 0 || r.Calls < 100 {
			c.T.Errorf("%d of %d calls failed: %v %v", r.Failed, r.Calls, r.Codes, r.Errors)
		}
	}
}

// The network splits into three members and two. Both sides must end up serving all keys, each with
// its own table, because there is no mutual exclusion across a cut. After it heals there must be a
// single table again.
func TestPartitionSplit(t *testing.T) {
	fixture.InNetwork(t, func(network *fixture.Network) {
		c := startMembers(t, network)
		during := []*loader{c.load(c.Node(0), nil), c.load(c.Node(3), nil)}
		time.Sleep(time.Second)
		three := append(c.Nodes()[:3], during[0].Node)
		two := append(c.Nodes()[3:5], during[1].Node)
		heal := fault.Partition(three, two)
		t.Logf("each side has a table of its own after %v", fixture.AwaitConverged(t, three...)+fixture.AwaitConverged(t, two...))
		// Until both sides have noticed the cut, keys whose owners are all on the other side must wait.
		c.report(during...)
		settled := []*loader{c.load(c.Node(0), during[0]), c.load(c.Node(3), during[1])}
		time.Sleep(3 * time.Second)
		c.wantNoFailures(c.report(settled...)...)
		heal()
		t.Logf("one table %.1f s after the cut has healed", c.AwaitConverged().Seconds())
		healed := []*loader{c.load(c.Node(0), during[0]), c.load(c.Node(3), during[1])}
		time.Sleep(time.Second)
		c.wantNoFailures(c.report(healed...)...)
	})
}

// One client's packets do not reach one owner, which all others can reach. Its calls must get there
// through the next owner, and no node may take over the keys.
func TestPartitionAsymmetric(t *testing.T) {
	fixture.InNetwork(t, func(network *fixture.Network) {
		c := startMembers(t, network, "-probe-timeout", fixture.LongProbeTimeout.String())
		before, err := c.Node(0).Ping()
		if err != nil {
			t.Fatal(err)
		}
		clients := []*loader{c.load(c.Node(0), nil), c.load(c.Node(0), nil)}
		time.Sleep(time.Second)
		fault.CutOneWay.Inject(fault.Target{Victim: clients[0].Node, Peer: c.Node(2)})
		time.Sleep(8 * time.Second)
		reports := c.report(clients...)
		c.wantNoFailures(reports...)
		if reports[0].Stats["relayed_calls"] == 0 {
			t.Error("no call of the client that is cut off was relayed")
		}
		for i, r := range reports {
			if r.Failovers > 0 {
				t.Errorf("client %d: %d calls were served by another owner though the first lives", i+1, r.Failovers)
			}
		}
		after, err := c.Node(0).Ping()
		if err != nil || after.Fingerprint != before.Fingerprint {
			t.Errorf("the table became %+v, %v; it was %+v", after, err, before)
		}
	})
}

// The link between two members is cut. Both must stay members, and clients must notice nothing.
// Calls from one of them for the other's keys must go through a third member.
func TestPartitionSingleLink(t *testing.T) {
	fixture.InNetwork(t, func(network *fixture.Network) {
		c := startMembers(t, network)
		// If a client bypassed one of the two because it is slow, the other would take over the key.
		longTimeout := []string{"-probe-timeout", fixture.LongProbeTimeout.String(), "-hedge", "0"}
		clients := []*loader{c.load(c.Node(0), nil, longTimeout...), c.load(c.Node(0), nil, longTimeout...)}
		time.Sleep(time.Second)
		heal := fault.CutLink.Inject(fault.Target{Victim: c.Node(0), Peer: c.Node(1)})
		first, second := c.Node(0), c.Node(1)
		answered := 0
		for end := time.Now().Add(6 * time.Second); time.Now().Before(end); {
			for _, key := range fixture.Keys(25) {
				out := first.MustRun(fmt.Sprintf(`call mesh.Echo {"data":"x"} --key %s --idempotent --hedge 50ms --timeout %v -o json`, key, testkit.TargetTimeout(2*time.Second)))
				said := fixture.DecodeJSON[struct{ Node string }](t, out)
				if said.Node == second.Name {
					answered++
				}
			}
		}
		if answered == 0 {
			t.Errorf("no call through %s was answered by %s", first.Name, second.Name)
		}
		t.Logf("%d calls that %s carried were answered by %s, across the cut", answered, first.Name, second.Name)
		reports := c.report(clients...)
		c.wantNoFailures(reports...)
		for i, r := range reports {
			if r.Failovers > 0 {
				t.Errorf("client %d: %d calls were served by another owner though the first lives", i+1, r.Failovers)
			}
		}
		heal()
		c.AwaitConverged()
	})
}
