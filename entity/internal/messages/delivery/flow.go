package delivery

import (
	"time"

	"github.com/meshnode/meshnode/entity/store"
)

const (
	// tickInterval is how often flow.tick must run while messages are held.
	tickInterval = 50 * time.Millisecond

	// laneTTL is how long an idle lane keeps its window.
	laneTTL = 10 * time.Second

	// A key's window grows by minKeyWindow with each delivery that takes less than slowCall, and halves with each other.
	minKeyWindow = 4
	maxKeyWindow = 256
	slowCall     = 250 * time.Millisecond
	// keySlack is laneSlack for a key.
	keySlack = 2

	// maxHeldPerKind limits the messages that wait at all gates of a kind, in addition to the slack of its lanes.
	maxHeldPerKind = 2 * maxHeld
)

// flow decides how many messages a node claims for each kind, and when it sends each. It is a pure state machine;
// throttle drives it.
//
// A claimed message passes two gates. That of its key keeps a slow key from taking all slots of its owner, and that of
// its lane sends only what the owner accepts. A kind is claimed while any of its owners may have spare slots.
// Each gate then holds about a second of work and postpones the rest, so the claims pass over a slow lane or key.
//
// Invariant: after each event, no gate can pass a ticket. A ticket gets one verdict after enter, and one after each
// reject, unless it leaves first.
type flow struct {
	kinds map[string]*kindFlow
	held  int // at all gates
}

// kindFlow is the part of a flow that concerns one kind.
//
// Invariant: keys has no idle gates, and lanes has those of all tickets.
type kindFlow struct {
	lanes  map[string]*lane // by owner
	keys   map[string]*gate
	owners int // the number of nodes that serve it
	held   int // at its gates
	bytes  int // of its tickets
}

// stage is where a ticket is.
type stage uint8

const (
	atKey stage = iota
	atLane
	sent
	evictedAtKey
	evictedAtLane
)

// verdict tells a delivery to send its message, or else for how long to postpone it.
type verdict struct {
	send  bool
	delay time.Duration
}

// ticket is the place of one claimed message in a flow.
type ticket struct {
	target   store.EntityID
	owner    string       // the node that is expected to execute it
	ordered  bool         // it is the only deliverable one of its key, so it needs no key gate
	size     int          // in bytes
	due      time.Time    // on the local clock
	jitter   uint64       // any number; it spreads postponements
	verdicts chan verdict // with a buffer of one

	stage     stage
	rejected  bool // it is held after a rejection
	kind      *kindFlow
	lane      *lane
	key       *gate // nil if ordered
	passedKey time.Time
	sentAt    time.Time
}

// enter adds the ticket of a claimed message.
func (f *flow) enter(t *ticket, now time.Time) {
	t.kind = f.kindOf(t.target.Kind)
	t.lane = t.kind.laneTo(t.owner)
	t.kind.bytes += t.size
	t.lane.bytes += t.size
	f.countHeld(t, 1)
	if t.ordered {
		f.enterLane(t, now)
		return
	}
	t.key = t.kind.gateOf(t.target.Key)
	t.key.hold(t, now)
	f.advanceKey(t.key, now)
}

func (f *flow) kindOf(name string) *kindFlow {
	k := f.kinds[name]
	if k == nil {
		k = &kindFlow{lanes: map[string]*lane{}, keys: map[string]*gate{}}
		f.kinds[name] = k
	}
	return k
}

func (k *kindFlow) laneTo(owner string) *lane {
	l := k.lanes[owner]
	if l == nil {
		l = newLane()
		k.lanes[owner] = l
	}
	return l
}

func (k *kindFlow) gateOf(key string) *gate {
	g := k.keys[key]
	if g == nil {
		g = &gate{window: minKeyWindow}
		k.keys[key] = g
	}
	return g
}

func (f *flow) countHeld(t *ticket, n int) {
	f.held += n
	t.kind.held += n
	if t.rejected {
		t.lane.rejected += n
		t.rejected = n > 0
	}
}

func (f *flow) advanceKey(g *gate, now time.Time) {
	for g.canPass() {
		t := g.pass()
		t.passedKey = now
		f.enterLane(t, now)
	}
}

func (f *flow) enterLane(t *ticket, now time.Time) {
	t.stage = atLane
	t.lane.hold(t, now)
	f.advanceLane(t.lane, now)
}

func (f *flow) advanceLane(l *lane, now time.Time) {
	for l.canPass() {
		t := l.pass()
		f.countHeld(t, -1)
		t.stage = sent
		t.sentAt = now
		t.verdicts <- verdict{send: true}
	}
}

// reject records that the owner had no slot for a message that was sent. The message keeps its place.
func (f *flow) reject(t *ticket, retryAfter time.Duration, now time.Time) {
	t.lane.reject(t, retryAfter, now)
	t.stage = atLane
	t.rejected = true
	f.countHeld(t, 1)
}

// leave removes a ticket at any stage.
func (f *flow) leave(t *ticket, now time.Time) {
	t.kind.bytes -= t.size
	t.lane.bytes -= t.size
	switch t.stage {
	case atKey:
		t.key.withdraw(t)
		f.countHeld(t, -1)
	case atLane:
		t.lane.withdraw(t)
		f.countHeld(t, -1)
	case sent:
		t.lane.inFlight--
		t.lane.hadQuick = t.lane.hadQuick || now.Sub(t.sentAt) < quickDelivery
		t.lane.observe(now.Sub(t.sentAt), now)
		f.advanceLane(t.lane, now)
	case evictedAtKey, evictedAtLane:
	}
	if t.key != nil {
		f.leaveKey(t, now)
	}
}

func (f *flow) leaveKey(t *ticket, now time.Time) {
	g := t.key
	if t.stage != atKey && t.stage != evictedAtKey {
		g.inFlight--
	}
	if t.stage == sent {
		g.observe(now.Sub(t.passedKey), now)
		if now.Sub(t.sentAt) < slowCall {
			g.window = min(g.window+minKeyWindow, maxKeyWindow)
		} else {
			g.window = max(g.window/2, minKeyWindow)
		}
	}
	f.advanceKey(g, now)
	// An evicted ticket may outlive its gate, and the key may have a new one.
	if keys := t.kind.keys; g.isIdle() && keys[t.target.Key] == g {
		delete(keys, t.target.Key)
	}
}

// tick widens the windows that hold messages back, and evicts the messages that would wait for too long.
// freeBytes is what is left of the node's memory for messages.
func (f *flow) tick(freeBytes int, now time.Time) {
	for _, k := range f.kinds {
		if k.held == 0 {
			continue
		}
		for _, l := range k.lanes {
			l.grow(freeBytes, len(k.lanes), now)
			f.advanceLane(l, now)
		}
		extraSlack := 0
		if spare, _ := k.demand(now); spare == 0 {
			extraSlack = busySlack
		}
		for _, l := range k.lanes {
			l.evictExcess(l.slack()+extraSlack, now, f.evict)
		}
		for _, g := range k.keys {
			g.evictExcess(keySlack, now, f.evict)
		}
	}
}

func (f *flow) evict(t *ticket, delay time.Duration) {
	f.countHeld(t, -1)
	if t.stage == atKey {
		t.stage = evictedAtKey
	} else {
		t.stage = evictedAtLane
	}
	t.verdicts <- verdict{delay: delay}
}

// forgetIdle removes the lanes and kinds that have had no messages for laneTTL.
func (f *flow) forgetIdle(now time.Time) {
	for name, k := range f.kinds {
		for owner, l := range k.lanes {
			if l.bytes == 0 && now.Sub(l.progress) > laneTTL {
				delete(k.lanes, owner)
			}
		}
		if len(k.lanes) == 0 {
			delete(f.kinds, name)
		}
	}
}

// room returns how many more messages of the kind to claim.
func (k *kindFlow) room(freeBytes int, now time.Time) int {
	spare, busy := k.demand(now)
	wanted := spare + max(busy, 0)
	// A kind stops at two thirds of the memory that the other kinds leave, so some is always left for them.
	fairBytes := (2*freeBytes - k.bytes) / 3
	fair := (fairBytes + callOverhead - 1) / callOverhead
	holdable := maxHeldPerKind + k.owners*laneSlack - k.held
	return max(min(wanted, fair, holdable), 0)
}

// demand returns how many messages the lanes lack, separately for owners that may have spare slots and for those that are
// busy. Among the latter, the surplus of one lane offsets the lack of another, so busy may be negative.
func (k *kindFlow) demand(now time.Time) (spare, busy int) {
	spare = max(k.owners-len(k.lanes), 0) * initialWindow
	for _, l := range k.lanes {
		if l.isBusy(now) {
			busy += l.lack(now)
		} else {
			spare += max(l.lack(now), 0)
		}
	}
	return spare, busy
}
