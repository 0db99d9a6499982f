//go:build long

package node

import (
	"io"
	"sync/atomic"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testkit"
)

// A partition with 256 MiB of state arrives, and no other waits for it.
func TestHugeStateMoves(t *testing.T) {
	const size = 256 << 20
	l := newLab(t)
	l.edit = func(cfg *Config) { cfg.Table.Partitions = 64 }
	var huge atomic.Uint32 // the first partition that is asked for, and so the first to be sent
	var small, smallBefore, bytes atomic.Int64
	long := func(h *Handover) {
		h.Within = patience
		h.Export = func(p uint32, w io.Writer) error {
			huge.CompareAndSwap(0, p+1)
			if huge.Load() != p+1 {
				return nil
			}
			chunk := make([]byte, 1<<20)
			for range size / len(chunk) {
				if _, err := w.Write(chunk); err != nil {
					return err
				}
			}
			return nil
		}
		h.Import = func(a *Arrival) error {
			if a.State == nil {
				return a.Err
			}
			n, err := io.Copy(io.Discard, a.State)
			switch {
			case err != nil:
				return err
			case n == 0:
				small.Add(1)
			default:
				smallBefore.Store(small.Load())
				bytes.Store(n)
			}
			return nil
		}
	}
	a, _ := l.tallying("a", long)
	b, _ := l.tallying("b", long)
	agree(t, a, b)
	took := testkit.Eventually(t, patience, "the huge state is there", func() bool { return bytes.Load() > 0 })
	if want := int64(len(a.Table().Owned("b")) - 1); bytes.Load() != size || smallBefore.Load() != want {
		t.Errorf("%d bytes, after %d of %d other partitions", bytes.Load(), smallBefore.Load(), want)
	}
	t.Logf("it took %v", took)
}
