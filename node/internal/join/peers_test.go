package join_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/values"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
)

func (c *cluster) mustJoin(n *node.Node, addrs ...string) {
	c.t.Helper()
	if err := n.Join(c.t.Context(), addrs...); err != nil {
		c.t.Error(err)
	}
}

func TestJoinMergesNodesThatHaveStarted(t *testing.T) {
	for name, secret := range map[string]string{"plaintext": "", "secret": membership.FormatKey(membership.GenerateKey())} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, c *cluster) {
				c.Setup = func(n *node.Node) { values.ServeWithHandoff(0, n) }
				protect := func(cfg *node.Config) { cfg.Secret = secret }
				a, b, d := c.Start("a", seeds(), protect), c.Start("b", seeds(), protect), c.Start("d", seeds(), protect)
				values.SetAll(t, b, 7)
				c.publish("silent.test", never)
				c.publish("peers.test", 0, "a", "d", "gone")
				began := time.Now()
				c.mustJoin(a, "silent.test:7101", "peers.test:7101", c.addr("b"))
				if took := time.Since(began); took > time.Second {
					t.Errorf("Join took %v", took)
				}
				for _, n := range []*node.Node{a, b, d} {
					if !n.TableOf("values").Has("a") || n.TableOf("values").Len() < 2 || a.TableOf("values").Len() != 3 {
						t.Errorf("%s routes to %v", n.Name(), n.TableOf("values").Members())
					}
				}
				c.Agree()
				time.Sleep(time.Second) // for the merge of the copies
				values.WantAll(t, a, 7)
				c.mustJoin(a, c.addr("b"))
				for _, name := range []string{"a", "b", "d"} {
					if log := c.Log(name).String(); strings.Contains(log, "after bootstrapping") || strings.Contains(log, "found an existing cluster") {
						t.Errorf("%s was surprised by the join:\n%s", name, log)
					}
				}
			})
		})
	}
}

func TestAllNodesJoinOneListWhileTheyStart(t *testing.T) {
	for name, edit := range map[string]func(*node.Config){
		"no seeds": func(*node.Config) {},
		"FindSeeds is empty": func(cfg *node.Config) {
			cfg.FindSeeds = func(context.Context) ([]string, error) { return nil, nil }
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, c *cluster) {
				names := []string{"a", "b", "c"}
				c.publish("peers.test", 0, names...)
				var all sync.WaitGroup
				began := time.Now()
				for _, name := range names {
					cfg := c.Config(name)
					cfg.Seeds = nil
					cfg.Join.MinMembers = len(names)
					edit(&cfg)
					n := c.Build(cfg)
					all.Go(func() { c.mustJoin(n, "peers.test:7101") }) // before the node listens
					all.Go(func() {
						time.Sleep(time.Second)
						if err := c.Launch(n); err != nil {
							t.Error(err)
						}
					})
				}
				all.Wait()
				c.Agree()
				if took := time.Since(began); took > 5*time.Second {
					t.Errorf("the cluster took %v to form", took)
				}
			})
		})
	}
}

func TestFailedJoinLeavesTheNodeRunning(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		a := c.Start("a")
		c.Start("foreign", seeds(), func(cfg *node.Config) { cfg.Cluster = "other" })
		c.Start("twin", seeds(), func(cfg *node.Config) { cfg.Name = "a" })
		for addr, want := range map[string]string{
			c.addr("a"):         "<nil>",
			c.addr("gone"):      "refused",
			c.addr("foreign"):   membership.ErrClusterMismatch.Error(),
			c.addr("twin"):      membership.ErrNameTaken.Error(),
			"missing.test:7101": "no such host",
			"no-port":           "missing port",
		} {
			if err := a.Join(t.Context(), c.addr("a"), addr); !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("%s: got %v, want %q", addr, err, want)
			}
		}
		c.publish("silent.test", never)
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		if err := a.Join(ctx, "silent.test:7101"); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a silent name: %v", err)
		}
		if ready, why := a.Ready(); !ready {
			t.Error(why)
		}
		c.wantMembers(a, 1)

		time.AfterFunc(time.Second, a.Close)
		if err := a.Join(t.Context(), "silent.test:7101"); !errors.Is(err, node.ErrStopped) {
			t.Errorf("during Close: %v", err)
		}
	})
}
