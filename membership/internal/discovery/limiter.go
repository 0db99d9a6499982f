package discovery

import (
	"net/netip"
	"sync"
	"time"
)

const (
	maxReachAttempts = 64 // concurrent reachability tests
	// Failed tests of one host are limited to a burst of reachFailures and then one per
	// reachRefill, so that this node cannot be used for port scanning.
	reachFailures = 4
	reachRefill   = time.Second
	reachHosts    = 1024 // hosts whose failures are remembered
)

// reachLimiter rate-limits the reachability tests that peers request.
//
// Invariant: busy holds exactly the names with a test in progress, at most maxReachAttempts.
type reachLimiter struct {
	mu     sync.Mutex
	busy   map[string]bool
	failed map[netip.Addr]failures
}

// failures is a leaky bucket. It is full at reachFailures and drains with time.
type failures struct {
	level float64
	at    time.Time
}

func newReachLimiter() *reachLimiter {
	return &reachLimiter{busy: map[string]bool{}, failed: map[netip.Addr]failures{}}
}

// begin reports whether an attempt to reach a process at this host may begin now. If so, the caller
// must call end.
func (l *reachLimiter) begin(name string, host netip.Addr, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.busy[name] || len(l.busy) >= maxReachAttempts || l.levelLocked(host, now) > reachFailures-1 {
		return false
	}
	l.busy[name] = true
	return true
}

// end completes an attempt and records whether it failed.
func (l *reachLimiter) end(name string, host netip.Addr, failed bool, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.busy, name)
	if !failed {
		return
	}
	level := l.levelLocked(host, now) + 1
	if _, known := l.failed[host]; !known && len(l.failed) >= reachHosts {
		clear(l.failed)
	}
	l.failed[host] = failures{level: level, at: now}
}

func (l *reachLimiter) levelLocked(host netip.Addr, now time.Time) float64 {
	f := l.failed[host]
	return max(0, f.level-float64(now.Sub(f.at))/float64(reachRefill))
}
