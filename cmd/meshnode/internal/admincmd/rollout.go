package admincmd

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/admin"
	"github.com/meshnode/meshnode/cmd/meshnode/internal/cli"
	"github.com/meshnode/meshnode/cmd/meshnode/internal/render"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/observability/overview"
	"github.com/meshnode/meshnode/rpc"
)

const rolloutLong = `Gives a percentage of a service's keys to the members with one --app-version, and the other keys to the
other members. Raising the percentage moves no key back. If either group is empty, the other serves
all keys. Calls without a key ignore the rollout. Each kind of entity is a service.

Set the rollout to 0 percent before you start the new members, or they take their share at once.
Lowering it does not undo a migration: states with a newer schema still need a member that knows it.`

func newRollout(a *cli.App) *cobra.Command {
	return cli.Parent(&cobra.Command{
		Use: "rollout", Short: "Move keys to a new app version step by step", Long: rolloutLong,
		Example: "  meshnode rollout set cart v2 --percent 10\n  meshnode rollout status\n  meshnode rollout clear cart",
	}, newRolloutSet(a), clientCommand(a, &cobra.Command{
		Use: "status [SERVICE]", Short: "Show the keys, errors and latency of each version",
		Long:    "Shows each rollout, and what the members of each version own and serve. It measures for a second.",
		Example: "  meshnode rollout status\n  meshnode rollout status cart -o json | jq '.[].versions'",
		Args:    cli.ArgCount(0, 1, "want at most one service"),
	}, func(ctx context.Context, c rpc.Caller, args []string) error {
		return printRollouts(ctx, a, c, args)
	}), clientCommand(a, &cobra.Command{
		Use: "clear SERVICE", Short: "End a rollout",
		Long:    "Spreads the keys over all members again, whatever their versions. Stop the unwanted version first.",
		Example: "  meshnode rollout clear cart",
		Args:    cli.ArgCount(1, 1, "want one service"),
	}, func(ctx context.Context, c rpc.Caller, args []string) error {
		if _, err := admin.SetRollout.Call(ctx, c, &admin.Rollout{Service: args[0]}); err != nil {
			return err
		}
		return a.Print(map[string]string{"service": args[0], "result": "cleared"}, args[0]+" has no rollout now, so all its members share its keys")
	}))
}

func newRolloutSet(a *cli.App) *cobra.Command {
	percent := -1
	cmd := &cobra.Command{
		Use: "set SERVICE VERSION --percent N", Short: "Give a percentage of a service's keys to a version", Long: rolloutLong,
		Example: "  meshnode rollout set cart v2 --percent 10",
		Args:    cli.ArgCount(2, 2, "want a service and an app version"),
	}
	cli.Flag(cmd, &percent, "percent", "", "", "give the version `N` percent of the keys, from 0 to 100 (required)", cli.ParseCount(0, 100))
	return clientCommand(a, cmd, func(ctx context.Context, c rpc.Caller, args []string) error {
		if percent < 0 || args[1] == "" { // an empty version would clear the rollout
			return cli.Usagef("want a version and --percent, as in 'meshnode rollout set cart v2 --percent 10'")
		}
		if _, err := admin.SetRollout.Call(ctx, c, &admin.Rollout{Service: args[0], Version: args[1], Percent: percent}); err != nil {
			return err
		}
		if err := printRollouts(ctx, a, c, args[:1]); err != nil {
			return fmt.Errorf("the rollout is set, but its status is unknown: %w", err)
		}
		return nil
	})
}

// printRollouts prints the rollouts of the given services, or of all.
func printRollouts(ctx context.Context, a *cli.App, c rpc.Caller, services []string) error {
	poller := overview.New(overview.Config{Caller: c})
	m, err := poller.Poll(ctx)
	if err == nil && len(m.Rollouts) > 0 && pause.For(ctx, time.Second) { // rates need two polls
		m, err = poller.Poll(ctx)
	}
	if err != nil {
		return err
	}
	list := slices.DeleteFunc(m.Rollouts, func(r overview.Rollout) bool { return len(services) > 0 && !slices.Contains(services, r.Service) })
	if len(list) == 0 && len(services) > 0 {
		return a.Print(list, services[0]+" has no rollout")
	} else if len(list) == 0 {
		return a.Print(list, "no rollout is set")
	}
	var lines []string
	for _, r := range list {
		t := render.NewTable("VERSION", ">KEYS", ">CALLS/S", ">ERRORS/S", ">P50", ">P99", "MEMBERS")
		for _, v := range r.Versions {
			t.Add(render.Dash(render.OneLine(v.Version)), render.Percent(v.Share), render.Rate(v.Served.Calls), render.Rate(v.Served.Errors),
				render.Millis(v.Served.P50), render.Millis(v.Served.P99), render.Join(v.Members, render.MaxNames))
		}
		lines = append(append(lines, "", fmt.Sprintf("%s: %d%% to %s", r.Service, r.Percent, render.Printable(r.Version))), t.Lines()...)
		if r.Warning != "" {
			lines = append(lines, "warning: "+r.Warning)
		}
	}
	for _, s := range m.Silent {
		fmt.Fprintf(a.Stderr, "warning: the calls of %s are not counted: %s\n", s.Node, render.OneLine(s.Error))
	}
	return a.Print(list, lines[1:]...)
}
