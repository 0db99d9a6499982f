package routing

import (
	"net/netip"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/observability/metrics"
	"github.com/meshnode/meshnode/internal/traffic/outlier"
	"github.com/meshnode/meshnode/node/internal/stats"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/mux"
)

// link holds the probe results, bypass state and call statistics of one peer process. All views
// share it for as long as that process is a member.
type link struct {
	// downUntil is when the finding expires that neither this node nor a fallback owner reaches the peer, as a duration
	// since Router.Started. Keyed calls bypass the peer until then.
	downUntil atomic.Int64

	relayLog, takeoverLog logLimit

	conns []*mux.Peer // Config.Connections handles; the first is Peer.Peer
	spare *mux.Peer   // dialed only for handoffs that failed on the first connection

	attempts stats.ByCode  // call attempts by status code
	health   *outlier.Peer // outlier statistics of calls to the process

	probe probeState

	slowUntil atomic.Int64 // AwaitDirect does not wait again before this Router.Now
}

// logLimit allows one log line per minute. next is the earliest time of the next line, as a
// duration since Router.Started.
type logLimit struct{ next atomic.Int64 }

func (l *logLimit) allow(now time.Duration) bool {
	next := l.next.Load()
	return int64(now) >= next && l.next.CompareAndSwap(next, int64(now+time.Minute))
}

// bypassDown is how long calls bypass an owner that a fallback owner confirmed down. Each call
// that is served by a takeover restarts the period.
const bypassDown = time.Second

// onEject counts and logs the ejection of an outlier from calls to rpc.Any.
func (ls *Links) onEject(of *outlier.Peer, wait time.Duration) {
	ls.cfg.Stats.Add(stats.Ejections)
	for name, p := range ls.router.View().Peers {
		if p.link.health == of {
			ls.cfg.Log.Warn().Str("member", name).Int64("for_ms", wait.Milliseconds()).
				Msg("member ejected as an outlier: it temporarily receives no load-balanced calls")
		}
	}
}

// NoteConn reports p's address to membership as a join candidate if conn leads to a process with a
// different boot id. A restarted member may have failed to find the cluster. conn may be nil.
func (ls *Links) NoteConn(p *Peer, conn *mux.Conn) {
	if conn == nil || conn.Peer().Boot == p.boot || ls.cfg.External {
		return
	}
	if addr, err := netip.ParseAddrPort(p.Addr()); err == nil {
		ls.router.Cluster().AddCandidate(addr, conn.Peer().Boot)
	}
}

// MarkDown records that neither this node nor a fallback owner could reach the named members. Calls
// bypass them, and gossip suspects them immediately.
func (ls *Links) MarkDown(v *View, names []string) {
	now := ls.router.Now()
	for _, name := range names {
		if p := v.Peers[name]; p != nil {
			if !p.ConfirmedDown(now) && p.link.takeoverLog.allow(now) {
				ls.repeats.Warn().Str("member", name).Msg("member is unreachable from this node and another one: calls for its keys go to fallback owners, or wait where takeover is disabled")
			}
			until := now + p.extendForDistance(bypassDown)
			p.link.downUntil.Store(int64(until))
			ls.suspect(p)
		}
	}
}

func (ls *Links) suspect(p *Peer) {
	if cluster := ls.router.Cluster(); cluster != nil {
		ls.cfg.Stats.Add(stats.Suspicions)
		ls.router.Journal.RecordSuspicion(p.Name(), p.boot)
		cluster.Suspect(p.Name(), p.boot)
	}
}

// Bypasses reports whether keyed calls currently bypass p. The fast path does not read the clock.
func (ls *Links) Bypasses(p *Peer) bool {
	return p.link.downUntil.Load() != 0 && p.ConfirmedDown(ls.router.Now()) && p.Relay() == ""
}

// ConfirmedDown reports whether another member has recently failed to reach p too.
func (p *Peer) ConfirmedDown(now time.Duration) bool { return p.link.downUntil.Load() > int64(now) }

// MarkUp records that p has responded, so that calls stop bypassing it.
func (p *Peer) MarkUp() {
	p.link.downUntil.Store(0)
}

// Ejected reports whether calls to rpc.Any avoid p as an outlier. now is a Router.Now value.
func (p *Peer) Ejected(now time.Duration) bool { return p.link.health.Ejected(now) }

// ForPartition returns the connection handle for a partition. The mapping is fixed, so calls to a
// key stay in order. Calls without a key pass a negative partition, and use the first connection.
func (p *Peer) ForPartition(partition int64) *mux.Peer {
	return p.link.conns[max(partition, 0)%int64(len(p.link.conns))]
}

// Spare returns the handle of an additional connection to p, which is dialed on first use.
func (p *Peer) Spare() *mux.Peer { return p.link.spare }

// RecordAttempt counts an attempt to p that completed at now. failed counts against p's health.
func (ls *Links) RecordAttempt(p *Peer, code rpc.Code, failed bool, now, took time.Duration) {
	const samples = 8 // record 1 in 8 successes, chosen by low bits of the clock
	p.link.attempts.Add(code)
	if health := p.link.health; failed || health.Failing() {
		ls.health.Record(health, now, !failed, took)
	} else if now>>4%samples == 0 {
		ls.health.RecordSample(health, now, true, took, samples)
	}
}

// LinkState is a member's reachability as observed by this node's calls.
type LinkState uint8

const (
	LinkUnknown LinkState = iota
	LinkUp
	LinkDown
)

// StateOf returns the state of the direct link to p, according to recent calls and probes. It sends nothing.
func (ls *Links) StateOf(p *Peer) LinkState {
	if p.ConfirmedDown(ls.router.Now()) || p.Relay() != "" {
		return LinkDown
	}
	if p.Current() != nil {
		return LinkUp
	}
	if p.Failing() != nil || p.link.probe.hasFailed() {
		return LinkDown
	}
	return LinkUnknown
}

// CollectAttempts writes the number of call attempts, by peer and code, to s.
func (ls *Links) CollectAttempts(s *metrics.Sink) {
	peers := ls.router.View().Peers
	s.Family("meshnode_attempts_total", "Outgoing call attempts, by peer and code. An increase of Unavailable means that the peer is down or unreachable.", "peer", "code")
	for name, p := range peers {
		p.link.attempts.Each(func(code string, count uint64) { s.Counter(count, name, code) })
	}
}
