package mux

import "sync"

// bufferSizes are the size classes of reused buffers, in bytes. A buffer of more than twice the
// largest is left to the garbage collector.
var bufferSizes = [...]int{16 << 10, usualReadBuffer, 132 << 10, batchLimit + 132<<10, 4 * batchLimit}

// bufferPool pools byte slices by size class. The garbage collector frees unused ones, so a burst
// of large bodies does not hold memory for long.
type bufferPool struct {
	tiers [len(bufferSizes)]sync.Pool // of *[]byte, each at least of its tier's size
}

// get returns an empty slice with a capacity of at least n bytes.
func (b *bufferPool) get(n int) []byte {
	for i, size := range bufferSizes {
		if n > size {
			continue
		}
		if p, ok := b.tiers[i].Get().(*[]byte); ok {
			return (*p)[:0]
		}
		return make([]byte, 0, size)
	}
	return make([]byte, 0, n)
}

// put returns a slice for reuse. The caller must not use it any more.
func (b *bufferPool) put(buf []byte) {
	for i := len(bufferSizes) - 1; i >= 0; i-- {
		if cap(buf) < bufferSizes[i] {
			continue
		}
		if cap(buf) <= 2*bufferSizes[len(bufferSizes)-1] {
			empty := buf[:0] // a new variable, so that only a pooled buffer allocates
			b.tiers[i].Put(&empty)
		}
		return
	}
}
