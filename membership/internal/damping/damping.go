// Package damping implements flap damping. Each time a member fails and returns, keys move and
// their owners lose their state. A member that does so repeatedly gets a hold-down: a period, which
// doubles with each failure, in which it owns no keys.
package damping

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/base/backoff"
	"github.com/meshnode/meshnode/membership/internal/roster"
	"github.com/meshnode/meshnode/membership/internal/timing"
	"github.com/meshnode/meshnode/membership/member"
)

// Damper computes hold-downs for other members from their failure history, and tracks this node's
// own hold-down. A failure is a departure without draining. It is safe for concurrent use.
//
// Invariant: failures is sorted by time and has at most maxFailures entries. returnedAt has only
// names that are in failures.
type Damper struct {
	tune           *timing.Config
	maxWait        time.Duration // the longest hold-down; negative disables damping
	until          atomic.Int64  // when this node's hold-down expires; Unix nanoseconds, 0: none
	lastPacket     atomic.Int64  // when the last packet arrived; Unix nanoseconds, 0: never
	suspendedUntil atomic.Int64  // returns before this time get no hold-down; Unix nanoseconds

	mu         sync.Mutex
	lastWait   time.Duration // the hold-down that set until
	failures   []failure
	returnedAt map[string]time.Time // when each member returned after its latest failure
}

// failure is one failure of a member, as observed by this node.
type failure struct {
	name       string
	boot       uint64
	at         time.Time
	liveBefore int  // number of live members before the failure, including this one
	replaced   bool // another process took its name, so it exited and was not just partitioned
	joining    bool // it had not owned any keys yet
	refuted    bool // it was joining, and the same process has returned
}

const (
	maxFailures = 1024
	// freeReturns is how many returns get no hold-down, so that one crash and restart is free.
	freeReturns = 1
)

// New returns a Damper whose hold-downs last at most maxWait. Zero means 5 minutes, and a negative
// value disables damping.
func New(t *timing.Config, maxWait time.Duration) *Damper {
	return &Damper{tune: t, maxWait: cmp.Or(maxWait, defaultMaxWait), returnedAt: map[string]time.Time{}}
}

// stablePeriod is how long a member must stay up before its earlier failures are forgotten.
func (d *Damper) stablePeriod() time.Duration { return 600 * d.tune.ProbeInterval }

const defaultMaxWait = 5 * time.Minute

// RecordFailure records that m has failed. replaced means that a new process has taken its name.
// liveBefore is the number of live members before the failure. A process is replaced only once, so
// a second failure of the same process is ignored if either is a replacement.
func (d *Damper) RecordFailure(m *member.Info, replaced bool, liveBefore int, now time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.addLocked(failure{name: m.Name, boot: m.Boot, replaced: replaced, joining: m.State == member.StateJoining, liveBefore: liveBefore, at: now})
}

// refuteLocked marks the failures of a process that was declared dead while joining but is alive.
// Gossip identifies members by name only, so a late dead message can hit the next process with that
// name. Such a failure moved no keys and causes no hold-down, but it still counts toward the size
// of a partition.
func (d *Damper) refuteLocked(name string, boot uint64) {
	for i := range d.failures {
		if e := &d.failures[i]; e.joining && e.name == name && e.boot == boot {
			e.refuted = true
		}
	}
}

func (d *Damper) addLocked(e failure) {
	d.forgetLocked(e.at)
	if slices.ContainsFunc(d.failures, func(o failure) bool {
		return o.name == e.name && o.boot == e.boot && (o.replaced || e.replaced)
	}) {
		return
	}
	if len(d.failures) >= maxFailures {
		d.dropLocked(maxFailures / 4)
	}
	d.failures = append(d.failures, e)
	delete(d.returnedAt, e.name)
}

func (d *Damper) forgetLocked(now time.Time) {
	old := 0
	for old < len(d.failures) && now.Sub(d.failures[old].at) > d.stablePeriod()+max(d.maxWait, 0) {
		old++
	}
	d.dropLocked(old)
}

// dropLocked drops the n oldest failures, and the return times of members that have none left.
func (d *Damper) dropLocked(n int) {
	if n == 0 {
		return
	}
	d.failures = slices.Delete(d.failures, 0, n)
	kept := make(map[string]bool, len(d.failures))
	for _, e := range d.failures {
		kept[e.name] = true
	}
	maps.DeleteFunc(d.returnedAt, func(name string, _ time.Time) bool { return !kept[name] })
}

// RecordJoin is RecordReturn for a process that may not be in the roster yet. If r still has a
// different live process with this name, that one is recorded as replaced.
func (d *Damper) RecordJoin(name string, boot uint64, r *roster.Roster, now time.Time) time.Duration {
	m, live := r.Get(name)
	others := r.Others(name)
	d.mu.Lock()
	defer d.mu.Unlock()
	if live && m.Boot != boot && m.State != member.StateDraining {
		d.addLocked(failure{name: name, boot: m.Boot, replaced: true, liveBefore: others + 1, at: now})
	}
	d.recordReturnLocked(name, boot, now)
	return d.waitLocked(name, now)
}

// RecordReturn records that a member is live again, and returns its remaining hold-down.
func (d *Damper) RecordReturn(name string, boot uint64, now time.Time) time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.recordReturnLocked(name, boot, now)
	return d.waitLocked(name, now)
}

func (d *Damper) recordReturnLocked(name string, boot uint64, now time.Time) {
	d.refuteLocked(name, boot)
	if _, known := d.returnedAt[name]; known {
		return
	}
	if slices.ContainsFunc(d.failures, func(e failure) bool { return e.name == name }) {
		if d.returnedAt[name] = now; now.UnixNano() < d.suspendedUntil.Load() {
			d.returnedAt[name] = now.Add(-max(d.maxWait, 0)) // backdated, so that any hold-down has expired
		}
	}
}

// RecordPacket records the arrival of a gossip packet. A long gap while several other members were
// live means that this node was paused or partitioned. It then cannot know when other members
// returned or how many failed together, so it briefly leaves hold-downs to the other nodes. self
// is this node's name.
func (d *Damper) RecordPacket(r *roster.Roster, self string, now time.Time) {
	last := d.lastPacket.Swap(now.UnixNano())
	if last != 0 && now.Sub(time.Unix(0, last)) > d.tune.MaxPause() && (r.Others(self) > 1 || d.lostOneOfSeveral(time.Unix(0, last))) {
		d.suspendedUntil.Store(now.Add(4 * d.tune.ProbeInterval).UnixNano())
	}
}

// lostOneOfSeveral reports whether a member failed after since while this node had at least two
// other members.
func (d *Damper) lostOneOfSeveral(since time.Time) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.ContainsFunc(d.failures, func(e failure) bool { return e.at.After(since) && e.liveBefore > 2 })
}

// waitLocked returns a member's remaining hold-down.
func (d *Damper) waitLocked(name string, now time.Time) time.Duration {
	if d.maxWait < 0 {
		return 0
	}
	n, last := 0, now
	for _, e := range slices.Backward(d.failures) {
		if e.name != name || e.refuted || !d.individualLocked(e) {
			continue
		}
		if last.Sub(e.at) > d.stablePeriod() {
			break
		}
		n, last = n+1, e.at
	}
	since, known := d.returnedAt[name]
	if !known {
		since = now
	}
	return max(0, since.Add(d.wait(n)).Sub(now))
}

// wait returns the hold-down after n consecutive failures: none, then ten probe intervals, then
// doubling each time.
func (d *Damper) wait(n int) time.Duration {
	if n <= freeReturns || d.maxWait < 0 {
		return 0
	}
	return backoff.Delay(n-freeReturns-1, 10*d.tune.ProbeInterval, d.maxWait)
}

// individualLocked reports whether a failure is specific to the member. If half of the members fail
// at about the same time, the cause is the network or this node's own link. Holding all of them
// down after the partition heals could leave no node to serve.
func (d *Damper) individualLocked(e failure) bool {
	if e.replaced {
		return true
	}
	const window = 30 // probe intervals
	names := map[string]bool{}
	before := e.liveBefore
	for _, o := range d.failures {
		if gap := o.at.Sub(e.at).Abs(); !o.replaced && gap <= window*d.tune.ProbeInterval {
			names[o.name] = true
			before = max(before, o.liveBefore)
		}
	}
	return 2*len(names) < before
}

// HoldDown applies a hold-down that a peer has requested for this node, and reports whether it took
// effect. Several members request one for the same return, and one that was paused or partitioned
// may do so much later. Each further return has a longer hold-down, so a request no longer than the
// previous one is a duplicate, unless that one was maxWait or expired a stablePeriod ago. One that
// adds at most a second is ignored too.
func (d *Damper) HoldDown(wait time.Duration, now time.Time) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if wait = min(wait, d.maxWait); wait <= 0 {
		return false
	}
	old := time.Unix(0, d.until.Load())
	until := now.Add(wait)
	duplicate := wait <= d.lastWait && d.lastWait < d.maxWait && now.Sub(old) < d.stablePeriod()
	if duplicate || !old.Before(until.Add(-time.Second)) {
		return false
	}
	d.lastWait = wait
	d.until.Store(until.UnixNano())
	return true
}

// Reject resets Until if it is still until, so that the next request is no duplicate.
func (d *Damper) Reject(until time.Time) { d.until.CompareAndSwap(until.UnixNano(), 0) }

// Until returns when this node's hold-down expires, or the zero time if it has none.
func (d *Damper) Until() time.Time {
	if at := d.until.Load(); at != 0 {
		return time.Unix(0, at)
	}
	return time.Time{}
}
