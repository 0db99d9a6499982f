//go:build process

package proctest

import (
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
)

// report stops the given clients and returns their results. No node may have served a key that it
// neither owned nor took over.
func (is *partitionCluster) report(loaders ...*loader) []loadReport {
	t := is.chaos.t
	t.Helper()
	var reports []loadReport
	for _, l := range loaders {
		r := l.stopLoad(t)
		t.Logf("%s: %d calls, %d failed, %d failovers, %d relayed, %d hedges; p99 %.1f ms, max %.0f ms",
			l.name, r.Calls, r.Failed, r.Failovers, r.Stats["relayed_calls"], r.Stats["hedges"], r.P99, r.Max)
		if r.Wrong > 0 || r.Unowned > 0 {
			t.Errorf("%s: %d answers to another key, %d by nodes that neither owned the key nor stood in", l.name, r.Wrong, r.Unowned)
		}
		reports = append(reports, r)
	}
	return reports
}

// wantNoFailures checks that calls were made and that none failed.
func (is *partitionCluster) wantNoFailures(reports ...loadReport) {
	for _, r := range reports {
		if r.Failed > 0 || r.Calls < 100 {
			is.chaos.t.Errorf("%d of %d calls failed: %v %v", r.Failed, r.Calls, r.Codes, r.Errors)
		}
	}
}

// The network splits into three members and two. Both sides must end up serving all keys, each with
// its own table, because there is no mutual exclusion across a cut. After it heals there must be a
// single table again.
func TestPartitionSplit(t *testing.T) {
	is := startPartitionCluster(t)
	a, b := []int{0, 1, 2, 5}, []int{3, 4, 6}
	during := []*loader{is.client("load-1", 0), is.client("load-2", 3)}
	is.runFor(time.Second)
	for _, i := range a {
		for _, j := range b {
			is.cut(is.hosts[i], is.hosts[j])
		}
	}
	is.waitSide(is.members[:3])
	is.waitSide(is.members[3:])
	// Until both sides have noticed the cut, keys whose owners are all on the other side must wait.
	is.report(during...)
	settled := []*loader{is.client("load-3", 0), is.client("load-4", 3)}
	is.runFor(3 * time.Second)
	is.wantNoFailures(is.report(settled...)...)
	is.heal(is.hosts)
	t.Logf("one table %.1f s after the cut has healed", is.waitSettled(chaosNodes).Seconds())
	healed := []*loader{is.client("load-5", 0), is.client("load-6", 3)}
	is.runFor(time.Second)
	is.wantNoFailures(is.report(healed...)...)
}

// One client's packets do not reach one owner, which all others can reach. Its calls must get there
// through the next owner, and no node may take over the keys.
func TestPartitionAsymmetric(t *testing.T) {
	is := startPartitionCluster(t, "-probe-timeout", patientProbeTimeout.String())
	before, err := is.ping(is.members[0])
	if err != nil {
		t.Fatal(err)
	}
	clients := []*loader{is.client("load-1", 0), is.client("load-2", 0)}
	is.runFor(time.Second)
	is.drop(is.hosts[5], is.hosts[2])
	is.runFor(8 * time.Second)
	reports := is.report(clients...)
	is.wantNoFailures(reports...)
	if reports[0].Stats["relayed_calls"] == 0 {
		t.Error("no call of the client that is cut off was relayed")
	}
	for i, r := range reports {
		if r.Failovers > 0 {
			t.Errorf("client %d: %d calls were served by another owner though the first lives", i+1, r.Failovers)
		}
	}
	after, err := is.ping(is.members[0])
	if err != nil || after.Fingerprint != before.Fingerprint {
		t.Errorf("the table became %+v, %v; it was %+v", after, err, before)
	}
}

// The link between two members is cut. Both must stay members, and clients must notice nothing.
// Calls from one of them for the other's keys must go through a third member.
func TestPartitionSingleLink(t *testing.T) {
	is := startPartitionCluster(t)
	// If a client bypassed one of the two because it is slow, the other would take over the key.
	patient := []string{"-probe-timeout", patientProbeTimeout.String(), "-hedge", "0"}
	clients := []*loader{is.client("load-1", 0, patient...), is.client("load-2", 0, patient...)}
	is.runFor(time.Second)
	is.cut(is.hosts[0], is.hosts[1])
	first, second := is.members[0], is.members[1]
	answered := 0
	for end := time.Now().Add(6 * time.Second); time.Now().Before(end); {
		for _, key := range keysOf(25) {
			var said struct {
				Node string `json:"node"`
			}
			err := is.queryMember(first, &said, "call", "mesh.Echo", `{"data":"x"}`, "--key", key, "--idempotent", "--hedge", "50ms", "--timeout", testkit.TargetTimeout(2*time.Second).String())
			if err != nil {
				t.Fatalf("key %s through %s: %v", key, first.name, err)
			}
			if said.Node == second.name {
				answered++
			}
		}
	}
	if answered == 0 {
		t.Errorf("no call through %s was answered by %s", first.name, second.name)
	}
	t.Logf("%d calls that %s carried were answered by %s, across the cut", answered, first.name, second.name)
	reports := is.report(clients...)
	is.wantNoFailures(reports...)
	for i, r := range reports {
		if r.Failovers > 0 {
			t.Errorf("client %d: %d calls were served by another owner though the first lives", i+1, r.Failovers)
		}
	}
	is.heal(is.hosts)
	is.waitSettled(chaosNodes)
}
