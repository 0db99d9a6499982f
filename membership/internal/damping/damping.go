package membership

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// damping records how often members ended unannounced and came back. Each time, keys move, and
// their owners lose what they know. So a member that flaps can be told to own nothing for a while.
//
// Invariant: ends is sorted by time and has at most maxEnds entries. returnedAt has only names that
// are in ends.
type damping struct {
	tune    *tuning
	maxWait time.Duration // the longest wait; negative: no damping
	returns chan string   // names of flapping members that came back
	until   atomic.Int64  // see DampedUntil; Unix nanoseconds, 0: never
	heardAt atomic.Int64  // when the last packet came; Unix nanoseconds, 0: never
	deaf    atomic.Int64  // until when this node does not judge returns; Unix nanoseconds
	doubted atomic.Int64  // until when it may take live members for dead; Unix nanoseconds

	mu         sync.Mutex
	lastWait   time.Duration // the wait that led to until
	ends       []memberEnd
	returnedAt map[string]time.Time // when a member came back after its last end
}

// memberEnd is the end of one life of a member, as this node saw it.
type memberEnd struct {
	name       string
	boot       uint64
	at         time.Time
	liveBefore int  // number of live members before the end, including this one
	replaced   bool // another process has its name, so it did end and was not just cut off
	joining    bool // it had not owned any keys yet
	refuted    bool // it was joining, and the same process is back
}

const (
	maxEnds = 1024
	// returnBacklog is how many returns may wait for dampLoop.
	returnBacklog = 64
	// freeReturns is how many returns cost nothing, such as a restart after a crash.
	freeReturns = 1
)

func newDamping(t *tuning, most time.Duration) *damping {
	if most == 0 {
		most = maxDamping
	}
	return &damping{
		tune: t, maxWait: most, returns: make(chan string, returnBacklog), returnedAt: map[string]time.Time{},
	}
}

// maxDamping is the longest wait if Config.Damping is 0.
const maxDamping = 5 * time.Minute

// calmPeriod is how long a member must stay up until its earlier ends no longer count.
func (t *tuning) calmPeriod() time.Duration { return 600 * t.probeInterval }

// ended records that a member ended unannounced. A life that was replaced by another process ends
// only once. So ended records nothing if an end of the same life is recorded already and either of
// the two is sure.
func (f *damping) ended(m *Member, sure bool, before int, now time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.endedLocked(memberEnd{name: m.Name, boot: m.Boot, replaced: sure, joining: m.State == StateJoining, liveBefore: before, at: now})
}

// refuteLocked marks the ends of a process that was taken for dead while it joined, and is alive.
// Gossip knows only names, so the late news of a crash can hit the next process of that name. Such
// an end moved no keys and causes no wait. It still shows how many members a cut has taken.
func (f *damping) refuteLocked(name string, boot uint64) {
	for i := range f.ends {
		if e := &f.ends[i]; e.joining && e.name == name && e.boot == boot {
			e.refuted = true
		}
	}
}

func (f *damping) endedLocked(e memberEnd) {
	f.forgetLocked(e.at)
	if slices.ContainsFunc(f.ends, func(o memberEnd) bool {
		return o.name == e.name && o.boot == e.boot && (o.replaced || e.replaced)
	}) {
		return
	}
	if len(f.ends) >= maxEnds {
		f.dropLocked(maxEnds / 4)
	}
	f.ends = append(f.ends, e)
	delete(f.returnedAt, e.name)
}

// forgetLocked drops the ends that are too old to count.
func (f *damping) forgetLocked(now time.Time) {
	old := 0
	for old < len(f.ends) && now.Sub(f.ends[old].at) > f.tune.calmPeriod()+max(f.maxWait, 0) {
		old++
	}
	f.dropLocked(old)
}

// dropLocked drops the n oldest ends, and the returns of members that have no other ends.
func (f *damping) dropLocked(n int) {
	if n == 0 {
		return
	}
	f.ends = slices.Delete(f.ends, 0, n)
	kept := make(map[string]bool, len(f.ends))
	for _, e := range f.ends {
		kept[e.name] = true
	}
	maps.DeleteFunc(f.returnedAt, func(name string, _ time.Time) bool { return !kept[name] })
}

// returned returns how long the process of this name, which is about to come back, should own
// nothing from now on. If another live member has the name, that one has ended.
func (f *damping) returned(name string, boot uint64, r *roster, now time.Time) time.Duration {
	m, live := r.get(name)
	others := r.others(name)
	f.mu.Lock()
	defer f.mu.Unlock()
	if live && m.Boot != boot && m.State != StateDraining {
		f.endedLocked(memberEnd{name: name, boot: m.Boot, replaced: true, liveBefore: others + 1, at: now})
	}
	f.cameBackLocked(name, boot, now)
	return f.waitLocked(name, now)
}

// cameBack records that a member is live again, and returns how long it should own nothing.
func (f *damping) cameBack(name string, boot uint64, now time.Time) time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.cameBackLocked(name, boot, now)
	return f.waitLocked(name, now)
}

func (f *damping) cameBackLocked(name string, boot uint64, now time.Time) {
	f.refuteLocked(name, boot)
	if _, known := f.returnedAt[name]; known {
		return
	}
	if slices.ContainsFunc(f.ends, func(e memberEnd) bool { return e.name == name }) {
		if f.returnedAt[name] = now; now.UnixNano() < f.deaf.Load() {
			f.returnedAt[name] = now.Add(-max(f.maxWait, 0)) // its wait is over
		}
	}
}

// heard records a packet of the cluster. If none came for long although several others were live,
// this node was frozen or cut off. It then does not know when members came back that it finds back
// now, nor how many others were away with them. So it leaves it to the others to judge their
// returns.
func (f *damping) heard(r *roster, self string, now time.Time) {
	last := f.heardAt.Swap(now.UnixNano())
	if f.silent(last, now) {
		f.doubted.Store(now.Add(f.tune.longestSuspicion(r.others(self) + 1)).UnixNano())
	}
	if last != 0 && now.Sub(time.Unix(0, last)) > f.tune.pauseBound() && (r.others(self) > 1 || f.hadSeveral(time.Unix(0, last))) {
		f.deaf.Store(now.Add(4 * f.tune.probeInterval).UnixNano())
	}
}

// hadSeveral reports whether this node has dropped one of several other members after a time.
func (f *damping) hadSeveral(since time.Time) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.ContainsFunc(f.ends, func(e memberEnd) bool { return e.at.After(since) && e.liveBefore > 2 })
}

// silent reports whether no packet has come for longer than usual, if the last one came at last.
func (f *damping) silent(last int64, now time.Time) bool {
	return last != 0 && now.Sub(time.Unix(0, last)) > f.tune.pauseBound()/2
}

// cutOff reports whether this node is probably frozen or cut off, or was while a suspicion that it
// still has began. It may then take live members for dead, because it missed their refutations.
func (f *damping) cutOff(now time.Time) bool {
	return now.UnixNano() < f.doubted.Load() || f.silent(f.heardAt.Load(), now)
}

// waitLocked returns how much longer, from now, a member should own nothing after its return.
func (f *damping) waitLocked(name string, now time.Time) time.Duration {
	if f.maxWait < 0 {
		return 0
	}
	n, last := 0, now
	for _, e := range slices.Backward(f.ends) {
		switch {
		case e.name != name || e.refuted || !f.ownFaultLocked(e):
			continue
		case last.Sub(e.at) > f.tune.calmPeriod():
			return f.remainingLocked(name, n, now)
		}
		n, last = n+1, e.at
	}
	return f.remainingLocked(name, n, now)
}

func (f *damping) remainingLocked(name string, ends int, now time.Time) time.Duration {
	since, known := f.returnedAt[name]
	if !known {
		since = now
	}
	return max(0, since.Add(f.wait(ends)).Sub(now))
}

// wait returns the wait after the n-th return in a row: none, then ten probe intervals, then twice
// as long each time.
func (f *damping) wait(n int) time.Duration {
	if n <= freeReturns || f.maxWait < 0 {
		return 0
	}
	return min(10*f.tune.probeInterval<<min(n-freeReturns-1, 16), f.maxWait)
}

// ownFaultLocked reports whether an end was the member's own fault. If half of the members end at
// about the same time, the cause is the network, or this node's own connection. If all members that
// were cut off then waited when they find each other, nobody would serve.
func (f *damping) ownFaultLocked(e memberEnd) bool {
	if e.replaced {
		return true
	}
	const within = 30 // probe intervals
	names := map[string]bool{}
	before := e.liveBefore
	for _, o := range f.ends {
		if d := o.at.Sub(e.at).Abs(); !o.replaced && d <= within*f.tune.probeInterval {
			names[o.name] = true
			before = max(before, o.liveBefore)
		}
	}
	return 2*len(names) < before
}

// damp makes this node own nothing for a while from now on, unless it was told so before.
func (c *Cluster) damp(wait time.Duration) {
	if !c.damping.accept(wait, time.Now()) {
		return
	}
	c.log.Warn().Dur("for_ms", min(wait, c.damping.maxWait)).
		Msg("this node has come and gone again and again: it owns nothing for a while")
	if c.cfg.Events.OnDamped != nil {
		c.cfg.Events.OnDamped()
	}
}

// accept sets until when this node owns nothing, and reports whether this is a new wait. Several
// members tell a node of one return. One that was frozen or cut off may do so long after the
// others, as it counts from when it learned of the return. But each further return brings a longer
// wait, up to maxWait. So a wait that is no longer than the last one is for the same return.
func (f *damping) accept(wait time.Duration, now time.Time) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if wait = min(wait, f.maxWait); wait <= 0 {
		return false
	}
	old, until := time.Unix(0, f.until.Load()), now.Add(wait)
	told := wait <= f.lastWait && f.lastWait < f.maxWait && now.Sub(old) < f.tune.calmPeriod()
	if told || !old.Before(until.Add(-time.Second)) {
		return false
	}
	f.lastWait = wait
	f.until.Store(until.UnixNano())
	return true
}

// DampedUntil returns until when this node should own nothing because it flaps. A time in the past,
// or the zero time, means that it may own keys.
func (c *Cluster) DampedUntil() time.Time {
	if at := c.damping.until.Load(); at != 0 {
		return time.Unix(0, at)
	}
	return time.Time{}
}

// dampers is how many members tell a member that came back by itself how long it should own
// nothing.
const dampers = 3

// cameBack records that a member is live again, and makes dampLoop tell it if it should own nothing
// for a while. It never blocks.
func (c *Cluster) cameBack(m *Member, now time.Time) {
	if c.damping.cameBack(m.Name, m.Boot, now) <= 0 {
		return
	}
	select {
	case c.damping.returns <- m.Name:
	default: // the other dampers tell it as well
	}
}

// dampLoop tells members that came back by themselves, through gossip, how long they should own
// nothing. Members that come back by a join, or by an attempt to heal, learn it from the reply to
// Reach.
func (c *Cluster) dampLoop() {
	for {
		select {
		case name := <-c.damping.returns:
			c.sendDamping(name)
		case <-c.ctx.Done():
			return
		}
	}
}

func (c *Cluster) sendDamping(name string) {
	m, live := c.roster.get(name)
	members := c.roster.members()
	rank := slices.IndexFunc(members, func(o Member) bool { return o.Name == c.cfg.Name })
	if at := slices.IndexFunc(members, func(o Member) bool { return o.Name == name }); at >= 0 && at < rank {
		rank--
	}
	wait := c.damping.returned(name, m.Boot, c.roster, time.Now())
	if !live || c.cfg.Reach == nil || wait <= 0 || rank < 0 || rank >= dampers || c.hasLeft() {
		return
	}
	ctx, cancel := context.WithTimeout(c.ctx, c.tune.contact)
	defer cancel()
	req := ReachRequest{Name: c.cfg.Name, Boot: c.cfg.Meta.Boot, Addr: c.cfg.Advertise, Wait: wait}
	if _, err := c.cfg.Reach(ctx, m.Addr, req); err != nil {
		c.log.Debug().Str("member", name).Err(err).Msg("a member that comes and goes was not told to own nothing for a while")
	}
}
