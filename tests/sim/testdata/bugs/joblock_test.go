package bugs

import (
	"context"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/sim"
)

// billing is the database of a job that bills one period after another.
type billing struct {
	token    int // counts the locks that were granted
	expires  time.Time
	period   int
	invoices []int // their periods
}

// bill runs the job under a lock that expires. The bug: it still writes after another node has taken the lock.
func (b *billing) bill(ctx context.Context, n *node.Node) error {
	var token, period int
	err := transaction(ctx, n, func() {
		if time.Now().After(b.expires) {
			b.token++
			b.expires = time.Now().Add(3 * time.Second)
			token, period = b.token, b.period
		}
	})
	if err != nil || token == 0 {
		return err
	}
	time.Sleep(500 * time.Millisecond) // computes the invoice
	return transaction(ctx, n, func() {
		if fixed && token != b.token {
			return
		}
		b.invoices = append(b.invoices, period)
		b.period = period + 1
		b.expires = time.Time{}
	})
}

func TestJobLock(t *testing.T) {
	var b billing
	sim.Test(t, withDatabase(func(*node.Node) {}), func(t *testing.T, c *sim.Cluster) {
		c.Chaos(t, sim.ChaosConfig{}, func(ctx context.Context, n *node.Node, _ *rand.Rand) { _ = b.bill(ctx, n) })
		inspect(t, c, func() {
			for i, period := range b.invoices {
				if period != i {
					t.Errorf("period %d is billed twice", period)
					break
				}
			}
		})
	})
}
