package client_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/control/extension"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport"
)

func TestDialErrors(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		a := l.Start("a")
		cases := map[string]struct {
			addr string
			cfg  client.Config
			is   error
			want []string
		}{
			"cluster":    {a.Addr().String(), client.Config{Cluster: "other"}, transport.ErrCluster, []string{l.Name(), "other", a.Addr().String()}},
			"no port":    {"127.0.0.1", client.Config{}, nil, []string{"127.0.0.1", "host:port"}},
			"port 0":     {"127.0.0.1:0", client.Config{}, nil, []string{"1 to 65535"}},
			"bad port":   {"127.0.0.1:http", client.Config{}, nil, []string{"http", "1 to 65535"}},
			"nobody":     {l.addr("nobody"), client.Config{}, nil, []string{"cannot reach a node at"}},
			"no address": {"nowhere.invalid:1", client.Config{Network: emptyResolver{l.Network("client")}}, nil, []string{"nowhere.invalid:1", "no address"}},
			"frame":      {a.Addr().String(), client.Config{Limits: transport.Limits{MaxBody: 1}}, nil, []string{"MaxBody"}},
		}
		for what, c := range cases {
			c.cfg.Network = cmp.Or(c.cfg.Network, l.Network("client"))
			got, err := client.Dial(t.Context(), c.addr, c.cfg)
			if err == nil {
				got.Close()
				t.Errorf("%s: it connects", what)
				continue
			}
			if c.is != nil && !errors.Is(err, c.is) {
				t.Errorf("%s: %v is no %v", what, err, c.is)
			}
			for _, part := range c.want {
				if !strings.Contains(err.Error(), part) {
					t.Errorf("%s: the error lacks %q: %v", what, part, err)
				}
			}
			if strings.Contains(err.Error(), "not sent") {
				t.Errorf("%s: the error speaks of sending: %v", what, err)
			}
		}
		testkit.Eventually(t, waitTimeout, "a logs the rejection", func() bool {
			return slices.ContainsFunc(strings.Split(l.Log("a").String(), "\n"), func(line string) bool {
				return strings.Contains(line, "warn") && strings.Contains(line, "rejected connection: handshake failed") && strings.Contains(line, "other")
			})
		})
	})
}

// emptyResolver resolves every name to nothing.
type emptyResolver struct{ transport.Network }

func (emptyResolver) Resolve(context.Context, string) ([]netip.Addr, error) { return nil, nil }

// Dial takes the first address that answers.
func TestDialUsesFirstReachableAddr(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		n := l.Start("a")
		l.SetName("idle", "idle")
		c := l.dial(l.addr("idle")+", dns+idle:2,"+n.Addr().String(), client.Config{})
		if _, err := work.Call(t.Context(), c, &job{}); err != nil {
			t.Error(err)
		}
		for _, wrong := range []string{"", "127.0.0.1", l.addr("idle"), "127.0.0.1:x,:0"} {
			if c, err := client.Dial(t.Context(), wrong, client.Config{Network: l.Network("client")}); err == nil {
				t.Errorf("%q: connected", wrong)
				c.Close()
			}
		}
	})
}

// A client whose node dies fails, and works again when the node is back.
func TestClientReconnectsAfterNodeRestart(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		addr := l.addr("a")
		l.edit = func(cfg *node.Config) { cfg.Bind = addr }
		began, release := make(chan struct{}, 1), make(chan struct{})
		l.do["hang"] = func(ctx context.Context, _ *node.Node, _ *job) (*report, error) {
			began <- struct{}{}
			select {
			case <-ctx.Done():
			case <-release:
			}
			return nil, ctx.Err()
		}
		a := l.Start("a")
		c := l.dial(a.Addr().String(), client.Config{})
		failed := make(chan error, 1)
		go func() {
			_, err := safe.Call(t.Context(), c, &job{Do: "hang"})
			failed <- err
		}()
		await(t, "the handler's begin", began)
		a.Close()
		wantCode(t, await(t, "the end of the call", failed), rpc.Unavailable)
		_, err := work.Call(t.Context(), c, &job{})
		wantCode(t, err, rpc.Unavailable)
		l.Start("a")
		testkit.EventuallyNoError(t, waitTimeout, "calls work again", func() error {
			_, err := work.Call(t.Context(), c, &job{})
			return err
		})
		c.Close()
		_, err = work.Call(t.Context(), c, &job{})
		wantCode(t, err, rpc.Unavailable)
	})
}

// A client outlives its contact node, whether that leaves or crashes.
func TestClientReplacesContactNode(t *testing.T) {
	for _, crash := range []bool{false, true} {
		t.Run(fmt.Sprintf("crash %v", crash), func(t *testing.T) {
			testcluster.Run(t, func(t *testing.T) {
				l := newHarness(t)
				nodes := l.cluster("a", "b", "c")
				began, release := make(chan struct{}), make(chan struct{})
				l.do["slow"] = func(context.Context, *node.Node, *job) (*report, error) {
					close(began)
					<-release
					return nil, nil
				}
				c := l.dial(nodes[0].Addr().String(), client.Config{})
				if _, err := work.Call(t.Context(), c, &job{}); err != nil { // to any node: that is enough to learn the others
					t.Fatal(err)
				}
				testkit.EventuallyNoError(t, waitTimeout, "the client knows the members", func() error {
					if extension.Of(c).TableOf(routing.MeshService()).Len() != 3 {
						return errors.New("not yet")
					}
					return nil
				})
				if !crash { // a call that runs at the contact node when it leaves finishes there
					ended := make(chan error, 1)
					go func() {
						_, err := work.Call(context.Background(), c, &job{Do: "slow"}, rpc.Timeout(waitTimeout))
						ended <- err
					}()
					time.AfterFunc(500*time.Millisecond, func() { close(release) })
					defer func() {
						if err := await(t, "the slow call", ended); err != nil {
							t.Error(err)
						}
					}()
					await(t, "the start of the slow call", began)
				}
				if crash {
					nodes[0].Close()
				} else if err := nodes[0].Stop(t.Context()); err != nil {
					t.Fatal(err)
				}
				testkit.EventuallyNoError(t, waitTimeout, "calls to any node", func() error {
					_, err := work.Call(t.Context(), c, &job{})
					return err
				})
				awaitClientView(t, c, 2)
				for i := range 20 {
					if _, err := work.Call(t.Context(), c, &job{}, rpc.Key(fmt.Sprint(i))); err != nil {
						t.Errorf("%d: %v", i, err)
					}
				}
			})
		})
	}
}

// Dials to addresses that drop packets outlast a call's timeout. The client still reaches a later
// address.
func TestClientSkipsUnresponsiveAddrs(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		nodes := l.cluster("a", "b")
		c := l.dial(nodes[0].Addr().String()+",10.0.9.1:7101,10.0.9.2:7101,10.0.9.3:7101", client.Config{})
		awaitClientView(t, c, 2)
		nodes[0].Close()
		testkit.EventuallyNoError(t, waitTimeout, "b is the contact node", func() error {
			_, err := work.Call(t.Context(), c, &job{})
			return err
		})
	})
}

// All nodes are replaced by others at new addresses, under the same name.
func TestClientResolvesAgain(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		l.edit = func(cfg *node.Config) { cfg.Bind = l.addr(cfg.Name) }
		a := l.Start("a")
		l.SetName("mesh", "a")
		c := l.dial("dns+mesh:7101", client.Config{})
		awaitClientView(t, c, 1)
		a.Close()
		l.Start("b")
		l.SetName("mesh", "b")
		if _, err := work.Call(t.Context(), c, &job{}); err != nil {
			t.Error(err)
		}
	})
}
