package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/cmd/meshnode/internal/proxy"
	"github.com/meshnode/meshnode/node"
)

func addShutdownFlags(cmd *cobra.Command, limits *node.Limits) {
	flagOf(cmd, &limits.ShutdownDelay, "shutdown-delay", "", "0s",
		"when told to stop, keep serving for this `time` while /readyz fails, so that load balancers notice", parseWait)
	flagOf(cmd, &limits.DrainTimeout, "drain-timeout", "", "20s",
		"after the shutdown delay, wait at most this `time` for in-flight requests and handoffs", parseTimeout)
}

// drain completes the HTTP requests of a node that has given up its keys. front, side and gateway
// may be nil. The gateway drains last, because the app may call it while it serves a request.
func drain(ctx context.Context, front *proxy.Proxy, side *appSide, gateway *httpServer) {
	if front != nil {
		front.Drain(ctx)
	}
	if side != nil && side.app != nil {
		side.app.AwaitIdle(ctx)
	}
	closed := make(chan struct{})
	go func() {
		defer close(closed)
		gateway.close()
	}()
	select {
	case <-closed:
	case <-ctx.Done():
	}
}
