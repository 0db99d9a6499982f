package sim_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

// reachOf returns how one node reports its reach to the others. If check is set, the node probes
// them first.
func reachOf(t *testing.T, c *sim.Cluster, i int, check bool) string {
	t.Helper()
	n := c.Node(i)
	reply, err := admin.Members.Call(t.Context(), n, &admin.MembersRequest{Check: check}, rpc.Peer(n.Name()))
	if err != nil {
		t.Fatal(err)
	}
	var all []string
	for _, m := range reply.Members {
		all = append(all, fmt.Sprintf("%s:%s", m.Name, m.Reach))
	}
	return strings.Join(all, " ")
}

// If UDP or TCP is blocked, each node reports that for the members that it cannot reach. Once it is
// unblocked, the node reports them as reachable. The test asks with and without a fresh probe.
func TestMembersShowReach(t *testing.T) {
	for name, tt := range map[string]struct {
		apply         func(*sim.Link)
		want, unasked string
	}{
		"udp":  {func(l *sim.Link) { l.NoPackets = true }, "n000: n001:tcp only n002:tcp only", "n000: n001:tcp only n002:tcp only"},
		"tcp":  {func(l *sim.Link) { l.NoStreams = true }, "n000: n001:udp only n002:ok", ""},
		"both": {func(l *sim.Link) { l.NoStreams, l.NoPackets = true, true }, "n000: n001:none n002:ok", ""},
	} {
		t.Run(name, func(t *testing.T) {
			testsim.Test(t, sim.Config{Nodes: 3, Table: testTable, Seed: 5, Setup: serveWhere}, func(t *testing.T, c *sim.Cluster) {
				if got := reachOf(t, c, 0, true); got != "n000: n001:ok n002:ok" {
					t.Errorf("at first %q", got)
				}
				to := []int{1}
				if name == "udp" {
					to = nil // if only one pair is blocked, gossip takes a detour
				}
				rules := []func(){c.Change([]int{0}, to, tt.apply), c.Change(to, []int{0}, tt.apply)}
				time.Sleep(10 * time.Second)
				if got := reachOf(t, c, 0, true); got != tt.want {
					t.Errorf("with %s blocked %q, want %q", name, got, tt.want)
				}
				if got := reachOf(t, c, 0, false); tt.unasked != "" && got != tt.unasked {
					t.Errorf("with %s blocked, unasked, %q, want %q", name, got, tt.unasked)
				}
				for _, r := range rules {
					r()
				}
				time.Sleep(10 * time.Second)
				if got := reachOf(t, c, 0, true); got != "n000: n001:ok n002:ok" {
					t.Errorf("in the end %q", got)
				}
			})
		})
	}
}
