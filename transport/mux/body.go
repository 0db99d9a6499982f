package mux

import (
	"bytes"
	"context"
	"math"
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

// sendBody sends a body, or a message of a stream, in as many parts as necessary. On an error, rest
// is what was not sent.
func (c *Conn) sendBody(ctx context.Context, s *sender, body []byte) (rest []byte, err error) {
	for {
		if body, err = c.sendPart(ctx, s, body); err != nil || len(body) == 0 {
			return body, err
		}
	}
}

// handleData handles a data frame of a stream or a multi-part body. It drops data for completed
// calls.
func (c *Conn) handleData(h *wire.Header, part []byte) error {
	c.reader.used = true
	cost := int64(len(part) + frameCost)
	stream, body, known := c.receiver(h.ID)
	if !known {
		return errUnexpectedFrame
	}
	grant, err := c.in.arrived(cost)
	if err != nil {
		return err
	}
	c.grant(0, grant, byReader)
	switch {
	case stream != nil:
		return stream.in.put(part, h.More)
	case body != nil:
		return c.addPart(h.ID, body, part)
	}
	return nil
}

// receiver returns the stream or the body that receives the data frames of id. Both are nil if the
// call has completed. known reports whether id was ever used.
func (c *Conn) receiver(id uint64) (s *Stream, b *bodyAssembler, known bool) {
	if id&1 == c.inCalls.odd {
		return c.inCalls.receiver(id)
	}
	return c.outCalls.receiver(id, c.ownWindow)
}

// receiver returns the stream or the request body of an inbound call.
func (s *inCalls) receiver(id uint64) (*Stream, *bodyAssembler, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	known := id != 0 && id <= s.seen
	in := s.findLocked(id)
	if in == nil {
		return nil, nil, known
	}
	return in.stream, in.parts, true
}

// receiver returns the stream or the reply body of an outbound call.
func (t *outCalls) receiver(id uint64, window int64) (*Stream, *bodyAssembler, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	slot, known := t.slotLocked(id)
	if slot == nil {
		return nil, nil, known
	}
	r := *slot
	if r.stream != nil {
		return r.stream, nil, true
	}
	if r.parts == nil {
		r.parts = &bodyAssembler{flow: inflow{window: window, credit: window}}
	}
	return nil, r.parts, true
}

// addPart adds a part to a body. A complete request body starts its call. A reply body is completed
// by the reply frame.
func (c *Conn) addPart(id uint64, b *bodyAssembler, part []byte) error {
	request := id&1 == c.inCalls.odd
	if request && (len(part) == 0 || b.received+len(part) > b.total) {
		return errBodyLength
	}
	if !request && b.received+len(part) > c.ep.cfg.MaxBody {
		c.failOversized(id)
		return nil
	}
	b.tick.Store(c.ep.tick.Load())
	grant, err := b.add(part)
	if err != nil {
		return err
	}
	if request && b.received == b.total {
		if in := c.inCalls.start(id); in != nil {
			c.ep.workers.Submit((*serveTask)(in))
		}
		return nil
	}
	c.grant(id, grant, byReader)
	return nil
}

// failOversized fails and cancels an outbound call whose reply exceeds MaxBody.
func (c *Conn) failOversized(id uint64) {
	r, _ := c.outCalls.take(id)
	if r == nil {
		return
	}
	c.ep.stats.add(bodiesTooLarge, 1)
	c.cancel(id, ErrBodyTooLarge)
	r.finish(&CallError{Err: ErrBodyTooLarge})
	c.closeIfDrained()
}

// notQueued is the end offset of a request that is not fully queued yet. It is greater than any
// real offset in the outgoing byte stream.
const notQueued = math.MaxUint64
