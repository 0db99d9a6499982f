//go:build long

package outbox

import (
	"context"
	"fmt"
	"testing"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
)

// With several services, a node asks about more partitions than one reply has room for.
func TestManyPartitionsMove(t *testing.T) {
	h := newHarness(t)
	const services = 4
	h.node = func(c *node.Config) {
		c.Table = router.Params{} // the default number of partitions
		c.Limits.Transport.MaxBody = 512 << 10
	}
	h.serve = func(m *machine) {
		for i := range services - 1 {
			one := rpc.NewMethod[add, sum](fmt.Sprintf("service%d.Add", i))
			Handle(m.box, m.n, one, func(context.Context, *Tx, *add) (*sum, error) { return &sum{}, nil })
		}
	}
	holds := func(m *machine, least int) {
		h.until(m.name+" holds its partitions", func() error {
			if n := m.box.receiver.state.Stats().Held; n < least {
				return fmt.Errorf("%d of %d", n, least)
			}
			return nil
		})
	}
	holds(h.start("a"), services<<14)
	holds(h.start("b"), services<<12)
}
