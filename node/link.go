package node

import (
	"context"
	"errors"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/traffic/outlier"
	"github.com/meshnode/meshnode/transport/mesh"
)

// link is what this node has experienced with one other process. It outlives views: a process keeps
// its link as long as it is a member.
type link struct {
	// avoid is the time until which keyed calls go past the process. gone is the same for a process
	// that another owner has confirmed gone, rather than one that only this node cannot reach. Both
	// count from the node's start.
	avoid, gone atomic.Int64

	relayLog, takeoverLog logLimit

	attempts byCode        // how attempts at calls ended
	health   *outlier.Peer // outlier statistics of calls to the process

	mu      sync.Mutex
	asking  chan struct{} // closed when the probe in flight has its answer; nil: there is none
	alive   bool          // the last answer
	askedAt time.Duration // when it came, since the node's start; 0: never
}

// logLimit allows a log line once per minute. It holds the earliest time of the next line, counted
// from the node's start.
type logLimit struct{ next atomic.Int64 }

func (l *logLimit) allow(now time.Duration) bool {
	next := l.next.Load()
	return int64(now) >= next && l.next.CompareAndSwap(next, int64(now+time.Minute))
}

const (
	// aliveFor is how long a positive probe counts: long enough that a burst of calls probes once.
	aliveFor = 20 * time.Millisecond
	// goneFor is how long a failed probe counts. A process that comes back is skipped for as long.
	goneFor = 250 * time.Millisecond
	// avoidGone is how long calls go past an owner that another one confirmed gone. Each call that
	// is served by a takeover begins this time anew.
	avoidGone = time.Second
	// avoidCutOff is the same for an owner that is alive and that only this node cannot reach.
	avoidCutOff = 250 * time.Millisecond
)

// confirmGone makes calls go past a process that another owner has found gone as well.
func (l *link) confirmGone(now time.Duration) {
	l.avoid.Store(int64(now + avoidGone))
	l.gone.Store(int64(now + avoidGone))
}

// cutOff makes calls go past a process that is alive and that only this node cannot reach.
func (l *link) cutOff(now time.Duration) { l.avoid.Store(int64(now + avoidCutOff)) }

// isBack ends both.
func (l *link) isBack() {
	l.avoid.Store(0)
	l.gone.Store(0)
}

// confirmed reports whether another owner has recently found the process gone.
func (l *link) confirmed(now time.Duration) bool { return l.gone.Load() > int64(now) }

// passed reports whether calls go past the process now.
func (l *link) passed(now time.Duration) bool { return l.avoid.Load() > int64(now) }

// ejected logs that a peer gets no calls to any node for a while.
func (r *routing) ejected(of *outlier.Peer, wait time.Duration) {
	for name, p := range r.view.Load().peers {
		if p.link.health == of {
			r.log.Warn().Str("member", name).Int64("for_ms", wait.Milliseconds()).
				Msg("a member answers calls worse than the others: it gets none that any node can serve, for a while")
		}
	}
}

// freshLocked reports whether the last answer still counts. The caller holds mu.
func (l *link) freshLocked(now time.Duration) bool {
	if l.askedAt == 0 {
		return false
	}
	if l.alive {
		return now-l.askedAt < aliveFor
	}
	return now-l.askedAt < goneFor
}

// signOfLife probes the process of p and reports whether it answers this node within
// Limits.ProbeTimeout. Concurrent callers share one probe. The error means that ctx or the node
// ended before the result was known.
func (r *routing) signOfLife(ctx context.Context, p *peer) (alive bool, err error) {
	l := p.link
	for {
		l.mu.Lock()
		if l.freshLocked(r.since()) {
			defer l.mu.Unlock()
			return l.alive, nil
		}
		if l.asking == nil && !r.askLocked(p) {
			l.mu.Unlock()
			return false, context.Canceled
		}
		wait := l.asking
		l.mu.Unlock()
		select {
		case <-wait:
		case <-ctx.Done():
			return false, ctx.Err()
		}
	}
}

// askLocked starts a probe of the process of p on its own goroutine. The caller may have less time
// left than the probe takes, and others wait for the same answer. It returns false once the node
// stops. The caller holds the link's mu.
func (r *routing) askLocked(p *peer) bool {
	g := r.enter()
	if g == nil {
		return false
	}
	asking := make(chan struct{})
	p.link.asking = asking
	go func() {
		defer g.leave()
		alive := r.askForLife(p)
		l := p.link
		l.mu.Lock()
		defer l.mu.Unlock()
		l.alive, l.askedAt, l.asking = alive, r.since(), nil
		close(asking)
	}()
	return true
}

// askForLife probes the process. A connection that has just broken is no answer, so the second try
// dials.
func (r *routing) askForLife(p *peer) bool {
	ctx, cancel := context.WithTimeout(r.ctx, r.cfg.Limits.ProbeTimeout)
	defer cancel()
	due, _ := ctx.Deadline()
	for range 2 {
		conn, err := p.Probe(ctx)
		if err != nil {
			return refusedByTheLiving(err)
		}
		r.met(p, conn)
		if conn.Peer().Boot != p.boot {
			return false // another process has taken its place
		}
		heard := conn.LastActivity()
		reply, err := conn.Call(ctx, &mesh.Request{
			Method: Ping.Name(), Deadline: due, Body: emptyRequest(),
			Meta: nodeMeta(),
		})
		if err == nil {
			reply.Release()
			return true
		}
		if ctx.Err() != nil || errors.Is(err, context.DeadlineExceeded) {
			conn.MarkUnresponsive(heard) // perhaps only the connection is dead: the next probe dials
			return false
		}
		if refusedByTheLiving(err) {
			return true
		}
	}
	return false
}

// met tells membership of a process that has answered in a member's place and that gossip does not
// know yet. A process that came back under that name may have found nobody. conn may be nil.
func (r *routing) met(p *peer, conn *mesh.Conn) {
	if conn == nil || conn.Peer().Boot == p.boot || r.outside {
		return
	}
	if addr, err := netip.ParseAddrPort(p.Addr()); err == nil {
		r.cluster.Load().AddCandidate(addr, conn.Peer().Boot)
	}
}

// refusedByTheLiving reports whether err comes from a process that is alive but has no room, or is
// about to leave.
func refusedByTheLiving(err error) bool {
	var call *mesh.CallError // any other error means that this node's own time was up
	return errors.As(err, &call) && lossOf(err) == notLost && !errors.Is(err, mesh.ErrClosed)
}

// emptyRequest returns the encoding of a request without fields.
func emptyRequest() []byte { return []byte{0x80} }

// If an owner leaves calls unanswered for Limits.ProbeTimeout over an open connection, the
// transport probes it, once for all calls on that connection. A process with slow handlers still
// answers the probe. Until the owner answers, the connection accepts no calls, so new ones go past
// the owner as if it had no connection. In-flight calls that may be repeated end, and are repeated
// at the next owner. The others keep waiting.

// watch returns what happens to an attempt if its peer falls silent.
func (cc *clientCall) watch(t *attempt) mesh.Watch {
	switch {
	case !t.hasty: // there is no other node to ask
		return mesh.Unwatched
	case !cc.call.Spec.Idempotent(), cc.nested, cc.route.repeats >= cc.retries():
		return mesh.Watched
	}
	return mesh.Yielding
}

// mayYield reports whether the budget allows repeating a call whose peer is silent, and charges the
// budget for it. A call that may not be repeated keeps waiting, because the peer may come back.
func (c *calling) mayYield() bool {
	return c.askBudget() == allowed
}
