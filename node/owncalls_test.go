package node

import (
	"context"
	"fmt"
	"runtime"
	"sync/atomic"
	"testing"

	"github.com/meshnode/meshnode/internal/testcluster"
	"github.com/meshnode/meshnode/rpc"
)

// interrupt adds a client interceptor that ends the goroutine of every other call of a method, the
// first among them. It returns how many calls there were.
func (l *harness) interrupt(spec *rpc.Spec) *atomic.Int64 {
	calls := new(atomic.Int64)
	l.edit = func(cfg *Config) {
		cfg.Interceptors.Client = append(cfg.Interceptors.Client, func(ctx context.Context, call *rpc.Call, next rpc.Invoker) error {
			if call.Spec == spec && calls.Add(1)%2 == 1 {
				runtime.Goexit()
			}
			return next(ctx, call)
		})
	}
	return calls
}

// A client interceptor may end the goroutine of one of the node's own questions. The node asks
// again. Neither the process ends, nor the hook that waits for the answer.
func TestInterceptorsEndTheGoroutineOfClaims(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newLab(t)
		asked := l.interrupt(Claim.Spec())
		var gained [2]atomic.Int64
		nodes := make([]*Node, 2)
		for i, name := range []string{"a", "b"} {
			n := l.build(l.config(name))
			n.OnOwnership("lab", func(c OwnershipChange) {
				for _, g := range c.Gained {
					if name == "b" && g.From != "a" {
						t.Errorf("partition %d is from %q (%v), of %d gained; now %v", g.Partition, g.From, g.Fate, len(c.Gained), c.New.Members())
					}
				}
				gained[i].Add(int64(len(c.Gained)))
			})
			if err := n.Start(t.Context()); err != nil {
				t.Fatal(err)
			}
			l.nodes = append(l.nodes, n)
			nodes[i] = n
		}
		agree(t, nodes...)
		eventually(t, "b is told what it gained", func() error {
			if gained[1].Load() == 0 || asked.Load() < 2 {
				return fmt.Errorf("%d gained, %d questions", gained[1].Load(), asked.Load())
			}
			return nil
		})
	})
}

// Nor does it keep the state of partitions from moving.
func TestInterceptorsEndTheGoroutineOfTransfers(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newLab(t)
		asked := l.interrupt(Transfer.Spec())
		a, _ := l.tallying("a")
		if failed := count(t, a, 1); len(failed) > 0 {
			t.Fatal(failed)
		}
		b, _ := l.tallying("b")
		agree(t, a, b)
		if failed := count(t, b, 2); len(failed) > 0 || asked.Load() < 2 {
			t.Errorf("after %d transfers: %v", asked.Load(), failed)
		}
	})
}
