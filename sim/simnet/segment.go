package simnet

import (
	"syscall"
	"time"
)

// On a link with a bandwidth, a segment holds what passes in segmentTime, and at least minSegment bytes. So a large write
// arrives gradually.
const (
	segmentTime = 10 * time.Millisecond
	minSegment  = 1460
)

// put sends b, usually as one segment. An empty b marks the end of the stream.
func (p *pipe) put(b []byte) {
	n, now := p.net, time.Now()
	n.mu.Lock()
	p.mu.Lock()
	size := len(b)
	if size > minSegment {
		if rate := n.linkLocked(p.from.host, p.to.host).rules.Bandwidth; rate > 0 {
			size = min(size, max(minSegment, int(float64(rate)*segmentTime.Seconds())))
		}
	}
	refused := p.putLocked(b[:size], now)
	for at := size; at < len(b) && refused.IsZero(); at += size {
		refused = p.putLocked(b[at:min(at+size, len(b))], now)
	}
	p.mu.Unlock()
	n.mu.Unlock()
	p.propagateReset(refused)
}

// putLocked sends one segment, with both mutexes held. If the other host answers with a reset, putLocked
// returns when that reset arrives.
func (p *pipe) putLocked(b []byte, now time.Time) (refused time.Time) {
	n := p.net
	if p.writer.closed && len(b) > 0 || p.writer.failed(now) != nil || p.from.poweredOff {
		return time.Time{} // closed, reset or powered off since the caller checked
	}
	p.seq++
	if p.seq == 1 && len(b) > 0 && b[0] == gossipMark {
		p.gossip, p.back.gossip = true, true
		p.from.host.count(func(t *Traffic) { t.GossipStreams++ })
	}
	p.account(len(b))
	n.traceLocked(EventSegment, p.from.host.name, p.to.host.name, p.seq, b)
	s := segment{seq: p.seq, b: append([]byte(nil), b...)}
	p.size += len(b)
	switch {
	case p.blackholed:
	case len(b) > 0 && n.linkLocked(p.from.host, p.to.host).rules.ResetStreams:
		return p.resetLocked(now)
	case len(p.held) > 0 || !n.passesLocked(p):
		p.holdLocked(now, s)
	case p.peerClosedLocked():
		return p.refuseLocked(&s, now)
	default:
		p.sendLocked(s, now, now)
	}
	return time.Time{}
}

// holdLocked parks segments until a retransmission can get through.
func (p *pipe) holdLocked(now time.Time, s ...segment) {
	if len(p.held) == 0 {
		p.heldSince = now
	}
	p.held = append(p.held, s...)
	p.net.stalled[p] = struct{}{}
}

// passesLocked reports whether the pipe's segments reach the other host. If the other end is
// closed, the host's reset must get back as well. Until then the segments are retransmitted.
func (n *Net) passesLocked(p *pipe) bool {
	from := p.from.host
	to := p.to.host
	switch {
	case from.poweredOff || to.poweredOff || p.from.poweredOff || !n.openLocked(from, to):
		return false
	case from.addr != p.from.addr || to.addr != p.to.addr:
		return false // one of the hosts has moved to another address
	case p.peerClosedLocked():
		return n.openLocked(to, from)
	}
	return true
}

// peerClosedLocked reports whether the receiving process has closed the stream or exited. Its
// kernel then answers with a reset.
func (p *pipe) peerClosedLocked() bool { return p.to.dead || p.reader.closed }

// sendLocked queues a segment and sets its due time. The segment leaves at the time at, which may
// be in the future, but reserves bandwidth from now. So later segments wait for its transmission
// time, but not for its retransmission timeout.
func (p *pipe) sendLocked(s segment, at, now time.Time) {
	link := p.net.linkLocked(p.from.host, p.to.host)
	due := now.Add(link.occupyLocked(now, len(s.b)))
	if due.Before(at) {
		due = at
	}
	due = due.Add(link.rules.Latency.Draw(roll(p.hash, s.seq, rollDelay)))
	for try, again := uint64(0), retransmit; again <= maxRetransmit && chance(link.rules.Loss, roll(p.hash+mix(try), s.seq, rollLoss)); try++ {
		due = due.Add(again)
		again *= 2
	}
	if due.Before(p.last) {
		due = p.last
	}
	s.due, p.last = due, due
	p.queue = append(p.queue, s)
	if len(p.queue) == 1 {
		p.wakeAtLocked(due)
	}
}

// resumeLocked sends the held segments at the next retransmission time. The caller holds Net.mu.
func (p *pipe) resumeLocked() {
	p.mu.Lock()
	refused := p.releaseLocked()
	p.mu.Unlock()
	p.propagateReset(refused)
}

// releaseLocked is resumeLocked with both mutexes held. It returns the same time as putLocked.
func (p *pipe) releaseLocked() (refused time.Time) {
	now := time.Now()
	at := p.heldSince
	for again := retransmit; at.Before(now); again = min(2*again, maxDelay) {
		at = at.Add(again)
	}
	held := p.held
	p.held = nil
	switch {
	case len(held) == 0 || p.writer.failed(now) != nil:
	case p.peerClosedLocked():
		return p.refuseLocked(&held[0], at)
	default:
		for _, s := range held {
			p.sendLocked(s, at, now)
		}
	}
	return time.Time{}
}

// refuseLocked makes the other host answer a segment sent at the given time with a reset, and
// returns when the reset arrives. There is no reset for an end-of-stream segment if the other
// process merely closed the stream too.
func (p *pipe) refuseLocked(s *segment, sent time.Time) time.Time {
	if len(s.b) == 0 && !p.to.dead {
		return time.Time{}
	}
	there := p.net.linkLocked(p.from.host, p.to.host).rules.Latency.Draw(roll(p.hash, s.seq, rollDelay))
	return p.resetLocked(sent.Add(there))
}

// resetLocked makes the other host send a reset at the given time, and returns when it arrives.
func (p *pipe) resetLocked(sent time.Time) time.Time {
	back := p.net.linkLocked(p.to.host, p.from.host).rules.Latency.Draw(roll(p.hash, p.seq, rollAnswer))
	at := sent.Add(back)
	p.writer.fail(syscall.ECONNRESET, at)
	p.cond.Broadcast()
	return at
}

// propagateReset makes the reader of the opposite direction fail at the given time, unless that is
// zero. The caller must not hold p.mu: no goroutine locks both pipes of a stream.
func (p *pipe) propagateReset(at time.Time) {
	if !at.IsZero() {
		p.back.failReader(syscall.ECONNRESET, at)
	}
}

func (p *pipe) account(size int) {
	p.from.host.count(func(t *Traffic) {
		if p.gossip {
			t.GossipBytes += uint64(size)
		} else {
			t.MeshBytes += uint64(size)
		}
	})
}
