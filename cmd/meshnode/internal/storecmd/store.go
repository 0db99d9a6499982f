// Package storecmd implements the store command, which creates, inspects, backs up and restores
// any store, and maintains the built-in one.
package storecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/admin"
	"github.com/meshnode/meshnode/cmd/meshnode/internal/cli"
	"github.com/meshnode/meshnode/cmd/meshnode/internal/render"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/entities/messages/queuerpc"
	"github.com/meshnode/meshnode/internal/node/adminrpc"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/rpc"
)

const storeLong = `Operates the store that holds durable entities, messages and timers. --addr must
name a node that runs with --store.

compact and recover are for the built-in store. backup and restore work with any store, so
they also migrate between the built-in store, PostgreSQL and MongoDB.

Documentation: docs/how-to/run-builtin-store.md`

const initLong = `Creates the store, and waits until it accepts writes. Run it once per cluster, after you
have started the nodes with --store. It fails if a member knows a store, and never changes one.

The built-in store accepts writes once --store-replicas nodes with a --data-dir hold a copy.

In a script, give --nodes the number of all nodes with a data directory. init then
succeeds if the store exists. It creates the built-in one only after all of them have reported
that they have none, so a network partition cannot cause a second store. It creates
none if more nodes answer.`

const statusLong = `Shows the store's id and the clock that differs most from the majority's. For the built-in
store, it shows the leader and the replicas, and how many more voters can fail. LAG counts
the log entries that a replica is behind, and FREE the space on its volume. A spare is a
node with a data directory that holds no copy.

The exit status is 1 if the store does not accept writes, or if there is a warning: a copy
is missing, behind or short of space, the clocks await confirm-time, or a member
does not answer or cannot use the store. It is also 1 if a scheduled backup is overdue.`

const compactLong = `Rewrites the database of each replica of the built-in store without its free space, one
after the other. Calls continue meanwhile. A replica needs room for a second copy of its data.

A replica also does this by itself once more than half of its file is free.`

const recoverLong = `Restarts the built-in store from its most recent surviving copy, after a majority of its
voters is lost for good. Writes that only the lost voters had stored are then missing,
even if they were acknowledged. If a lost voter can still return, start it instead.

If the voters were only cut off, the store has two histories when they return, and rejects
all requests. Choose one with --keep.

Without --force it changes nothing, and prints what a recovery would do.`

func Commands(a *cli.App) []*cobra.Command {
	parent := cli.Parent(&cobra.Command{
		Use:     "store",
		Short:   "Create, inspect, back up and restore the store",
		Long:    storeLong,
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
	addStoreCommands(a, add)
	addBackup(a, add)
	parent.AddCommand(newBackups(a))
	addRestore(a, add)
	addConfirmTime(a, add)
	return []*cobra.Command{parent}
}

// addFunc adds a subcommand whose body gets a client and the arguments.
type addFunc = func(cmd *cobra.Command, body func(context.Context, *client.Client, []string) error) *cobra.Command

func addStoreCommands(a *cli.App, add addFunc) {
	var timeout time.Duration
	var nodes int
	cmd := add(&cobra.Command{
		Use:     "init",
		Short:   "Create the store",
		Long:    initLong,
		Args:    cli.NoArgs,
		Example: "  meshnode store init --addr 127.0.0.1:7101",
	}, func(ctx context.Context, c *client.Client, _ []string) error {
		return initStore(ctx, a, c, nodes, timeout)
	})
	cli.Flag(cmd, &nodes, "nodes", "", "", "wait for all `n` nodes with a data directory, and accept an existing store", cli.ParseCount(1, 10000))
	cli.Flag(cmd, &timeout, "timeout", "t", "2m", "wait up to this `duration` for the store to accept writes", cli.ParseTimeout)

	add(&cobra.Command{
		Use:     "status",
		Short:   "Show the store's health, replicas and clocks",
		Long:    statusLong,
		Args:    cli.NoArgs,
		Example: "  meshnode store status\n  meshnode store status -o json | jq .tolerates",
	}, func(ctx context.Context, c *client.Client, _ []string) error { return status(ctx, a, c) })

	canStop := &canStop{app: a}
	canStop.addFlags(add(canStop.command(), canStop.run))

	add(&cobra.Command{
		Use:     "compact",
		Short:   "Return the built-in store's free space to the volumes",
		Long:    compactLong,
		Args:    cli.NoArgs,
		Example: "  meshnode store compact",
	}, func(ctx context.Context, c *client.Client, _ []string) error { return compact(ctx, a, c) })

	var req adminrpc.StoreRecoverRequest
	cmd = add(&cobra.Command{
		Use:     "recover",
		Short:   "Restart the built-in store after the loss of a majority",
		Long:    recoverLong,
		Args:    cli.NoArgs,
		Example: "  meshnode store recover\n  meshnode store recover --force\n  meshnode store recover --keep node-2 --force",
	}, func(ctx context.Context, c *client.Client, _ []string) error { return recoverStore(ctx, a, c, &req) })
	cmd.Flags().BoolVar(&req.Force, "force", false, "recover, and accept the loss of recent writes")
	cmd.Flags().StringVar(&req.Keep, "keep", "", "of two histories, keep the one on this `node`")
}

func explainUnimplemented(ctx context.Context, c rpc.Caller) error {
	reply, err := adminrpc.Methods.Call(ctx, c, &adminrpc.MethodsRequest{})
	if err == nil && slices.Contains(reply.Methods, queuerpc.Service+".Add") {
		return cli.Failf(rpc.Unimplemented, "the node's store is not the built-in one, so this command does not apply")
	}
	return cli.Failf(rpc.Unimplemented, "the node has no store; use the --addr of a node that runs with --store")
}

const statusPollInterval = 200 * time.Millisecond

// createStore creates the store. If nodes is not zero, it returns an existing store instead, and
// creates one only after that many nodes with a data directory have answered.
func createStore(ctx context.Context, c rpc.Caller, nodes int, timeout time.Duration) (*admin.StoreStatusReply, error) {
	for began := time.Now(); nodes > 0; {
		s, err := admin.StoreStatus.Call(ctx, c, &struct{}{})
		if err != nil || s.ID != "" {
			return s, err
		}
		if len(s.Nodes) > nodes && s.Replicas > 0 {
			return nil, cli.Failf(rpc.FailedPrecondition, "--nodes is %d, but %d nodes with a data directory answer; count all of them, also those that are down", nodes, len(s.Nodes))
		}
		if len(s.Nodes) == nodes || s.Replicas == 0 {
			break
		}
		if time.Since(began) > timeout {
			return nil, cli.Failf(rpc.DeadlineExceeded, "only %d of %d nodes with a data directory answer, and the others may have a store", len(s.Nodes), nodes)
		}
		if !pause.For(ctx, statusPollInterval) {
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
	began := time.Now()
	shown := ""
	for s.Problem != "" {
		if time.Since(began) > timeout {
			return cli.Failf(rpc.DeadlineExceeded, "the store is created, but does not accept writes yet: %s; check it with 'meshnode store status'", s.Problem)
		}
		isSlow := time.Since(began) > time.Second // adding the voters takes a moment
		if isSlow && s.Problem != shown && !a.JSON() {
			shown = s.Problem
			fmt.Fprintln(a.Stderr, "waiting:", render.OneLine(shown))
		}
		if !pause.For(ctx, statusPollInterval) {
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
	if err := a.Print(s, statusLines(s)...); err != nil {
		return err
	}
	if s.Problem != "" {
		return cli.Failf(rpc.Unavailable, "%s", s.Problem)
	}
	if len(s.Warnings) > 0 {
		return cli.Failf(rpc.FailedPrecondition, "the store accepts writes, but has %s", render.Plural(len(s.Warnings), "warning", "warnings"))
	}
	return checkBackups(s.Backups)
}

func statusLines(s *admin.StoreStatusReply) []string {
	voters := 0
	nodes := render.NewTable("NODE", "ZONE", "ROLE", ">LAG", ">SIZE", ">FREE", "HEALTH")
	for _, n := range s.Nodes {
		lag := "-"
		size := "-"
		free := "-"
		health := render.OneLine(n.Problem)
		if n.Healthy && (n.Role == "leader" || n.Role == "voter") {
			voters++
		}
		if n.Replica != "" && n.Bytes > 0 {
			lag = render.Thousands(n.Lag)
			size = render.Bytes(n.Bytes)
		}
		if n.Free > 0 {
			free = render.Bytes(n.Free)
		}
		if n.Healthy && health == "" {
			health = "ok"
		}
		nodes.Add(n.Node, render.Dash(n.Zone), n.Role, lag, size, free, render.Dash(health))
	}
	t := render.NewTable("", "")
	builtin := s.Replicas > 0
	t.Add("store", render.Dash(s.ID))
	if s.ID != "" && builtin {
		t.Add("leader", fmt.Sprintf("%s (term %d)", cmp.Or(s.Leader, "none"), s.Term))
		t.Add("voters", fmt.Sprintf("%d of %d are healthy", voters, s.Replicas))
		if s.Tolerates >= 0 {
			t.Add("tolerates", render.Plural(s.Tolerates, "failure", "failures"))
		}
	}
	describeBackups(t, s.Backups)
	t.Add("clocks", describeSkew(s))
	if s.Late > 0 {
		t.Add("delays", describeLateness(s))
	}
	for _, warning := range s.Warnings {
		t.Add("warning", render.OneLine(warning.Text))
	}
	lines := t.Lines()[1:] // skip the empty heading
	if builtin {
		lines = append(lines, "")
		lines = append(lines, nodes.Lines()...)
	}
	return lines
}

func describeSkew(s *admin.StoreStatusReply) string {
	direction := "ahead of"
	if s.Skew < 0 {
		direction = "behind"
	}
	if seconds := math.Abs(s.Skew); seconds >= 1 {
		return fmt.Sprintf("%s is %v %s the majority", render.OneLine(s.SkewOf), time.Duration(math.Round(seconds))*time.Second, direction)
	}
	return "agree within 1s"
}

func compact(ctx context.Context, a *cli.App, c rpc.Caller) error {
	before, err := admin.StoreStatus.Call(ctx, c, &struct{}{})
	if err != nil {
		return err
	}
	began := time.Now()
	stop := pause.Every(10*time.Second, func() {
		if !a.JSON() {
			fmt.Fprintln(a.Stderr, "compacting for", time.Since(began).Round(time.Second))
		}
	})
	s, err := adminrpc.StoreCompact.Call(ctx, c, &struct{}{})
	stop()
	if err != nil {
		return err
	}
	return a.Print(s, fmt.Sprintf("compacted all copies from %s to %s", totalSize(before), totalSize(s)))
}

func totalSize(s *admin.StoreStatusReply) string {
	var sum int64
	for _, n := range s.Nodes {
		sum += n.Bytes
	}
	return render.Bytes(sum)
}

const (
	recoverPreview = `Nothing has changed. The list of voters comes from that copy, and may be out of date: if its node
was cut off, the store may be running on others. If the lost voters cannot return, wipe their
data directories, and run this again with --force.`
	keepPreview = `Nothing has changed. With --force, the other history is retired, and its files are kept.`
)

func recoverStore(ctx context.Context, a *cli.App, c rpc.Caller, req *adminrpc.StoreRecoverRequest) error {
	r, err := adminrpc.StoreRecover.Call(ctx, c, req)
	if err != nil {
		return err
	}
	missing := "writes that only the lost voters have"
	lost := "lost voters"
	outcome := recoverPreview
	if req.Keep != "" {
		missing = "writes that only the other history has"
		lost = "other history"
		outcome = keepPreview
	} else if !r.LastWrite.IsZero() {
		missing = "writes after " + r.LastWrite.UTC().Format("2006-01-02 15:04:05 MST")
	}
	t := render.NewTable("", "")
	t.Add("source", fmt.Sprintf("the copy on %s, up to log entry %s", r.Node, render.Thousands(r.Index)))
	t.Add(lost, render.Dash(strings.Join(r.Lost, ", ")))
	t.Add("may be missing", missing+", even if acknowledged")
	if req.Force {
		outcome = "The store is recovered. It accepts writes once it has all its voters again; see 'meshnode store status'."
	}
	result := struct {
		*adminrpc.StoreRecoverReply
		Recovered bool `json:"recovered"`
	}{r, req.Force}
	return a.Print(result, append(t.Lines()[1:], "", outcome)...)
}
