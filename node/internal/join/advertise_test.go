package join_test

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/checks/values"
	"github.com/meshnode/meshnode/internal/control/simhook"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/transport"
)

func advertise(addr string) func(*node.Config) {
	return func(cfg *node.Config) { cfg.Advertise = addr }
}

func TestStartWaitsForTheAdvertisedName(t *testing.T) {
	run(t, func(_ *testing.T, c *cluster) {
		c.Start("a")
		time.AfterFunc(2*time.Second, func() { c.publish("b.test", 0, "b") })
		c.wantMembers(c.Start("b", advertise("b.test:7101")), 2)
		c.wantNoWarning("b")
	})
}

func TestRunFailsIfTheAdvertisedNameNeverAppears(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		cfg := c.Config("a")
		cfg.Advertise = "typo.test:7101"
		// A supervisor does not restart a daemon after ErrConfig, and DNS may recover.
		if err := c.Build(cfg).Run(t.Context()); err == nil || !strings.Contains(err.Error(), "no such host") || errors.Is(err, node.ErrConfig) {
			t.Errorf("got %v", err)
		}
	})
}

func TestNodeJoinsOnceTheAdvertisedNameHasItsAddress(t *testing.T) {
	for name, previous := range map[string]string{"the previous address is unused": "previous", "a member has it now": "a"} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, c *cluster) {
				secret := membership.FormatKey(membership.GenerateKey())
				protect := func(cfg *node.Config) { cfg.Secret = secret }
				c.Setup = func(n *node.Node) { values.ServeWithHandoff(0, n) }
				a := c.Start("a", protect)
				values.SetAll(t, a, 7)
				c.publish("b.test", 0, previous)
				time.AfterFunc(20*time.Second, func() { c.publish("b.test", 0, "b") })
				b := c.Start("b", protect, advertise("b.test:7101"))
				c.Agree()
				if m, _ := a.Members().Find("b"); m.Addr.String() != c.addr("b") || b.Addr() != m.Addr {
					t.Errorf("a knows b at %v, and b is at %v; want %s", m.Addr, b.Addr(), c.addr("b"))
				}
				values.WantAll(t, b, 7)
			})
		})
	}
}

// Nothing tells the first node that its address is wrong, so it starts a cluster.
func TestFirstNodeFollowsTheAdvertisedName(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		c.Setup = func(n *node.Node) { values.ServeWithHandoff(0, n) }
		c.publish("a.test", 0, "previous")
		a := c.Start("a", advertise("a.test:7101"))
		values.SetAll(t, a, 7)
		version := a.Members().Version
		c.publish("a.test", 0, "a")
		testkit.Eventually(t, time.Minute, "a has its address", func() bool { return a.Addr().String() == c.addr("a") })
		b := c.Start("b", seeds("a.test:7101"))
		c.Agree()
		values.WantAll(t, b, 7)
		if got := a.Members().Version; got <= version {
			t.Errorf("the version of the members went from %d to %d", version, got)
		}
	})
}

func TestNodeKeepsAnAddressOfItsOwnHost(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		c.publish("a.test", 0, "a")
		a := c.Start("a", advertise("a.test:7101"))
		c.publish("a.test", 0, "elsewhere")
		time.Sleep(time.Minute)
		if a.Addr().String() != c.addr("a") {
			t.Errorf("a has moved to %v", a.Addr())
		}
	})
}

// behindNAT is a network that listens on all interfaces, none of which has the address at which others reach it.
type behindNAT struct{ transport.Network }

func (behindNAT) HostAddrs() ([]netip.Addr, error) { return nil, nil }

func (n behindNAT) Listen(ctx context.Context, addr string) (net.Listener, error) {
	ln, err := n.Network.Listen(ctx, addr)
	return wildcardListener{ln}, err
}

type wildcardListener struct{ net.Listener }

func (wildcardListener) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv4zero, Port: port} }

func putBehindNAT(cfg *node.Config) {
	network := cfg.Network.(simhook.Network)
	network.Network = behindNAT{network.Network}
	cfg.Network = network
}

func TestMemberBehindNATKeepsItsAddress(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		c.Start("a")
		c.publish("b.test", 0, "b")
		began := time.Now()
		b := c.Start("b", advertise("b.test:7101"), putBehindNAT)
		if took := time.Since(began); took > time.Second {
			t.Errorf("Start took %v", took)
		}
		c.publish("b.test", 0, "elsewhere")
		time.Sleep(time.Minute)
		if b.Addr().String() != c.addr("b") {
			t.Errorf("b has moved to %v", b.Addr())
		}
		c.Agree()
	})
}
