package admincmd

import (
	"context"
	"regexp"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/cmd/meshnode/internal/clitest"
	"github.com/meshnode/meshnode/cmd/meshnode/internal/inspectcmd"
	"github.com/meshnode/meshnode/internal/node/adminrpc"
	"github.com/meshnode/meshnode/internal/observability/overview"
	"github.com/meshnode/meshnode/internal/traffic/placement"
	"github.com/meshnode/meshnode/internal/traffic/rebalance"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

func TestPlacementCommands(t *testing.T) {
	var seeds []string
	for _, version := range []string{"v1", "v2"} {
		n, err := node.New(node.Config{Name: "on-" + version, AppVersion: version, Profile: membership.Local, Seeds: seeds})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(n.Close)
		rpc.NewMethod[int, int]("cart.Add").Handle(n, func(_ context.Context, req *int) (*int, error) { return req, nil })
		if err := n.Start(t.Context()); err != nil {
			t.Fatal(err)
		}
		seeds = []string{n.Addr().String()}
	}
	run := func(command string) string {
		r := clitest.With(Commands, inspectcmd.Commands).Run(t, "", append(strings.Fields(command), "--addr", seeds[0])...)
		return r.Stdout + r.Stderr
	}
	clitest.WaitFor(t, func() bool { return strings.Contains(run("explain k --service cart"), "all 2 members agree") })
	for _, step := range [][2]string{
		{"rollout set cart v2", "want a version and --percent"},
		{"rollout set cart v2 --percent 100", `v1 +0.0% .* on-v1\nv2 +100.0% .* on-v2\nwarning: .* 2.0 times`},
		{"ring", "changes this for cart"},
		{"explain k --service cart", `the owner has that version\nlast change .* rollout of v2 at 100%`},
		{"rollout clear cart", "no rollout"},
		{"rollout status -o json", `^\[\]`},
		{"ring --service cart", "rollout cleared"},
		{"rebalance pause", "is paused"},
		{"rebalance resume", "is off"},
		{"rebalance plan typo", "typo"},
	} {
		if got := run(step[0]); !regexp.MustCompile(step[1]).MatchString(got) {
			t.Errorf("%s printed\n%s\nwant %s", step[0], got, step[1])
		}
	}
}

func TestPreviewNamesHotKeysAndOnlyNewOverrides(t *testing.T) {
	overrides := []placement.Override{{Partition: 1, Member: "a"}, {Partition: 2, Member: "b"}}
	m := &overview.Mesh{
		Plans: map[string]placement.Plan{"cart": {Overrides: overrides[:1]}},
		HotKeys: []adminrpc.HotKey{
			{Service: "cart", Key: "quiet", Partition: 1, Busy: 1},
			{Service: "cart", Key: "alice", Partition: 1, Busy: 2},
			{Service: "room", Key: "other", Partition: 1, Busy: 3},
		},
	}
	got := strings.Join(decisionLines(m, "cart", rebalance.Decision{Plan: placement.Plan{Overrides: overrides}, Hot: overrides[:1]}), "\n")
	if !regexp.MustCompile(`AFTER\nplace partition 2 on b.*\nhot: partition 1 \(key alice\) on a`).MatchString(got) {
		t.Error(got)
	}
}
