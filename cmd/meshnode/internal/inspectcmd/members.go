package main

import (
	"context"
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/sim/report"
)

const membersLong = `Lists the members that a node knows, those that died or left lately too.

STATE is what the cluster thinks of a member: alive, suspect (it missed a probe
and has yet to answer), dead or left. SERVING is what the member says itself:
joining, serving, draining, standby (an application that cannot serve now) or
observer; only those who serve own keys. With TLS it may also be why a member that
would serve owns none: pending (it has yet to prove who it is), refused (it could
not) or expired (its certificate is good no more). SHARE is the fraction of the key
space that it owns by the asked node's table. AGE is how long ago the member's
process was started, by its clock; it is - for one that is dead or has left.

SERVING is "app down" while a member's app is unhealthy (app_unhealthy in JSON). The
member still routes calls. 'meshnode health --addr' of that member says why.

REACH is how the asked node itself reaches a member, which it asks for a sign of
life: ok; "tcp only" (UDP packets do not get there: news travels slowly, open the
port for UDP too); "udp only" (calls do not get there and go round by other
members); none. If anything is not ok, it takes the place of WEIGHT and AGE.

--wide shows all columns. INCARNATION grows when a member refutes a suspicion or
changes what it says of itself; BOOT is another one for each process; IDENTITY, with
TLS, is whether the member has proved to the asked node who it is: proven, pending,
refused or expired.`

func newMembers(a *app) *cobra.Command {
	var wide bool
	cmd := &cobra.Command{
		Use:   "members",
		Short: "List the members that a node knows",
		Long:  membersLong,
		Example: `  meshnode members
  meshnode members --wide
  meshnode members --addr 10.0.0.7:7101 -o json | jq -r '.[] | select(.state == "alive") | .name'`,
		Args: noArgs,
		RunE: action(func(ctx context.Context, _ *cobra.Command, _ []string) error { return a.members(ctx, wide) }),
	}
	a.anyAddrFlag(cmd)
	cmd.Flags().BoolVarP(&wide, "wide", "w", false, "show all columns")
	a.outputFlag(cmd)
	return cmd
}

func (a *app) members(ctx context.Context, wide bool) error {
	c, err := a.dial(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	reply, err := node.Members.Call(ctx, c, &node.MembersRequest{Check: true})
	if err != nil {
		return err
	}
	if a.json() {
		return a.printJSON(reply.Members)
	}
	return a.printLines(membersTable(reply.Members, wide).lines()...)
}

// membersTable returns the table of members. Unless wide is set, it fits into 80 columns with names
// of usual length.
func membersTable(members []node.MemberInfo, wide bool) *table {
	unreached := slices.ContainsFunc(members, func(m node.MemberInfo) bool { return m.Reach != "" && m.Reach != node.ReachOK })
	secured := slices.ContainsFunc(members, func(m node.MemberInfo) bool { return m.Identity != "" })
	columns := []struct {
		head  string
		shown bool
		cell  func(*node.MemberInfo) string
	}{
		{"NAME", true, func(m *node.MemberInfo) string { return m.Name }},
		{"ADDRESS", true, func(m *node.MemberInfo) string { return m.Addr }},
		{"STATE", true, func(m *node.MemberInfo) string { return m.State }},
		{"SERVING", true, func(m *node.MemberInfo) string { return dash(servingText(m)) }},
		{"ZONE", true, func(m *node.MemberInfo) string { return dash(report.OneLine(m.Zone)) }},
		{">WEIGHT", wide || !unreached, func(m *node.MemberInfo) string { return strconv.FormatFloat(m.Weight, 'f', -1, 64) }},
		{">SHARE", true, func(m *node.MemberInfo) string { return percent(m.Share) }},
		{">AGE", wide || !unreached, memberAge},
		{">INCARNATION", wide, func(m *node.MemberInfo) string { return strconv.FormatUint(uint64(m.Incarnation), 10) }},
		{"BOOT", wide, func(m *node.MemberInfo) string { return m.Boot }},
		{"IDENTITY", wide && secured, func(m *node.MemberInfo) string { return dash(m.Identity) }},
		{"REACH", wide || unreached, func(m *node.MemberInfo) string { return dash(m.Reach) }},
	}
	var heads []string
	for _, c := range columns {
		if c.shown {
			heads = append(heads, c.head)
		}
	}
	t := newTable(heads...)
	for i := range members {
		var row []string
		for _, c := range columns {
			if c.shown {
				row = append(row, c.cell(&members[i]))
			}
		}
		t.add(row...)
	}
	return t
}

// appDown replaces "serving" for a member whose app is unhealthy.
const appDown = "app down"

func servingText(m *node.MemberInfo) string {
	if m.AppUnhealthy && m.Serving == standingHealthy {
		return appDown
	}
	return m.Serving
}

// memberAge returns the age of a member's process, or - if the member is dead or has left.
func memberAge(m *node.MemberInfo) string {
	if m.State == stateDead || m.State == stateLeft {
		return "-"
	}
	return age(m.AgeSeconds)
}

// The states of members, as mesh.Members returns them.
const (
	stateAlive   = "alive"
	stateSuspect = "suspect"
	stateDead    = "dead"
	stateLeft    = "left"
)

// dash returns text, or - if it is empty.
func dash(text string) string {
	if text == "" {
		return "-"
	}
	return text
}
