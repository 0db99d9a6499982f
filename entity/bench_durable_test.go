package entity_test

import (
	"fmt"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/node"
)

// BenchmarkDurable calls 1,000 durable entities on two nodes. Their store is in memory, so that no disk hides the
// cost of the runtime.
func BenchmarkDurable(b *testing.B) {
	const callers = 64
	add := entity.NewMethod[int, int](entity.New[int]("total"), "Add")
	shared := store.NewMemory()
	h := newHarness(b)
	h.Setup = func(n *node.Node) {
		add.Handle(entity.NewHost(n, entity.WithStore(shared)), func(_ *entity.Context, total, by *int) (*int, error) {
			*total += *by
			return total, nil
		})
	}
	a := h.Start("a")
	h.Start("b")
	testkit.Eventually(b, time.Minute, "both nodes use the store", func() bool { return a.TableOf("total").Len() == 2 })
	keys := make([]string, 1000)
	for i := range keys {
		keys[i] = fmt.Sprint(i)
	}

	b.Run(fmt.Sprint("method/c=", callers), func(b *testing.B) {
		var next atomic.Int64
		b.ReportAllocs()
		b.SetParallelism((callers + runtime.GOMAXPROCS(0) - 1) / runtime.GOMAXPROCS(0))
		b.RunParallel(func(pb *testing.PB) {
			for one := 1; pb.Next(); {
				if _, err := add.Call(b.Context(), a, keys[next.Add(1)%int64(len(keys))], &one); err != nil {
					b.Error(err)
				}
			}
		})
	})
}
