package cli

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/rs/zerolog"
	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/admin"
	"github.com/meshnode/meshnode/internal/forward"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/rpc"
)

// DefaultAddr is the default of both run's --bind and the other commands' --addr.
const DefaultAddr = "127.0.0.1:7101"

// PollTimeout limits one status request to a node, or one connection attempt while polling.
const PollTimeout = time.Second

// AnyAddrFlag adds --addr and the TLS flags to a command that can use any node. --addr accepts a
// list.
func (a *App) AnyAddrFlag(cmd *cobra.Command) {
	const usage = "`host:port` of any node in the cluster; with a comma-separated list, the first reachable one is used"
	Flag(cmd, &a.Addr, "addr", "a", DefaultAddr, usage, parseHostPorts)
	a.tls.AddTo(cmd)
}

// AddrFlag adds --addr, with the help text usage, and the TLS flags to a command for a single node.
func (a *App) AddrFlag(cmd *cobra.Command, usage string) {
	Flag(cmd, &a.Addr, "addr", "a", DefaultAddr, usage+" (a single address)", ParseHostPort)
	a.tls.AddTo(cmd)
}

// Dial connects to the node at --addr, or the first reachable one if --addr is a list.
func (a *App) Dial(ctx context.Context) (*client.Client, error) {
	security, err := a.tls.Load(zerolog.Nop())
	if err != nil {
		return nil, err
	}
	c, err := client.Dial(ctx, a.Addr, client.Config{TLS: security})
	switch {
	case err == nil:
		return c, nil
	case errors.Is(err, context.Canceled):
		return nil, err
	}
	return nil, Failf(rpc.Unavailable, "%w (%s)", err, dialHint(err))
}

// WithClient is like Action, but passes body a connection to the node at --addr.
func (a *App) WithClient(body func(ctx context.Context, c rpc.Caller, args []string) error) func(*cobra.Command, []string) error {
	return Action(func(ctx context.Context, _ *cobra.Command, args []string) error {
		c, err := a.Dial(ctx)
		if err != nil {
			return err
		}
		defer c.Close()
		return body(ctx, c, args)
	})
}

// Forward asks the node that c is connected to to route req. It returns one answer per destination
// node. Errors of individual nodes are in their answers.
func Forward(ctx context.Context, c rpc.Caller, req *forward.Request, opts ...rpc.CallOption) ([]forward.Answer, error) {
	reply, err := forward.Method.Call(ctx, c, req, opts...)
	if err != nil {
		return nil, err
	}
	if len(reply.Answers) == 0 {
		return nil, rpc.Errorf(rpc.Internal, "the node returned no answer")
	}
	return reply.Answers, nil
}

// EchoKey calls mesh.Echo on key's owner or a fallback owner, through c, and verifies the reply.
func EchoKey(ctx context.Context, c rpc.Caller, key string, opts ...rpc.CallOption) (EchoResult, error) {
	body, err := rpc.Encode(nil, &admin.EchoRequest{Data: key})
	if err != nil {
		return EchoResult{}, err
	}
	answers, err := Forward(ctx, c, &forward.Request{
		Method: admin.Echo.Name(), Body: body, Keyed: true, Key: key, Idempotent: true,
	}, opts...)
	if err != nil {
		return EchoResult{}, err
	}
	return checkEcho(&answers[0], key)
}

// EchoResult identifies the node that served a mesh.Echo call.
type EchoResult struct {
	Node     string
	Failover bool // a fallback owner served the call
}

// checkEcho verifies that a mesh.Echo reply contains key and names the node it was routed to.
func checkEcho(a *forward.Answer, key string) (EchoResult, error) {
	result := EchoResult{Node: a.Node}
	if err := a.Err(); err != nil {
		return result, err
	}
	var echo admin.EchoReply
	if err := rpc.Decode(a.Body, &echo); err != nil {
		return result, fmt.Errorf("reply of %s: %w", a.Node, err)
	}
	result.Failover = echo.Failover
	if echo.Node != a.Node {
		return result, rpc.Errorf(rpc.Internal, "the reply from %s claims to be from %s", a.Node, echo.Node)
	}
	if echo.Data != key {
		return result, rpc.Errorf(rpc.Internal, "%s answered for another key", a.Node)
	}
	return result, nil
}
