package node

import (
	"fmt"
	"io"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/simulation/simnet"
)

// Node a passes a partition on to node b, but a slow call delays the transfer of its state. Node b
// then stops serving, and crashes while node a asks for the partition back. Node a keeps the state.
func TestNextNodeEndsDuringTheSearch(t *testing.T) {
	for _, hook := range []bool{false, true} {
		t.Run(fmt.Sprint("another hook ", hook), func(t *testing.T) {
			simulated(t, "", func(t *testing.T, h *harness, _ *simnet.Net) {
				l := &lateLab{h, func() { <-time.After(4 * time.Second) }, hook}
				a := l.join("a")
				count(t, a, 1)
				key := keyOnTheWay(t, a.Table().Params(), [3]string{"a", "ab", "a"}, "aba")
				ended := l.slowCall(key, "")
				b := l.join("b")
				l.serve(b, true, 300*time.Millisecond)
				l.serve(b, false, time.Second)
				b.Close()
				if err := await(t, "the slow call", ended); err != nil {
					t.Errorf("the slow call: %v", err)
				}
				if err := count(t, a, 2)[a.Table().Partition(key)]; err != nil {
					t.Errorf("the count in the partition of the slow call is %v, want 2", err)
				}
			})
		})
	}
}

// Node b has served a partition, and ends while a asks for it. The witness c knows that b had the
// state, although a has missed that news. So the state counts as lost.
func TestNextNodeEndsWithTheState(t *testing.T) {
	simulated(t, "", func(t *testing.T, h *harness, _ *simnet.Net) {
		l := &lateLab{harness: h, wait: func() { <-time.After(4 * time.Second) }}
		a, c := l.join("a"), l.join("c")
		key := keyOnTheWay(t, a.Table().Params(), [3]string{"ac", "abc", "ac"}, "aba")
		agree(t, a, c)
		count(t, a, 1)
		p, k := a.Table().Partition(key), a.routing.findSpace("tally")
		passed := func() record {
			k.chain.mu.Lock()
			defer k.chain.mu.Unlock()
			return k.chain.records[p]
		}
		before := passed()
		b := l.join("b")
		l.serve(b, true, time.Second)
		before.to, before.toTerm = passed().to, before.term+1
		k.chain.accept(p, before) // as if b's confirmation had been lost
		resume := holdBack(b)     // b keeps a waiting
		l.serve(b, false, time.Second)
		b.Close()
		resume()
		count(t, a, 2)
		if r := passed(); r.from.name != "b" || r.fate != FateCrashed {
			t.Errorf("the partition comes from %s, with the fate %v", r.from.name, r.fate)
		}
	})
}

// The node that claims a partition of a leaving node crashes before it has the state. The leaving
// node waits for the owner after that.
func TestTakerCrashesDuringALeave(t *testing.T) {
	simulated(t, "", func(t *testing.T, h *harness, _ *simnet.Net) {
		l := &lateLab{harness: h}
		b, c := l.join("b"), l.join("c")
		key := keyOnTheWay(t, c.Table().Params(), [3]string{"abc", "bc", "c"}, "abc")
		crash := sync.OnceFunc(b.Close)
		a := l.join("a", func(h *Handover) {
			export := h.Export
			h.Export = func(p uint32, w io.Writer) error {
				if p == c.Table().Partition(key) {
					crash()
				}
				return export(p, w)
			}
		})
		agree(t, a, b, c)
		count(t, c, 1)
		if err := a.Stop(t.Context()); err != nil {
			t.Fatal(err)
		}
		if err := count(t, c, 2)[c.Table().Partition(key)]; err != nil {
			t.Errorf("the count in the partition that b had claimed is %v, want 2", err)
		}
	})
}
