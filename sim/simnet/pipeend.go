package simnet

import (
	"syscall"
	"time"
)

// pipeEnd is the state of the reading or writing end of a pipe.
//
// Invariant: of several errors, it keeps the one that takes effect first.
type pipeEnd struct {
	closed   bool      // the process has closed it
	deadline time.Time // of the process's reads or writes; zero means none
	err      error     // returned by reads or writes from failsAt on; may be nil
	failsAt  time.Time
}

// failed returns the end's error if it is in effect at time t, or nil.
func (e *pipeEnd) failed(t time.Time) error {
	if e.err != nil && !t.Before(e.failsAt) {
		return e.err
	}
	return nil
}

// fail makes the end fail from the given time on, unless it already fails earlier.
func (e *pipeEnd) fail(err error, at time.Time) {
	if e.err == nil || at.Before(e.failsAt) {
		e.err, e.failsAt = err, at
	}
}

// nextEvent returns the earlier of the deadline and the time of a pending error. Zero means
// neither.
func (e *pipeEnd) nextEvent() time.Time {
	if e.err == nil {
		return e.deadline
	}
	return sooner(e.deadline, e.failsAt)
}

func (p *pipe) failReader(err error, at time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.reader.fail(err, at)
	p.cond.Broadcast()
}

func (p *pipe) failWriter(err error, at time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.writer.fail(err, at)
	p.cond.Broadcast()
}

// closeReader closes the reading end. ok reports whether it was still open, and unread whether
// received data was discarded. Later segments are answered with a reset.
func (p *pipe) closeReader() (unread, ok bool) {
	n := p.net
	n.mu.Lock()
	defer n.mu.Unlock()
	p.mu.Lock()
	if p.reader.closed {
		p.mu.Unlock()
		return false, false
	}
	refused := time.Time{}
	unread, inFlight := p.pendingLocked()
	p.reader.closed = true
	p.queue = nil
	p.reader.deadline = time.Time{}
	if !p.blackholed {
		p.size = sizeOf(p.held)
		refused = p.rejectInFlightLocked(inFlight)
	}
	p.stopLocked()
	p.mu.Unlock()
	p.propagateReset(refused)
	return unread, true
}

// pendingLocked reports whether there is received but unread data, and returns the segments that
// are still in flight.
func (p *pipe) pendingLocked() (unread bool, inFlight []segment) {
	now := time.Now()
	for _, s := range p.queue {
		switch {
		case len(s.b) == 0:
		case s.due.After(now):
			inFlight = append(inFlight, s)
		default:
			unread = true
		}
	}
	return unread, inFlight
}

// rejectInFlightLocked handles the segments that were in flight when the reader closed. It returns
// the time at which the resulting reset reaches the writer. If the return path is blocked, it holds
// them for retransmission and returns zero.
func (p *pipe) rejectInFlightLocked(inFlight []segment) (refused time.Time) {
	n := p.net
	if len(inFlight) == 0 {
		return time.Time{}
	}
	if !p.to.host.poweredOff && n.openLocked(p.to.host, p.from.host) {
		return p.resetLocked(inFlight[0].due)
	}
	p.size += sizeOf(inFlight)
	held := p.held
	p.held = nil
	p.holdLocked(time.Now(), append(inFlight, held...)...)
	return time.Time{}
}

func sizeOf(segments []segment) (bytes int) {
	for _, s := range segments {
		bytes += len(s.b)
	}
	return bytes
}

// closeWriter closes the writing end and sends a reset if reset is true, else an end of stream.
func (p *pipe) closeWriter(reset bool) {
	p.mu.Lock()
	closed := p.writer.closed
	p.writer.closed = true
	p.writer.deadline = time.Time{}
	if p.reader.closed {
		p.stopLocked()
	}
	p.cond.Broadcast()
	p.mu.Unlock()
	switch {
	case closed && !reset:
	case reset:
		p.sendReset()
	default:
		p.put(nil)
	}
}

// sendReset sends a reset after the data already written. The reset is lost if the link is cut.
func (p *pipe) sendReset() {
	n, at := p.net, time.Now()
	n.mu.Lock()
	open := n.passesLocked(p)
	link := n.linkLocked(p.from.host, p.to.host)
	p.mu.Lock()
	p.seq++
	at = at.Add(link.rules.Latency.Draw(roll(p.hash, p.seq, rollDelay)))
	if !at.After(p.last) {
		at = p.last.Add(1) // a reader that waits for earlier data still gets it
	}
	open = open && !p.blackholed
	p.held = nil
	p.mu.Unlock()
	delete(n.stalled, p)
	n.traceLocked(EventReset, p.from.host.name, p.to.host.name, p.seq, nil)
	n.mu.Unlock()
	if open {
		p.failReader(syscall.ECONNRESET, at)
		p.back.failWriter(syscall.ECONNRESET, at)
	}
}

// powerOff closes the writing end without notifying the peer. Segments in flight still arrive.
func (p *pipe) powerOff() {
	p.net.mu.Lock()
	defer p.net.mu.Unlock()
	p.powerOffLocked()
}

// powerOffLocked is powerOff for callers that hold Net.mu.
func (p *pipe) powerOffLocked() {
	delete(p.net.stalled, p)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.writer.closed = true
	p.held = nil
	p.stopLocked()
}

// blackhole drops all in-flight and future segments. Data that has arrived can still be read.
func (p *pipe) blackhole() {
	n := p.net
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.stalled, p)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.blackholed = true
	p.held = nil
	now := time.Now()
	for i := range p.queue {
		if p.queue[i].due.After(now) {
			clear(p.queue[i:])
			p.queue = p.queue[:i]
			break
		}
	}
	p.cond.Broadcast()
}

// reset makes both ends of the pipe fail at once.
func (p *pipe) reset() {
	now := time.Now()
	p.failReader(syscall.ECONNRESET, now)
	p.failWriter(syscall.ECONNRESET, now)
}

// endInTransit drops all in-flight and future segments, and makes the reader see the end of the stream instead.
func (p *pipe) endInTransit() {
	p.blackhole()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.queue = append(p.queue, segment{due: time.Now()})
	p.cond.Broadcast()
}
