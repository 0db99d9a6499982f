package sim_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

var (
	addToCart = rpc.NewMethod[string, string]("cart.Add")
	sayInChat = rpc.NewMethod[string, string]("chat.Say")
)

// Of seven nodes, four serve carts and five serve chat. Another chat node joins under load: no cart
// moves and no call fails. Once the last chat node has left, calls fail immediately.
func TestServicesOfDifferentNodes(t *testing.T) {
	carts, chats := []int{0, 1, 2, 3}, []int{2, 3, 4, 5, 6, 7}
	setup := func(i int, n *node.Node) {
		serve := func(m rpc.Method[string, string], nodes []int) {
			if slices.Contains(nodes, i) {
				m.Handle(n, func(context.Context, *string) (*string, error) { name := n.Name(); return &name, nil })
			}
		}
		serve(addToCart, carts)
		serve(sayInChat, chats)
	}
	testsim.Test(t, sim.Config{Nodes: 7, Table: testTable, Setup: setup}, func(t *testing.T, c *sim.Cluster) {
		members := func(service string, want int) {
			c.Eventually(t, time.Minute, func() error {
				for i := range c.Len() {
					if n := c.Node(i); n != nil && n.TableOf(service).Len() != want {
						return fmt.Errorf("%s says that %v serve %s", n.Name(), n.TableOf(service).Members(), service)
					}
				}
				return nil
			})
		}
		members("cart", 4)
		members("chat", 5)
		for service, most := range map[string]float64{"cart": 1.06, "chat": 1.06} {
			if spread := c.Node(6).TableOf(service).Spread(); spread > most {
				t.Errorf("a node has %.3f of its share of %s", spread, service)
			}
		}
		before := c.Node(0).TableOf("cart")

		quit, load, calls := make(chan struct{}), sync.WaitGroup{}, atomic.Int64{}
		for i := range 7 {
			load.Go(func() {
				for k := 0; ; k++ {
					select {
					case <-quit:
						return
					case <-time.After(10 * time.Millisecond):
					}
					for _, m := range []rpc.Method[string, string]{addToCart, sayInChat} {
						key := fmt.Sprint(i, "-", k)
						if _, err := m.Call(t.Context(), c.Node(i), &key, rpc.Key(key)); err != nil {
							t.Errorf("%s from n%d: %v", m.Name(), i, err)
						}
						calls.Add(1)
					}
				}
			})
		}
		if _, err := c.Add(); err != nil {
			t.Fatal(err)
		}
		members("chat", 6)
		joined := calls.Load()
		c.Eventually(t, time.Minute, func() error {
			if n := calls.Load() - joined; n < testkit.Size[int64](500, 5000) {
				return fmt.Errorf("%d calls since the node has joined", n)
			}
			return nil
		})
		close(quit)
		load.Wait()
		if after := c.Node(0).TableOf("cart"); after.Fingerprint() != before.Fingerprint() {
			t.Errorf("the carts are dealt out anew: %v", after.Members())
		}

		for _, i := range chats {
			if err := c.Stop(i); err != nil {
				t.Fatal(err)
			}
		}
		c.MustConverge(t, time.Minute)
		began, key := time.Now(), "k"
		_, err := sayInChat.Call(t.Context(), c.Node(0), &key, rpc.Key(key))
		if took := time.Since(began); rpc.CodeOf(err) != rpc.Unavailable || took > 100*time.Millisecond {
			t.Errorf("after %v: %v", took, err)
		}
		if by, err := addToCart.Call(t.Context(), c.Node(1), &key, rpc.Key(key)); err != nil || *by != "n000" && *by != "n001" {
			t.Errorf("a cart: %v", err)
		}
	})
}
