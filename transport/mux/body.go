package mux

import (
	"sync/atomic"

	"github.com/meshnode/meshnode/internal/base/bufpool"
)

// bodyAssembler collects a multi-part body. It stores segments, so that the reader never recopies
// earlier parts while other frames wait. The goroutine that consumes the body joins them. The segments of a body that is
// never completed are left to the garbage collector, because the reader may still be adding one.
//
// Invariant: until appendTo, received is the sum of the segments' lengths, and their memory is at most about twice that.
type bodyAssembler struct {
	total    int // declared length; 0: none was declared
	received int
	flow     inflow
	segments []segment
	tick     atomic.Int64 // endpoint tick of the last part
}

// segment holds consecutive bytes of a body, or parts of a stream.
type segment struct {
	buffer []byte // pooled
	data   []byte // within buffer
}

// add appends a part, which is the end of the latest frame of from. It returns credit for the peer once half a window is
// consumed, else 0.
func (b *bodyAssembler) add(part []byte, from *frameReader) (grant int64, err error) {
	if grant, err = b.flow.arrived(int64(len(part) + frameCost)); err != nil {
		return 0, err
	}
	b.received += len(part)
	if buffer := from.takeBuffer(part); buffer != nil {
		b.segments = append(b.segments, segment{buffer, part})
		return grant, nil
	}
	if last := len(b.segments) - 1; last >= 0 {
		data := b.segments[last].data
		n := copy(data[len(data):cap(data)], part)
		b.segments[last].data = data[:len(data)+n]
		part = part[n:]
	}
	if len(part) > 0 {
		buffer := bufpool.Clone(part)
		b.segments = append(b.segments, segment{buffer, buffer})
	}
	return grant, nil
}

// appendTo appends the complete body to dst, and releases the segments.
func (b *bodyAssembler) appendTo(dst []byte) []byte {
	for _, s := range b.segments {
		dst = append(dst, s.data...)
		bufpool.Put(s.buffer)
	}
	b.segments = nil
	return dst
}
