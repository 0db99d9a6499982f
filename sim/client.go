package sim

import (
	"context"
	"fmt"

	"github.com/meshnode/meshnode/internal/simulation/simnet"
)

// client is a connection from outside of the mesh, with its host.
type simClient struct {
	*client.Client
	host *simnet.Host
}

func (c simClient) close() {
	c.Client.Close()
	c.host.Kill()
}

// Client connects to a node from a separate host, like a program that is not a member.
// Cluster.Close closes the connection.
func (c *Cluster) Client(ctx context.Context, i int) (*client.Client, error) {
	k := int(c.clientCount.Add(1)) - 1
	host := c.net.Host(fmt.Sprintf("client%d", k), clientAddr(k))
	cl, err := client.Dial(ctx, c.Member(i).Addr(), client.Config{Network: host.Boot(), Logger: c.cfg.Logger})
	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil {
		host.Kill()
		return nil, err
	}
	c.clients = append(c.clients, simClient{cl, host})
	return cl, nil
}
