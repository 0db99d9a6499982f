package client

import (
	"context"

	"github.com/meshnode/meshnode/rpc"
)

// Client calls methods on a mesh without joining it. Create one with [Dial]. It is safe for
// concurrent use.
//
// A client stays connected to one node, its contact node, which sends it membership updates and
// serves its calls to [rpc.Any]. If the contact node fails or leaves, the client switches to another.
//
// Calls to a key or a peer go directly to the destination node, with the same retries, hedging and
// failover as a node's calls. The contact node forwards them, except streams, while the client does
// not know the members yet, and for 10 s after it has failed to reach any destination.
type Client struct {
	extensible
	withWorkers //nolint:unused // Package rpcstate calls its method.
	core        coreAPI
}

// Done returns a channel that is closed when Close is called.
func (c *Client) Done() <-chan struct{} { return c.core.Done() }

// Close closes all connections and waits for the client's goroutines to exit. In-flight and later
// calls fail.
func (c *Client) Close() { c.core.Close() }

// SetSecret replaces Config.Secret, for one round of a rotation, as node.Node.SetSecret does.
func (c *Client) SetSecret(secret string) error { return c.core.SetSecret(secret) }

// Invoke implements [rpc.Caller]. Most code uses a method's Call instead.
func (c *Client) Invoke(ctx context.Context, call *rpc.Call) error { return c.core.Invoke(ctx, call) }

// Targets implements [rpc.Caller]. It asks the contact node for the names of the nodes that Gather calls.
func (c *Client) Targets(ctx context.Context, dest rpc.Dest) ([]string, error) {
	return c.core.Targets(ctx, dest)
}

// coreAPI hides core from the packages that use a Client, which would otherwise compile every generic type inside a
// client again. See "Compile time" in CONTRIBUTING.md.
type coreAPI interface {
	Done() <-chan struct{}
	Close()
	SetSecret(secret string) error
	Invoke(ctx context.Context, call *rpc.Call) error
	Targets(ctx context.Context, dest rpc.Dest) ([]string, error)
}
