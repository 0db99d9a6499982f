package mux

import (
	"bytes"
	"sync/atomic"

	"github.com/meshnode/meshnode/transport/wire"
)

// Segment sizes, in bytes, of a body that arrives in parts: the first one and the largest.
const (
	firstSegment = wire.Chunk
	maxSegment   = 1 << 20
)

// bodyAssembler collects a multi-part body. It stores segments, so that the reader never recopies
// earlier parts while other frames wait. The goroutine that consumes the body joins them.
//
// Invariant: until join, received is the sum of the segments' lengths, and memory is at most
// received + maxSegment + firstSegment.
type bodyAssembler struct {
	total    int // declared length; 0: none was declared
	received int
	flow     inflow
	segments [][]byte
	tick     atomic.Int64 // endpoint tick of the last part
}

// add appends a part. It returns credit for the peer once half a window is consumed, else 0.
func (b *bodyAssembler) add(part []byte) (grant int64, err error) {
	if grant, err = b.flow.arrived(int64(len(part) + frameCost)); err != nil {
		return 0, err
	}
	b.received += len(part)
	for len(part) > 0 {
		last := len(b.segments) - 1
		if last < 0 || len(b.segments[last]) == cap(b.segments[last]) {
			b.segments = append(b.segments, make([]byte, 0, b.segmentSize(len(part))))
			last++
		}
		seg := b.segments[last]
		n := min(len(part), cap(seg)-len(seg))
		b.segments[last] = append(seg, part[:n]...)
		part = part[n:]
	}
	return grant, nil
}

// segmentSize returns the size of the next segment: the bytes received so far, clamped to
// [firstSegment, maxSegment] and to the remaining length, but at least part, the bytes to store.
func (b *bodyAssembler) segmentSize(part int) int {
	size := min(max(b.received, firstSegment), maxSegment)
	if b.total > 0 {
		size = min(size, b.total-b.received+part)
	}
	return max(size, part)
}

func (b *bodyAssembler) join() []byte {
	if len(b.segments) == 1 {
		return b.segments[0]
	}
	whole := bytes.Join(b.segments, nil)
	b.segments = nil
	return whole
}
