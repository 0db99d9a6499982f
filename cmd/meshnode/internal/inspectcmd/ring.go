package inspectcmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/cmd/meshnode/internal/cli"
	"github.com/meshnode/meshnode/cmd/meshnode/internal/render"
	"github.com/meshnode/meshnode/internal/node/adminrpc"
	"github.com/meshnode/meshnode/rpc"
)

const ringLong = `Shows how the queried node's routing table distributes keys among the members, and how
many partitions the most recent table changes moved.

LOAD is a member's share relative to its fair share; 1 is exactly fair. SPREAD is the
highest load. CAPACITY is the maximum number of partitions a member may own. REQUIRED
is the number of partitions that a change had to move, because their owner left or
their new owner joined.

Pending handoffs of this node, and the members they wait for, are listed below the table.

In a large cluster only the most and least loaded members are listed, unless you give --all.`

func newRing(a *cli.App) *cobra.Command {
	var all bool
	var service string
	cmd := &cobra.Command{
		Use:   "ring",
		Short: "Show the key distribution and recent table changes",
		Long:  ringLong,
		Example: `  meshnode ring
  meshnode ring --addr 10.0.0.7:7101 -o json | jq .spread`,
		Args: cli.NoArgs,
		RunE: a.WithClient(func(ctx context.Context, c rpc.Caller, _ []string) error {
			reply, err := adminrpc.Ring.Call(ctx, c, &adminrpc.RingRequest{Service: service})
			if err != nil {
				return err
			}
			return a.Print(reply, ringLines(reply, all, time.Now())...)
		}),
	}
	a.AnyAddrFlag(cmd)
	cmd.Flags().BoolVar(&all, "all", false, "show all members")
	serviceFlag(cmd, &service)
	a.OutputFlag(cmd)
	return cmd
}

// shownShares is the number of most loaded, and of least loaded, members that ring lists.
const shownShares = 8

// ringLines formats the reply of mesh.Ring as text. all lists every member, however many there are.
func ringLines(r *adminrpc.RingReply, all bool, now time.Time) []string {
	lines := []string{fmt.Sprintf("table %s of %s: %s, %s partitions, slack %d‰, spread %.3f, %s KiB",
		r.Fingerprint, r.Node, render.Plural(len(r.Shares), "owner", "owners"), render.Thousands(int64(r.Partitions)), r.Slack, r.Spread,
		render.Thousands((r.Bytes+1023)/1024))}
	shares := slices.Clone(r.Shares)
	cut := !all && len(shares) > 2*shownShares
	if cut {
		slices.SortStableFunc(shares, func(a, b adminrpc.ShareInfo) int { return cmp.Compare(b.Load, a.Load) })
	}
	t := render.NewTable("NAME", "ZONE", ">WEIGHT", ">PARTITIONS", ">CAPACITY", ">SHARE", ">LOAD", "")
	most := 0.0
	for _, s := range shares {
		most = max(most, s.Fraction)
	}
	for i, s := range shares {
		switch {
		case cut && i == shownShares:
			t.Add(fmt.Sprintf("… %s more", render.Thousands(len(shares)-2*shownShares)), "", "", "", "", "", "", "")
			continue
		case cut && i > shownShares && i < len(shares)-shownShares:
			continue
		}
		t.Add(s.Name, render.Dash(render.OneLine(s.Zone)), strconv.FormatFloat(s.Weight, 'f', -1, 64), render.Thousands(s.Partitions),
			render.Thousands(s.Capacity), render.Percent(s.Fraction), fmt.Sprintf("%.3f", s.Load), render.Bar(s.Fraction/max(most, 1e-9)/2, render.BarWidth))
	}
	lines = append(lines, t.Lines()...)
	for _, w := range r.Waiting {
		lines = append(lines, fmt.Sprintf("%s at %s: %s", w.Service, r.Node, render.OneLine(w.Text)))
	}
	if len(r.Changes) == 0 {
		return lines
	}
	changes := render.NewTable(">AGO", ">OWNERS", ">MOVED", ">REQUIRED", ">RATIO", "WHAT", "TABLE")
	for _, c := range slices.Backward(r.Changes) {
		ratio := "-"
		if c.Required > 0 {
			ratio = fmt.Sprintf("%.2f", float64(c.Moved)/float64(c.Required))
		}
		changes.Add(render.Age(now.Sub(c.At).Seconds()), fmt.Sprint(c.Owners), render.Thousands(c.Moved), render.Thousands(c.Required), ratio, whoChanged(&c), c.New)
	}
	return append(append(lines, "", "recent table changes:"), changes.Lines()...)
}
