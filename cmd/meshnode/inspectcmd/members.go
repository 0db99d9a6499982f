package inspectcmd

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/cmd/meshnode/cli"
	"github.com/meshnode/meshnode/cmd/meshnode/cli/render"
	"github.com/meshnode/meshnode/gateway/overview"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/rpc"
)

const membersLong = `Lists the members that a node knows, including those that recently died or left.

STATE     the failure detector's view: alive, suspect (missed a probe), dead (after a timeout)
          or left. "exited" means that the queried node has proved the exit of the process.
SERVING   the member's own status: joining, serving, draining, standby (temporarily
          unable to serve), cordoned (by 'meshnode drain') or observer. Only serving members
          own keys. With TLS it can also be pending (identity not verified yet),
          refused (verification failed) or expired. "app down" (app_unhealthy in JSON) means
          that the member's app is unhealthy; the member still routes calls, and
          'meshnode health --addr' shows the reason. "over memory" means that a handoff has
          given it more in-memory entities than its --memory-limit allows, so none can grow.
          "demoted" means that it is only a last fallback owner, because of its REASON.
REASON    why the member does not serve some or all of its services: "40% loss" (of its
          probes; loss_percent in JSON), flapping, unreachable (nobody can connect to it),
          "cut off" (nor can it), "service down", "store unavailable", "store mismatch",
          or drained (it is about to leave).
SHARE     the member's fraction of the key space in the queried node's routing table.
          If services have other shares, a second table lists those.
AGE       the member's uptime by its own clock, or - if it is dead or has left.
VERSION   the member's version of meshnode, and APP its --app-version.
BUILD     standard, or full if it can host entities; - for a program that embeds its node.
REACH     the result of a probe from the queried node: ok, "tcp only" (UDP is blocked,
          which slows gossip), "udp only" (calls are relayed through other members) or
          none. It replaces WEIGHT and AGE if any member is not ok.

--wide shows all columns, including:

INCARNATION  increases when a member refutes a suspicion or updates its metadata,
             and may rise steadily while it reaches only a few others.
BOOT         identifies the process; it changes on every restart.
IDENTITY     with TLS, whether the queried node has verified the member's identity:
             proven, pending, refused or expired.`

func newMembers(a *cli.App) *cobra.Command {
	var wide bool
	cmd := &cobra.Command{
		Use:        "members",
		SuggestFor: []string{"status", "nodes", "peers"},
		Short:      "List the cluster's members",
		Long:       membersLong,
		Example: `  meshnode members
  meshnode members --wide
  meshnode members --addr 10.0.0.7:7101 -o json | jq -r '.[] | select(.state == "alive") | .name'`,
		Args: cli.NoArgs,
		RunE: a.WithClient(func(ctx context.Context, c rpc.Caller, _ []string) error {
			reply, err := admin.Members.Call(ctx, c, &admin.MembersRequest{Check: true})
			if err != nil {
				return err
			}
			if a.JSON() {
				return a.PrintJSON(reply.Members)
			}
			return a.PrintLines(append(membersTable(reply.Members, wide).Lines(), serviceShareLines(ctx, c)...)...)
		}),
	}
	a.AnyAddrFlag(cmd)
	cmd.Flags().BoolVarP(&wide, "wide", "w", false, "show all columns")
	a.OutputFlag(cmd)
	return cmd
}

// membersOrNone returns the members for a command that can do without them.
func membersOrNone(ctx context.Context, c rpc.Caller) []admin.MemberInfo {
	reply, err := admin.Members.Call(ctx, c, &admin.MembersRequest{})
	if err != nil {
		return nil
	}
	return reply.Members
}

// membersTable formats the member list. Unless wide is set, it fits in 80 columns for typical
// names.
func membersTable(members []admin.MemberInfo, wide bool) *render.Table {
	unreached := slices.ContainsFunc(members, func(m admin.MemberInfo) bool { return m.Reach != "" && m.Reach != adminrpc.ReachOK })
	secured := slices.ContainsFunc(members, func(m admin.MemberInfo) bool { return m.Identity != "" })
	hasVersion := slices.ContainsFunc(members, func(m admin.MemberInfo) bool { return m.Version != "" })
	hasBuild := slices.ContainsFunc(members, func(m admin.MemberInfo) bool { return m.Build != "" })
	hasAppVersion := slices.ContainsFunc(members, func(m admin.MemberInfo) bool { return m.AppVersion != "" })
	hasLabels := slices.ContainsFunc(members, func(m admin.MemberInfo) bool { return len(m.Labels) > 0 })
	hasReason := slices.ContainsFunc(members, func(m admin.MemberInfo) bool { return reasonsText(&m) != "" })
	columns := []struct {
		head  string
		shown bool
		cell  func(*admin.MemberInfo) string
	}{
		{"NAME", true, func(m *admin.MemberInfo) string { return m.Name }},
		{"ADDRESS", true, func(m *admin.MemberInfo) string { return m.Addr }},
		{"STATE", true, overview.StateOf},
		{"SERVING", true, func(m *admin.MemberInfo) string { return render.Dash(overview.ServingOf(m)) }},
		{"REASON", hasReason, func(m *admin.MemberInfo) string { return render.Dash(reasonsText(m)) }},
		{"ZONE", true, func(m *admin.MemberInfo) string { return render.Dash(render.OneLine(m.Zone)) }},
		{">WEIGHT", wide || !unreached, func(m *admin.MemberInfo) string { return strconv.FormatFloat(m.Weight, 'f', -1, 64) }},
		{">SHARE", true, func(m *admin.MemberInfo) string { return render.Percent(m.Share) }},
		{">AGE", wide || !unreached, memberAge},
		{"VERSION", hasVersion, func(m *admin.MemberInfo) string { return render.Dash(render.OneLine(m.Version)) }},
		{"BUILD", hasBuild, func(m *admin.MemberInfo) string { return render.Dash(render.OneLine(m.Build)) }},
		{"APP", hasAppVersion, func(m *admin.MemberInfo) string { return render.Dash(render.OneLine(m.AppVersion)) }},
		{">INCARNATION", wide, func(m *admin.MemberInfo) string { return strconv.FormatUint(uint64(m.Incarnation), 10) }},
		{"BOOT", wide, func(m *admin.MemberInfo) string { return m.Boot }},
		{"IDENTITY", wide && secured, func(m *admin.MemberInfo) string { return render.Dash(m.Identity) }},
		{"REACH", wide || unreached, func(m *admin.MemberInfo) string { return render.Dash(m.Reach) }},
		{"LABELS", hasLabels, labelsText},
	}
	var heads []string
	for _, c := range columns {
		if c.shown {
			heads = append(heads, c.head)
		}
	}
	t := render.NewTable(heads...)
	for i := range members {
		var row []string
		for _, c := range columns {
			if c.shown {
				row = append(row, c.cell(&members[i]))
			}
		}
		t.Add(row...)
	}
	return t
}

func reasonsText(m *admin.MemberInfo) string {
	return render.OneLine(strings.Join(overview.ReasonsOf(m), ", "))
}

// memberAge returns the age of a member's process, or - if the member is dead or has left.
func memberAge(m *admin.MemberInfo) string {
	if m.State == stateDead || m.State == stateLeft {
		return "-"
	}
	return render.Age(m.AgeSeconds)
}

// Member states, as returned by mesh.Members.
const (
	stateDead = "dead"
	stateLeft = "left"
)

func labelsText(m *admin.MemberInfo) string {
	var pairs []string
	for _, name := range slices.Sorted(maps.Keys(m.Labels)) {
		pairs = append(pairs, name+"="+m.Labels[name])
	}
	return render.Dash(render.OneLine(strings.Join(pairs, ",")))
}
