// Package storecmd implements the store command, which operates the built-in store, and backs up
// and restores any store.
package storecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/admin"
	"github.com/meshnode/meshnode/cmd/meshnode/internal/cli"
	"github.com/meshnode/meshnode/cmd/meshnode/internal/render"
	"github.com/meshnode/meshnode/internal/pause"
	"github.com/meshnode/meshnode/internal/queuerpc"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/rpc"
)

const storeLong = `Operates the store that holds durable entities, durable calls and timers. --addr must
name a node that runs with --store.

init, status and recover are for the built-in store. backup and restore work with any
store, so they also migrate between the built-in store and PostgreSQL.

Documentation: docs/how-to/run-builtin-store.md`

const initLong = `Creates the built-in store, and waits until it accepts writes. Run it once per cluster,
after you have started the nodes with --store builtin and --data-dir.

The store accepts writes once it has --store-replicas voters. init fails if the cluster
already has a store, and never changes one.

In a script, give --nodes the number of all nodes with a data directory. init then
succeeds if the store exists, and creates it only after all of them have reported that
they have none, so a network partition cannot cause a second store.`

const statusLong = `Shows the leader and the replicas of the built-in store, and how many more voters can
fail. LAG counts the log entries that a replica is behind the leader. A spare is a node
with a data directory that holds no copy.

The exit status is 1 if the store does not accept writes.`

const recoverLong = `Restarts the built-in store from its most recent surviving copy, after a majority of its
voters is lost for good. Writes that only the lost voters had stored are then missing,
even if they were acknowledged. If a lost voter can still return, start it instead.

Without --force it changes nothing, and prints what a recovery would do.`

// Commands returns the store command.
func Commands(a *cli.App) []*cobra.Command {
	parent := cli.Parent(&cobra.Command{
		Use: "store", Short: "Create, inspect, back up and restore the store", Long: storeLong,
		Example: "  meshnode store init\n  meshnode store status\n  meshnode store backup mesh.backup",
	})
	add := func(cmd *cobra.Command, body func(context.Context, *client.Client, []string) error) *cobra.Command {
		cmd.RunE = cli.Action(func(ctx context.Context, _ *cobra.Command, args []string) error {
			c, err := a.Dial(ctx)
			if err != nil {
				return err
			}
			defer c.Close()
			if err = body(ctx, c, args); errors.Is(err, rpc.Unimplemented) {
				return explainUnimplemented(ctx, c)
			}
			return err
		})
		a.AnyAddrFlag(cmd)
		a.OutputFlag(cmd)
		parent.AddCommand(cmd)
		return cmd
	}
	var timeout time.Duration
	var nodes int
	cmd := add(&cobra.Command{
		Use: "init", Short: "Create the built-in store", Long: initLong, Args: cli.NoArgs,
		Example: "  meshnode store init --addr 127.0.0.1:7101",
	}, func(ctx context.Context, c *client.Client, _ []string) error {
		return initStore(ctx, a, c, nodes, timeout)
	})
	cli.Flag(cmd, &nodes, "nodes", "", "", "wait for all `n` nodes with a data directory, and accept an existing store", cli.ParseCount(1, 10000))
	cli.Flag(cmd, &timeout, "timeout", "t", "2m", "wait up to this `duration` for the store to accept writes", cli.ParseTimeout)

	add(&cobra.Command{
		Use: "status", Short: "Show the built-in store's leader, replicas and health", Long: statusLong, Args: cli.NoArgs,
		Example: "  meshnode store status\n  meshnode store status -o json | jq .tolerates",
	}, func(ctx context.Context, c *client.Client, _ []string) error { return status(ctx, a, c) })

	canStop := &canStop{app: a}
	canStop.addFlags(add(canStop.command(), canStop.run))

	oneFile := cli.ArgCount(1, 1, "want one file")
	add(&cobra.Command{
		Use: "backup FILE", Short: "Write a consistent backup while the cluster runs", Long: backupLong, Args: oneFile,
		Example: "  meshnode store backup mesh.backup",
	}, func(ctx context.Context, c *client.Client, args []string) error {
		return writeBackup(ctx, a, c, args[0])
	})
	add(&cobra.Command{
		Use: "restore FILE", Short: "Restore a backup into an empty store", Long: restoreLong, Args: oneFile,
		Example: "  meshnode store restore mesh.backup",
	}, func(ctx context.Context, c *client.Client, args []string) error { return restore(ctx, a, c, args[0]) })

	var force bool
	cmd = add(&cobra.Command{
		Use: "recover", Short: "Restart the built-in store after the loss of a majority", Long: recoverLong, Args: cli.NoArgs,
		Example: "  meshnode store recover\n  meshnode store recover --force",
	}, func(ctx context.Context, c *client.Client, _ []string) error { return recoverStore(ctx, a, c, force) })
	cmd.Flags().BoolVar(&force, "force", false, "recover, and accept the loss of recent writes")
	return []*cobra.Command{parent}
}

// explainUnimplemented returns the error for a node that lacks a method of the store.
func explainUnimplemented(ctx context.Context, c rpc.Caller) error {
	reply, err := admin.Methods.Call(ctx, c, &admin.MethodsRequest{})
	if err == nil && slices.Contains(reply.Methods, queuerpc.Service+".Add") {
		return cli.Failf(rpc.Unimplemented, "the node's store is not the built-in one; with PostgreSQL, only backup and restore apply")
	}
	return cli.Failf(rpc.Unimplemented, "the node has no store; use the --addr of a node that runs with --store")
}

// createStore creates the store. If nodes is not zero, it returns an existing store instead, and
// creates one only after that many nodes with a data directory have answered.
func createStore(ctx context.Context, c rpc.Caller, nodes int, timeout time.Duration) (*admin.StoreStatusReply, error) {
	for began := time.Now(); nodes > 0; {
		s, err := admin.StoreStatus.Call(ctx, c, &struct{}{})
		if err != nil || s.ID != "" {
			return s, err
		}
		if len(s.Nodes) >= nodes {
			break
		}
		if time.Since(began) > timeout {
			return nil, cli.Failf(rpc.DeadlineExceeded, "only %d of %d nodes with a data directory answer, and the others may have a store", len(s.Nodes), nodes)
		}
		if !pause.For(ctx, 200*time.Millisecond) {
			return nil, ctx.Err()
		}
	}
	return admin.StoreInit.Call(ctx, c, &struct{}{})
}

func initStore(ctx context.Context, a *cli.App, c rpc.Caller, nodes int, timeout time.Duration) error {
	s, err := createStore(ctx, c, nodes, timeout)
	if err != nil {
		return err
	}
	began, shown := time.Now(), ""
	for s.Problem != "" {
		if time.Since(began) > timeout {
			return cli.Failf(rpc.DeadlineExceeded, "the store is created, but does not accept writes yet: %s; check it with 'meshnode store status'", s.Problem)
		}
		if s.Problem != shown && !a.JSON() && time.Since(began) > time.Second { // adding the voters takes a moment
			shown = s.Problem
			fmt.Fprintln(a.Stderr, "waiting:", render.OneLine(shown))
		}
		if !pause.For(ctx, 200*time.Millisecond) {
			return ctx.Err()
		}
		if next, err := admin.StoreStatus.Call(ctx, c, &struct{}{}); err == nil {
			s = next
		} else {
			s.Problem = err.Error()
		}
	}
	return a.Print(s, statusLines(s)...)
}

func status(ctx context.Context, a *cli.App, c rpc.Caller) error {
	s, err := admin.StoreStatus.Call(ctx, c, &struct{}{})
	if err != nil {
		return err
	}
	if err := a.Print(s, statusLines(s)...); err != nil || s.Problem == "" {
		return err
	}
	return cli.Failf(rpc.Unavailable, "%s", s.Problem)
}

func statusLines(s *admin.StoreStatusReply) []string {
	voters := 0
	nodes := render.NewTable("NODE", "ZONE", "ROLE", ">LAG", ">SIZE", "HEALTH")
	for _, n := range s.Nodes {
		lag, size, health := "-", "-", render.OneLine(n.Problem)
		if n.Healthy && (n.Role == "leader" || n.Role == "voter") {
			voters++
		}
		if n.Replica != "" && n.Bytes > 0 {
			lag, size = render.Thousands(n.Lag), render.Bytes(n.Bytes)
		}
		if n.Healthy && health == "" {
			health = "ok"
		}
		nodes.Add(n.Node, render.Dash(n.Zone), n.Role, lag, size, render.Dash(health))
	}
	t := render.NewTable("", "")
	t.Add("store", render.Dash(s.ID))
	if s.ID != "" {
		t.Add("leader", fmt.Sprintf("%s (term %d)", cmp.Or(s.Leader, "none"), s.Term))
		t.Add("voters", fmt.Sprintf("%d of %d are healthy", voters, s.Replicas))
	}
	if s.ID != "" && s.Tolerates >= 0 {
		t.Add("tolerates", render.Plural(s.Tolerates, "failure", "failures"))
	}
	return append(append(t.Lines()[1:], ""), nodes.Lines()...) // skip the empty heading
}

func recoverStore(ctx context.Context, a *cli.App, c rpc.Caller, force bool) error {
	r, err := admin.StoreRecover.Call(ctx, c, &admin.StoreRecoverRequest{Force: force})
	if err != nil {
		return err
	}
	missing := "any write"
	if !r.LastWrite.IsZero() {
		missing = "writes after " + r.LastWrite.UTC().Format("2006-01-02 15:04:05 MST")
	}
	t := render.NewTable("", "")
	t.Add("source", fmt.Sprintf("the copy on %s, up to log entry %s", r.Node, render.Thousands(r.Index)))
	t.Add("lost voters", strings.Join(r.Lost, ", "))
	t.Add("may be missing", missing+", even if acknowledged")
	outcome := "Nothing has changed. If the lost voters cannot return, run this again with --force."
	if force {
		outcome = "The store is recovered. It accepts writes once it has all its voters again; see 'meshnode store status'."
	}
	return a.Print(struct {
		*admin.StoreRecoverReply
		Recovered bool `json:"recovered"`
	}{r, force}, append(t.Lines()[1:], "", outcome)...)
}
