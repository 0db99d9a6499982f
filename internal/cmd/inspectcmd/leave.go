package inspectcmd

import (
	"context"
	"errors"
	"net"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/base/sockerr"
	"github.com/meshnode/meshnode/internal/cmd/cli"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport"
)

const leaveLong = `Shuts the node at --addr down gracefully, like SIGTERM. The node notifies the cluster,
waits until its peers stop routing to it, finishes its in-flight calls, and exits. Its
keys move to other nodes without losing a call.

The command returns as soon as the node has accepted the request. With --wait it
returns once the node has released its port. 'meshnode run' releases the port last, so
its --data-dir is unlocked by then too. --timeout starts when the node accepts the
request. If it expires, the node is still leaving or is frozen.`

func newLeave(a *cli.App) *cobra.Command {
	var wait bool
	var timeout time.Duration
	cmd := &cobra.Command{
		Use:        "leave",
		SuggestFor: []string{"stop", "shutdown"},
		Short:      "Shut a node down gracefully",
		Long:       leaveLong,
		Example: `  meshnode leave --addr 127.0.0.1:7103
  meshnode leave --addr 127.0.0.1:7103 --wait --timeout 1m`,
		Args: cli.NoArgs,
		RunE: cli.Action(func(ctx context.Context, _ *cobra.Command, _ []string) error { return runLeave(ctx, a, wait, timeout) }),
	}
	a.AddrFlag(cmd, "`host:port` of the node to shut down")
	cmd.Flags().BoolVar(&wait, "wait", false, "wait until the node has stopped")
	cli.Flag(cmd, &timeout, "timeout", "t", "30s", "with --wait: fail if the node has not stopped after this `duration`", cli.ParseTimeout)
	a.OutputFlag(cmd)
	return cmd
}

func runLeave(ctx context.Context, a *cli.App, wait bool, timeout time.Duration) error {
	if err := pinAddr(ctx, a); err != nil {
		return err
	}
	c, err := a.Dial(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	before, err := adminrpc.Ping.Call(ctx, c, &adminrpc.PingRequest{})
	if err != nil {
		return err
	}
	reply, err := adminrpc.Leave.Call(ctx, c, &adminrpc.LeaveRequest{})
	if err != nil {
		return err
	}
	message := reply.Node + " is leaving"
	if wait {
		if err := awaitStop(ctx, a, before, timeout); err != nil {
			return err
		}
		message = reply.Node + " has stopped"
	}
	return a.Print(reply, message)
}

// stopPoll is the polling interval of awaitStop. A node takes about a second to leave.
const stopPoll = 50 * time.Millisecond

// awaitStop waits until the process that sent the ping reply before has released its port:
// connections to --addr are refused, or a different process replies. Other errors do not count,
// because a node that drops connections may still be leaving and one that times out may be frozen.
func awaitStop(ctx context.Context, a *cli.App, before *adminrpc.PingReply, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for {
		pingCtx, cancelPing := context.WithTimeout(ctx, cli.PollTimeout)
		p, err := ping(pingCtx, a)
		cancelPing()
		switch {
		case sockerr.IsRefused(err), err == nil && p.Boot != before.Boot:
			return nil
		case errors.Is(ctx.Err(), context.DeadlineExceeded):
			return cli.Failf(rpc.DeadlineExceeded, "%s has not released %s within %v; it may still be leaving", before.Node, a.Addr, timeout)
		case ctx.Err() != nil:
			return ctx.Err()
		}
		pause.Sleep(ctx, stopPoll)
	}
}

// pinAddr replaces --addr with one resolved IP address. A hostname with several addresses could
// reach a different node on each connection.
func pinAddr(ctx context.Context, a *cli.App) error {
	host, port, err := net.SplitHostPort(a.Addr)
	if err != nil {
		return err
	}
	ips, err := transport.System().Resolve(ctx, host)
	if err == nil && len(ips) == 0 {
		err = errors.New("the name has no address")
	}
	if err != nil {
		return cli.Failf(rpc.Unavailable, "--addr %s: %w", a.Addr, err)
	}
	a.Addr = net.JoinHostPort(ips[0].String(), port)
	return nil
}
