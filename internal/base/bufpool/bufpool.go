// Package bufpool reuses byte slices by size class. It is the only pool of bodies, messages and frames. The garbage
// collector frees the slices that stay unused, so a burst of large bodies does not hold memory for long.
//
// A pooled slice holds the data of other calls. Never give one to application code that may keep it.
package bufpool

import (
	"math/bits"
	"sync"
	"unsafe"
)

const (
	// smallest is the size of the first class, in bytes. Each further class is twice as large. The extra sixteenth leaves
	// room for headers beside a power of two.
	smallest = 256 + 256/16
	classes  = 16 // the last has 8.5 MiB
)

// pools hold pointers to the first bytes of the slices, because storing a slice would allocate.
var pools [classes]sync.Pool

// Get returns an empty slice with a capacity of at least n bytes.
func Get(n int) []byte {
	class := bits.Len(uint(max(n-1, 0) / smallest))
	if class >= classes {
		return make([]byte, 0, n)
	}
	if first, ok := pools[class].Get().(*byte); ok {
		return unsafe.Slice(first, smallest<<class)[:0]
	}
	return make([]byte, 0, smallest<<class)
}

// GetLikely is Get for a size that is only a prediction. It never exceeds the largest class, because no larger slice is reused.
func GetLikely(n int) []byte { return Get(min(n, smallest<<(classes-1))) }

// Put releases a slice of any origin, which may be nil. Nothing may use its capacity afterwards.
func Put(buf []byte) {
	if class := bits.Len(uint(cap(buf)/smallest)) - 1; class >= 0 && class < classes {
		pools[class].Put(unsafe.SliceData(buf))
	}
}

// Grow is slices.Grow with pooled slices. If it moves the content, it releases buf.
func Grow(buf []byte, n int) []byte {
	if len(buf)+n <= cap(buf) {
		return buf
	}
	larger := append(Get(max(len(buf)+n, 2*cap(buf))), buf...)
	Put(buf)
	return larger
}

// Clone returns a copy of b in a pooled slice.
func Clone(b []byte) []byte { return append(Get(len(b)), b...) }
