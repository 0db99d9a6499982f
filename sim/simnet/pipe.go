package simnet

import (
	"io"
	"net"
	"os"
	"time"
)

const (
	// pipeCapacity is how many bytes one direction of a stream holds, in flight or unread, before a
	// write blocks.
	pipeCapacity = 256 << 10
	// retransmit is TCP's initial retransmission timeout. It doubles with each retry.
	retransmit = 200 * time.Millisecond
	// maxRetransmit is the last retransmission timeout for random loss; the segment then gets
	// through. All retries are drawn when the segment is sent, so they are limited to three seconds
	// in all in case the link improves.
	maxRetransmit = 1600 * time.Millisecond
	// gossipMark is the first byte of memberlist's streams.
	gossipMark = 244
)

// segment holds the bytes of one write, or a part of them.
type segment struct {
	due time.Time
	seq uint64
	b   []byte // empty marks the end of the stream
	// admitted means that the host's processing delay was already charged for the segment, so that
	// partial reads do not pay it again.
	admitted bool
}

// pipe is one direction of a stream.
//
// Invariants: queue is sorted by due time. Segments that cannot pass a cut wait in held and get
// their due time when it heals; later segments never overtake them. Net.mu is locked before the
// pipe's mutex. reader.closed, held and blackholed change only under both.
type pipe struct {
	timedCond
	net      *Net
	from, to *Stack
	back     *pipe // the other direction
	hash     uint64
	id       uint64

	queue     []segment
	held      []segment
	heldSince time.Time // when the first of held was written
	size      int       // bytes in queue and held
	seq       uint64
	last      time.Time // when the last segment is due
	gossip    bool      // guarded by Net.mu

	writing    bool // a Write is in progress; the next one waits, so that they do not mix
	blackholed bool // all data is dropped, and neither end is notified
	reader     pipeEnd
	writer     pipeEnd
}

func (n *Net) pipeLocked(from, to *Stack, number uint64) *pipe {
	n.pipes++
	p := &pipe{net: n, from: from, to: to, id: n.pipes, hash: mix(n.linkLocked(from.host, to.host).hash ^ number<<20)}
	p.init()
	return p
}

func (p *pipe) read(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for {
		now := time.Now()
		switch {
		case p.reader.closed:
			return 0, net.ErrClosed
		case p.to.host.Paused():
			p.waitLocked(time.Time{}) // Resume wakes it
			continue
		case p.reader.failed(now) != nil:
			return 0, p.reader.err
		case passed(p.reader.deadline, now):
			return 0, os.ErrDeadlineExceeded
		case len(b) == 0:
			return 0, nil
		}
		until := p.reader.nextEvent()
		if len(p.queue) > 0 {
			again := p.admitLocked(&p.queue[0], now)
			if again.IsZero() {
				return p.takeLocked(b)
			}
			until = sooner(until, again)
		}
		p.waitLocked(until)
	}
}

// admitLocked returns the time at which to retry reading a segment, or zero if it can be read now.
func (p *pipe) admitLocked(s *segment, now time.Time) (again time.Time) {
	if s.due.After(now) {
		return s.due
	}
	if !s.admitted {
		s.admitted, again = p.to.host.admit(now)
	}
	return again
}

func (p *pipe) takeLocked(b []byte) (int, error) {
	first := &p.queue[0]
	if len(first.b) == 0 {
		return 0, io.EOF // the segment stays, so later reads return io.EOF too
	}
	n := copy(b, first.b)
	if first.b = first.b[n:]; len(first.b) == 0 {
		*first = segment{}
		if p.queue = p.queue[1:]; len(p.queue) == 0 {
			p.queue = nil
		}
	}
	if p.size >= pipeCapacity {
		p.cond.Broadcast()
	}
	p.size -= n
	return n, nil
}

// write sends b. Concurrent writes are not interleaved.
func (p *pipe) write(b []byte) (n int, err error) {
	space, err := p.awaitSpace(len(b), false)
	if err != nil {
		return 0, err
	}
	defer p.endWrite()
	for len(b) > n {
		p.put(b[n : n+space])
		if n += space; n < len(b) {
			if space, err = p.awaitSpace(len(b)-n, true); err != nil {
				return n, err
			}
		}
	}
	return n, nil
}

// awaitSpace blocks until the pipe can take some of want bytes, and returns how many. It also sets
// p.writing to exclude other writers. held means that the caller has already set it.
func (p *pipe) awaitSpace(want int, held bool) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for {
		now := time.Now()
		switch {
		case p.writer.closed:
			return 0, net.ErrClosed
		case p.from.host.Paused():
			p.waitLocked(time.Time{}) // Resume wakes it
			continue
		case p.writer.failed(now) != nil:
			return 0, p.writer.err
		case passed(p.writer.deadline, now):
			return 0, os.ErrDeadlineExceeded
		case (held || !p.writing) && (want == 0 || p.size < pipeCapacity):
			p.writing = true
			return min(want, pipeCapacity-p.size), nil
		}
		p.waitLocked(p.writer.nextEvent())
	}
}

func (p *pipe) endWrite() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.writing = false
	p.cond.Broadcast()
}
