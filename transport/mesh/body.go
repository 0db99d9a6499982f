package mesh

import (
	"context"
	"math"
	"sync/atomic"

	"github.com/meshnode/meshnode/internal/codec/wire"
)

// Segment sizes, in bytes, of a body that arrives in parts: the first one and the largest.
const (
	firstSegment = wire.Chunk
	maxSegment   = 1 << 20
)

// bodyAssembler is a body that arrives in parts. It is kept in segments, so that the connection's
// reader never copies what has already arrived while other frames wait. The goroutine that uses the
// body joins the segments.
//
// Invariant: have is the sum of the segments' lengths, and memory is at most have + maxSegment +
// firstSegment.
type bodyAssembler struct {
	total    int // declared length; 0: none was declared
	have     int
	left     int64 // credit that the peer still has on this stream
	owed     int64 // arrived, but not granted again yet
	segments [][]byte
	tick     atomic.Int64 // when the last part arrived
}

// add appends a part. It returns the credit to grant to the peer, or 0.
func (b *bodyAssembler) add(part []byte, window int64) (grant int64, err error) {
	cost := int64(len(part) + frameCost)
	if b.left -= cost; b.left < 0 {
		return 0, ErrWindowOverflow
	}
	b.have += len(part)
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
	if b.owed += cost; b.owed < window/2 {
		return 0, nil
	}
	grant = b.owed
	b.left += grant
	b.owed = 0
	return grant, nil
}

// segmentSize returns the size of the next segment. It equals what has arrived so far, within
// bounds, and never exceeds what is still to come.
func (b *bodyAssembler) segmentSize(part int) int {
	size := min(max(b.have, firstSegment), maxSegment)
	if b.total > 0 {
		size = min(size, b.total-b.have+part)
	}
	return max(size, part)
}

// join returns the body in one piece.
func (b *bodyAssembler) join() []byte {
	if len(b.segments) == 1 {
		return b.segments[0]
	}
	whole := make([]byte, 0, b.have)
	for _, seg := range b.segments {
		whole = append(whole, seg...)
	}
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

// data handles a data frame, which belongs to a stream or to a body in parts. It drops data for a
// call that has ended in the meantime.
func (c *Conn) data(h *wire.Header, part []byte) error {
	c.reader.used = true
	cost := int64(len(part) + frameCost)
	stream, body, known := c.receiver(h.ID)
	if !known {
		return ErrUnexpectedFrame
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
// call has ended. known reports whether id was ever used.
func (c *Conn) receiver(id uint64) (s *Stream, b *bodyAssembler, known bool) {
	if id&1 == c.inCalls.odd {
		return c.inCalls.receiver(id)
	}
	return c.outCalls.receiver(id, c.ownWindow)
}

// receiver returns what receives the data frames of a call that the peer made.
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

// receiver returns what receives the data frames of a call made here: its stream, or the body of
// its reply.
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
		r.parts = &bodyAssembler{left: window}
	}
	return nil, r.parts, true
}

// addPart adds a part to a body. The body of a request starts its call once it is complete. The
// body of a reply ends with the reply frame.
func (c *Conn) addPart(id uint64, b *bodyAssembler, part []byte) error {
	request := id&1 == c.inCalls.odd
	if request && (len(part) == 0 || b.have+len(part) > b.total) {
		return ErrBodyLength
	}
	if !request && b.have+len(part) > c.ep.cfg.MaxBody {
		c.tooMuch(id)
		return nil
	}
	b.tick.Store(c.ep.tick.Load())
	grant, err := b.add(part, c.ownWindow)
	if err != nil {
		return err
	}
	if request && b.have == b.total {
		if in := c.inCalls.start(id); in != nil {
			c.ep.workers.run(in)
		}
		return nil
	}
	c.grant(id, grant, byReader)
	return nil
}

// tooMuch ends a call made here whose reply is larger than this side accepts.
func (c *Conn) tooMuch(id uint64) {
	r, _ := c.outCalls.take(id)
	if r == nil {
		return
	}
	c.ep.stats.add(BodiesTooLarge, 1)
	c.cancel(id, ErrBodyTooLarge)
	r.finish(&CallError{Err: ErrBodyTooLarge})
	c.left()
}

// never stands for the end of a frame that is not wholly queued yet. It is greater than any
// position in the outgoing stream.
const never = math.MaxUint64
