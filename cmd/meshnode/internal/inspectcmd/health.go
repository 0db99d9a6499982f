package main

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim/report"
)

const healthLong = `Checks the node at --addr, for probes and scripts. The exit status is 0 if the check
passes and 1 if it fails.

Without --ready this is a liveness probe: it passes if the node answers. With --ready
it is a readiness probe, like /readyz: it fails while the node joins, once it begins
to leave, and while its app is unhealthy.`

func newHealth(a *app) *cobra.Command {
	var ready bool
	var timeout time.Duration
	cmd := &cobra.Command{
		Use:   "health",
		Short: "Say by the exit status whether a node is healthy",
		Long:  healthLong,
		Example: `  meshnode health
  meshnode health --ready --addr 10.0.0.7:7101 --timeout 1s
  until meshnode health --ready 2>/dev/null; do sleep 1; done   # wait for a node to be ready`,
		Args: noArgs,
		RunE: action(func(ctx context.Context, _ *cobra.Command, _ []string) error {
			ctx, cancel := context.WithTimeout(ctx, timeout)
			defer cancel()
			return a.health(ctx, ready)
		}),
	}
	a.addrFlag(cmd, "ask the node at `host:port`")
	cmd.Flags().BoolVar(&ready, "ready", false, "fail unless the node routes and serves calls by key, and its app is healthy")
	flagOf(cmd, &timeout, "timeout", "t", "2s", "`time` that the node may take to answer", parseTimeout)
	a.outputFlag(cmd)
	return cmd
}

func (a *app) health(ctx context.Context, ready bool) error {
	p, err := a.ping(ctx)
	if err != nil {
		return err
	}
	if p.Ready && p.App != nil {
		p.Ready, p.Why = p.App.Healthy, p.App.Reason
	}
	if a.json() {
		err = a.printJSON(p)
	} else if p.Ready || !ready { // otherwise the error says what is missing
		err = a.printLines(healthLine(p))
	}
	if err == nil && ready && !p.Ready {
		err = failf(rpc.Unavailable, "%s is not ready: %s", p.Node, p.Why)
	}
	return err
}

// ping pings the node at --addr over a new connection.
func (a *app) ping(ctx context.Context) (*node.PingReply, error) {
	c, err := a.dial(ctx)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	return node.Ping.Call(ctx, c, &node.PingRequest{})
}

func healthLine(p *node.PingReply) string {
	if !p.Ready {
		return fmt.Sprintf("%s answers and is not ready: %s", p.Node, report.OneLine(p.Why))
	}
	return fmt.Sprintf("%s is ready: it sees %s, of whom %s keys by table %s",
		p.Node, plural(p.Members, "member", "members"), ownCount(p.Owners), p.Fingerprint)
}

func ownCount(n int) string {
	if n == 1 {
		return "1 owns"
	}
	return thousands(n) + " own"
}
