package inspectcmd

import (
	"context"
	"math"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/cmd/meshnode/internal/cli"
	"github.com/meshnode/meshnode/cmd/meshnode/internal/render"
	"github.com/meshnode/meshnode/internal/node/adminrpc"
	"github.com/meshnode/meshnode/rpc"
)

const ownerLong = `Shows the owners of keys according to the queried node's routing table.

Calls for a key go to its first owner. The others are fallback owners, in failover
order, and are in different zones where possible. Nodes with the same table fingerprint
agree on every owner.`

func newOwner(a *cli.App) *cobra.Command {
	var owners int
	var service string
	cmd := &cobra.Command{
		Use:   "owner KEY...",
		Short: "Show the owners of keys",
		Long:  ownerLong,
		Example: `  meshnode owner alice bob
  meshnode owner alice --owners 1 -o json | jq -r '.[0].owners[0]'`,
		Args: cli.ArgCount(1, math.MaxInt, "no key given; name one or more, as in 'meshnode owner alice'"),
		RunE: a.WithClient(func(ctx context.Context, c rpc.Caller, args []string) error {
			return runOwner(ctx, a, c, args, owners, service)
		}),
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	a.AnyAddrFlag(cmd)
	cli.Flag(cmd, &owners, "owners", "n", "3", "show `n` owners per key, including fallback owners", cli.ParseCount(1, 1000))
	serviceFlag(cmd, &service)
	a.OutputFlag(cmd)
	return cmd
}

func runOwner(ctx context.Context, a *cli.App, c rpc.Caller, keys []string, owners int, service string) error {
	reply, err := adminrpc.Owner.Call(ctx, c, &adminrpc.OwnerRequest{Keys: keys, N: owners, Service: service})
	if err != nil {
		return err
	}
	if a.JSON() {
		for i := range reply.Owners { // print [] instead of null for no owners
			reply.Owners[i].Owners = append([]string{}, reply.Owners[i].Owners...)
		}
		return a.PrintJSON(reply.Owners)
	}
	t := render.NewTable("KEY", ">PARTITION", "OWNER", "THEN", "TABLE")
	for _, o := range reply.Owners {
		first := ""
		then := ""
		if len(o.Owners) > 0 {
			first = o.Owners[0]
			then = strings.Join(o.Owners[1:], ", ")
		}
		t.Add(render.Printable(o.Key), strconv.FormatUint(uint64(o.Partition), 10), render.Dash(first), render.Dash(then), o.Fingerprint)
	}
	return a.PrintLines(t.Lines()...)
}
