package sim

import (
	"context"
	"fmt"

	"github.com/meshnode/meshnode/internal/simulation/simnet"
	"github.com/meshnode/meshnode/node/client"
)

// hostedClient is a non-member connection to the mesh and the simulated host that it runs on.
type hostedClient struct {
	*client.Client
	host *simnet.Host
}

func (c hostedClient) close() {
	c.Client.Close()
	c.host.Kill()
}

// Client connects to node i from a separate host, as an app that is not a member would.
// Cluster.Close closes the connection.
func (c *Cluster) Client(ctx context.Context, i int) (*client.Client, error) {
	k := int(c.clientCount.Add(1)) - 1
	host := c.net.Host(fmt.Sprintf("client%d", k), clientAddr(k))
	cl, err := client.Dial(ctx, hostPort(c.Member(i).host.Addr()), client.Config{Network: host.Boot(), Logger: c.cfg.Logger})
	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil {
		host.Kill()
		return nil, err
	}
	c.clients = append(c.clients, hostedClient{cl, host})
	return cl, nil
}
