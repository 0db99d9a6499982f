package mux

import (
	"context"
	"slices"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/transport/internal/connerr"
	"github.com/meshnode/meshnode/transport/internal/parts"
	"github.com/meshnode/meshnode/transport/wire"
)

// Flow control is credit-based, with one window per stream and one per connection. Each data frame
// consumes its body size plus frameCost from both.
//
// A stream's window starts small, and the receiver immediately enlarges it from the connection's
// windowPool. The hello sets the windows of multi-part bodies and of the connection.
//
// The receiver returns credit once half a window is consumed. Stream credit is consumed when the
// application reads the data, and connection credit when the data arrives, so a slow reader blocks
// only its own stream. The connection window also limits the data in flight, and therefore the
// head-of-line delay of small calls.
const (
	frameCost = parts.Cost
	// minWindow is the smallest window that works, in bytes: parts are at most half of it.
	minWindow = 1 << 10
	// maxCredit is the largest window, and the most credit that a sender may hold, in bytes.
	maxCredit = 1 << 31
)

// sender is the sending half of a stream or of a body in parts.
//
// Invariant: the writer's mu guards credit, err and blocked. credit is never negative.
type sender struct {
	id      uint64
	minPart int // size of the smallest part that is worth sending, in bytes
	credit  int64
	err     error         // once set, every send fails with it
	end     *uint64       // receives the end offset of the last part; may be nil
	blocked bool          // is in outflow.waiting
	wake    chan struct{} // capacity 1: credit or err has changed
}

// newSender returns the sender of a body in parts. It sends full-size parts only, except for the
// last.
func (c *Conn) newSender(id uint64) *sender {
	return &sender{id: id, credit: c.window, minPart: c.maxPart, wake: make(chan struct{}, 1)}
}

// newStreamSender returns the sender of a stream. The stream's window may be much smaller than the
// one in the hello, and so may its parts.
func (c *Conn) newStreamSender(id uint64) *sender {
	floor := min(c.window, streamFloor)
	least := min(c.maxPart, int(floor/2)-frameCost)
	return &sender{id: id, credit: floor, minPart: least, wake: make(chan struct{}, 1)}
}

// outflow is the connection-level state of send flow control. The writer's mu guards it.
type outflow struct {
	credit  int64
	waiting []*sender          // senders blocked on connection credit
	senders map[uint64]*sender // open senders, by call ID
}

// sendPart sends as much of body as one data frame and the windows allow, and returns the rest. It
// waits for credit (see awaitCredit), and fails if s is stopped. It also waits for room in the
// write queue, because the peer's credit does not limit local memory.
func (c *Conn) sendPart(ctx context.Context, s *sender, body []byte) (rest []byte, err error) {
	c.out.mu.Lock()
	for {
		n := min(int64(len(body)), int64(c.maxPart), s.credit-frameCost, c.flow.credit-frameCost)
		least := int64(min(len(body), s.minPart))
		switch {
		case c.out.err != nil:
			c.out.mu.Unlock()
			return body, ErrClosed
		case s.err != nil:
			c.out.mu.Unlock()
			return body, s.err
		case len(c.out.buf) >= c.out.limit:
			if err := c.out.waitRoomLocked(ctx); err != nil && c.out.err == nil {
				c.out.mu.Unlock()
				return body, err
			}
			continue
		case n >= least:
			s.credit -= n + frameCost
			c.flow.credit -= n + frameCost
			return body[n:], c.sendDataLocked(s, body[:n], n < int64(len(body)))
		case s.credit-frameCost >= least && !s.blocked:
			s.blocked = true
			c.flow.waiting = append(c.flow.waiting, s)
		}
		c.out.mu.Unlock()
		if err := c.awaitCredit(ctx, s); err != nil {
			return body, err
		}
		c.out.mu.Lock()
	}
}

// awaitCredit waits until the credit or the state of s changes. It returns ErrStalled if the peer
// grants nothing for StallTimeout, because the sender could otherwise wait forever.
func (c *Conn) awaitCredit(ctx context.Context, s *sender) error {
	select { // avoid the timer if possible
	case <-s.wake:
		return nil
	default:
	}
	stalled := time.NewTimer(c.ep.cfg.StallTimeout)
	defer stalled.Stop()
	select {
	case <-s.wake:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-c.closed:
		return ErrClosed
	case <-stalled.C:
		c.ep.stats.add(streamsStalled, 1)
		return ErrStalled
	}
}

// sendDataLocked queues or writes a data frame and releases the writer's lock.
func (c *Conn) sendDataLocked(s *sender, part []byte, more bool) error {
	if c.out.directLocked(part) {
		var head [32]byte
		buf, at := wire.Begin(head[:0])
		buf = wire.EndSplit(wire.AppendData(buf, s.id, more), at, len(part))
		s.recordEndLocked(c.out.queued+uint64(len(buf)+len(part)), more)
		return c.checkWrite(c.out.writeDirectLocked(buf, part))
	}
	c.out.makeRoomLocked(len(part) + frameCost)
	from := len(c.out.buf)
	buf, at := wire.Begin(c.out.buf)
	buf = wire.AppendData(buf, s.id, more)
	c.out.buf = wire.End(append(buf, part...), at)
	s.recordEndLocked(c.out.queued+uint64(len(c.out.buf)-from), more)
	return c.checkWrite(c.out.commitLocked(from, byFlusher))
}

func (s *sender) recordEndLocked(at uint64, more bool) {
	if s.end != nil && !more {
		*s.end = at
	}
}

// addSender registers s, so that grants and cancels reach it.
func (c *Conn) addSender(s *sender) {
	c.out.mu.Lock()
	defer c.out.mu.Unlock()
	c.addSenderLocked(s)
}

func (c *Conn) addSenderLocked(s *sender) {
	if c.flow.senders == nil {
		c.flow.senders = make(map[uint64]*sender)
	}
	c.flow.senders[s.id] = s
}

// stopSender unregisters s and makes its sends fail with why, unless s already has an error.
func (c *Conn) stopSender(s *sender, why error) {
	c.out.mu.Lock()
	defer c.out.mu.Unlock()
	if s.err == nil {
		s.err = why
	}
	delete(c.flow.senders, s.id)
	if s.blocked {
		s.blocked = false
		c.flow.waiting = slices.DeleteFunc(c.flow.waiting, func(other *sender) bool { return other == s })
	}
	pause.Wake(s.wake)
}

// addCredit adds send credit to stream id or, for id 0, to the connection. It ignores closed
// streams.
func (c *Conn) addCredit(id, credit uint64) error {
	c.out.mu.Lock()
	defer c.out.mu.Unlock()
	to := &c.flow.credit
	s := c.flow.senders[id]
	if id != 0 {
		if s == nil {
			return nil
		}
		to = &s.credit
	}
	if credit > maxCredit || *to+int64(credit) > maxCredit {
		return connerr.ErrWindowOverflow
	}
	*to += int64(credit)
	if s != nil {
		pause.Wake(s.wake)
		return nil
	}
	for _, s := range c.flow.waiting {
		s.blocked = false
		pause.Wake(s.wake)
	}
	c.flow.waiting = c.flow.waiting[:0]
	return nil
}

// inflow is the receive flow control of a connection or a multi-part body. Only the reader uses it.
//
// Invariant: credit + consumed == window.
type inflow struct {
	window   int64
	credit   int64 // the peer's remaining credit, in bytes
	consumed int64 // bytes received but not yet granted back
}

// arrived counts a data frame. It returns the credit to grant to the peer, or 0.
func (f *inflow) arrived(cost int64) (grant int64, err error) {
	f.credit -= cost
	f.consumed += cost
	if f.credit < 0 {
		return 0, connerr.ErrWindowOverflow
	}
	if f.consumed < f.window/2 {
		return 0, nil
	}
	grant = f.consumed
	f.credit += grant
	f.consumed = 0
	return grant, nil
}

// grant gives the peer credit on a stream or, with id 0, on the connection.
func (c *Conn) grant(id uint64, credit int64, mode flushMode) {
	if credit == 0 {
		return
	}
	// The queue's limit does not apply: window frames are bounded by the data received.
	c.out.mu.Lock()
	c.controlLocked(mode, func(buf []byte) []byte { return wire.AppendWindow(buf, id, uint64(credit)) })
}
