package routing

import (
	"context"
	"errors"
	"net/netip"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/meshnode/meshnode/admin"
	"github.com/meshnode/meshnode/internal/traffic/outlier"
	"github.com/meshnode/meshnode/node/internal/rpcwire"
	"github.com/meshnode/meshnode/node/internal/stats"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/mesh"
)

// HasExited reports whether a process is known to have ended: the cluster has lost it, another
// process has its name, or its machine refuses connections in its place. A process that gives no
// answer is not known to have.
func (r *Router) HasExited(ctx context.Context, name string, boot uint64) bool {
	now := r.view.Load().Peers[name]
	if now == nil || now.boot > boot { // boot ids grow with the time of the start
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, max(r.cfg.ProbeTimeout, aliveFor))
	defer cancel()
	conn, err := now.Probe(ctx)
	switch {
	case err == nil:
		return conn.Peer().Boot != boot // gossip may not know it yet
	case ctx.Err() != nil, rpcwire.IsTimeout(err), refusedByTheLiving(err):
		return false
	}
	return !errors.Is(err, syscall.EHOSTUNREACH) && !errors.Is(err, syscall.ENETUNREACH)
}

// link is what this node has experienced with one other process. It outlives views: a process keeps
// its link as long as it is a member.
type link struct {
	// avoid is the time until which keyed calls go past the process. gone is the same for a process
	// that another owner has confirmed gone, rather than one that only this node cannot reach. Both
	// count from the node's start.
	avoid, gone atomic.Int64

	relayLog, takeoverLog logLimit

	spare *mesh.Peer // a second connection, dialed only for handoffs that the first did not carry

	attempts stats.ByCode  // how attempts at calls ended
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
func (r *Router) ejected(of *outlier.Peer, wait time.Duration) {
	r.stats.Add(stats.Ejections)
	for name, p := range r.view.Load().Peers {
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

// Probe probes the process of p and reports whether it answers this node within
// Limits.ProbeTimeout. Concurrent callers share one probe. The error means that ctx or the node
// ended before the result was known.
func (r *Router) Probe(ctx context.Context, p *Peer) (alive bool, err error) {
	l := p.link
	for {
		l.mu.Lock()
		if l.freshLocked(r.Now()) {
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
func (r *Router) askLocked(p *Peer) bool {
	if !r.probes.Enter() {
		return false
	}
	asking := make(chan struct{})
	p.link.asking = asking
	go func() {
		defer r.probes.Leave()
		alive := r.askForLife(p)
		l := p.link
		l.mu.Lock()
		defer l.mu.Unlock()
		l.alive, l.askedAt, l.asking = alive, r.Now(), nil
		close(asking)
	}()
	return true
}

// askForLife probes the process. A connection that has just broken is no answer, so the second try
// dials.
func (r *Router) askForLife(p *Peer) bool {
	ctx, cancel := context.WithTimeout(r.ctx, r.cfg.ProbeTimeout)
	defer cancel()
	due, _ := ctx.Deadline()
	for range 2 {
		conn, err := p.Probe(ctx)
		if err != nil {
			return refusedByTheLiving(err)
		}
		r.NoteConn(p, conn)
		if conn.Peer().Boot != p.boot {
			return false // another process has taken its place
		}
		heard := conn.LastActivity()
		reply, err := conn.Call(ctx, &mesh.Request{
			Method: admin.Ping.Name(), Deadline: due, Body: emptyRequest(),
			Meta: rpcwire.NodeMeta(),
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

// NoteConn tells membership of a process that has answered in a member's place and that gossip does not
// know yet. A process that came back under that name may have found nobody. conn may be nil.
func (r *Router) NoteConn(p *Peer, conn *mesh.Conn) {
	if conn == nil || conn.Peer().Boot == p.boot || r.cfg.External {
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
	return errors.As(err, &call) && rpcwire.LossOf(err) == rpcwire.NotLost && !errors.Is(err, mesh.ErrClosed)
}

// emptyRequest returns the encoding of a request without fields.
func emptyRequest() []byte { return []byte{0x80} }

// MarkDown records that this node and another one have found members gone. Calls go past them,
// and gossip learns of it at once.
func (r *Router) MarkDown(v *View, names []string) {
	now := r.Now()
	for _, name := range names {
		if p := v.Peers[name]; p != nil {
			if !p.link.confirmed(now) && p.link.takeoverLog.allow(now) {
				r.repeats.Warn().Str("member", name).Msg("a member answers neither this node nor another: the next owners take over its keys")
			}
			p.link.confirmGone(now)
			r.suspect(p)
		}
	}
}

// MarkUnreachable records that a next owner has reached an owner that this node could not reach, or that an
// owner taken for gone is back.
func (r *Router) MarkUnreachable(v *View, owner string) {
	p := v.Peers[owner]
	switch now := r.Now(); {
	case p == nil:
	case p.link.confirmed(now):
		p.link.isBack()
	case !p.link.passed(now): // else this call did not even try the owner
		if p.link.relayLog.allow(now) {
			r.repeats.Warn().Str("member", owner).Msg("a member cannot be reached from here, and another one reaches it: that one passes calls on")
		}
		p.link.cutOff(now)
	}
}

// suspect tells gossip that the process of p does not answer.
func (r *Router) suspect(p *Peer) {
	if cluster := r.cluster.Load(); cluster != nil {
		r.stats.Add(stats.Suspicions)
		r.journal.add(admin.Event{Kind: admin.EventSuspected, Member: p.Name(), Boot: FormatBoot(p.boot)})
		cluster.Suspect(p.Name(), p.boot)
	}
}

// Bypasses reports whether keyed calls currently skip p. Usually it does not read the clock.
func (r *Router) Bypasses(p *Peer) bool { return p.link.avoid.Load() != 0 && p.link.passed(r.Now()) }

// ConfirmedDown reports whether another member has recently failed to reach p too.
func (p *Peer) ConfirmedDown(now time.Duration) bool { return p.link.confirmed(now) }

// MarkUp records that p has answered, so that calls stop skipping it.
func (p *Peer) MarkUp() { p.link.isBack() }

// Ejected reports whether p gets no calls to rpc.Any because it is an outlier.
func (p *Peer) Ejected(now time.Duration) bool { return p.link.health.Ejected(now) }

// Spare returns a second connection to p, which is dialed on first use.
func (p *Peer) Spare() *mesh.Peer { return p.link.spare }

// RecordAttempt counts an attempt at p, and feeds the outlier detection.
func (r *Router) RecordAttempt(p *Peer, code rpc.Code, failed bool, now, took time.Duration) {
	const samples = 8 // successes are sampled, by low digits of the clock
	p.link.attempts.Add(code)
	if health := p.link.health; failed || health.Failing() {
		r.health.Record(health, now, !failed, took)
	} else if now>>4%samples == 0 {
		r.health.RecordSample(health, now, true, took, samples)
	}
}
