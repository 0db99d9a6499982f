package delivery

import (
	"sync"
	"time"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/base/membudget"
	"github.com/meshnode/meshnode/internal/base/pause"
)

const (
	// maxClaim limits the messages of one claim.
	maxClaim = 256
	// firstClaim limits those of a kind that has no flow yet.
	firstClaim = 2 * initialWindow
	// callOverhead is about the memory that a delivery needs beside its message, in bytes. It makes the node's
	// memory for messages a bound on their number too.
	callOverhead = 16 << 10
)

// throttle drives a flow with the clock, and counts its messages against the node's memory. It is safe for
// concurrent use.
//
// Invariant: a tick is scheduled while the flow holds messages.
type throttle struct {
	memory *membudget.Account
	owners func(kind string) int // the number of nodes that serve it
	// freed receives a value when there may be room for messages that the latest plan has skipped.
	freed chan struct{}

	mu      sync.Mutex
	flow    flow
	ticking bool
	skipped []*kindFlow // by the latest plan
	full    bool        // the latest plan has skipped all kinds
}

func newThrottle(memory *membudget.Account, owners func(kind string) int) *throttle {
	return &throttle{
		memory: memory,
		owners: owners,
		freed:  make(chan struct{}, 1),
		flow:   flow{kinds: map[string]*kindFlow{}},
	}
}

func (th *throttle) freeBytes() int { return int(th.memory.Room()) }

// plan returns the limits of the next claim. Its Limit is 0 if the node's memory for messages is used up.
func (th *throttle) plan() store.ClaimRequest {
	th.mu.Lock()
	defer th.mu.Unlock()
	now := time.Now()
	free := th.freeBytes()
	th.flow.forgetIdle(now)
	th.full = free == 0
	th.skipped = nil

	// A claim takes at most half of what is free, because the sizes of its messages are unknown.
	maxBytes := (free + 1) / 2
	r := store.ClaimRequest{
		Limit:            min((maxBytes+callOverhead-1)/callOverhead, maxClaim),
		MaxBytes:         maxBytes,
		DefaultKindLimit: firstClaim,
		KindLimits:       make(map[string]int, len(th.flow.kinds)),
	}
	for name, k := range th.flow.kinds {
		k.owners = th.owners(name)
		room := k.room(free, now)
		r.KindLimits[name] = min(room, maxClaim)
		if room == 0 {
			th.skipped = append(th.skipped, k)
		}
	}
	return r
}

// enter adds the ticket of a claimed message. Call leave when its outcome is recorded.
func (th *throttle) enter(t *ticket) {
	t.verdicts = make(chan verdict, 1)
	th.memory.Add(t.size)
	th.mu.Lock()
	defer th.mu.Unlock()
	th.flow.enter(t, time.Now())
	th.scheduleTickLocked()
}

// reject reports that the owner had no slot for the message. The ticket gets another verdict.
func (th *throttle) reject(t *ticket, retryAfter time.Duration) {
	th.mu.Lock()
	defer th.mu.Unlock()
	th.flow.reject(t, retryAfter, time.Now())
	th.scheduleTickLocked()
}

func (th *throttle) leave(t *ticket) {
	th.memory.Release(t.size)
	th.mu.Lock()
	defer th.mu.Unlock()
	now := time.Now()
	th.flow.leave(t, now)
	th.notifyLocked(now)
}

// reserveSuccessor counts the bytes of a successor in a batch, and reports whether they fit. Successors leave a
// quarter of the memory to claims, which other keys and kinds need.
func (th *throttle) reserveSuccessor(size int) bool {
	return int64(th.freeBytes()-size) >= th.memory.Share()/4 && th.memory.Reserve(size)
}

// releaseSuccessors gives back the bytes of reserveSuccessor. Call it before the leave of the batch's head.
func (th *throttle) releaseSuccessors(size int) { th.memory.Release(size) }

func (th *throttle) scheduleTickLocked() {
	if th.flow.held > 0 && !th.ticking {
		th.ticking = true
		time.AfterFunc(tickInterval, th.tick)
	}
}

func (th *throttle) tick() {
	th.mu.Lock()
	defer th.mu.Unlock()
	now := time.Now()
	th.flow.tick(th.freeBytes(), now)
	th.notifyLocked(now)
	th.ticking = false
	th.scheduleTickLocked()
}

// notifyLocked signals freed if the next plan would claim something that the latest one has skipped.
func (th *throttle) notifyLocked(now time.Time) {
	free := th.freeBytes()
	hasRoom := th.full && free > 0
	for _, k := range th.skipped {
		hasRoom = hasRoom || k.room(free, now) > 0
	}
	if hasRoom {
		th.full = false
		th.skipped = nil
		pause.Wake(th.freed)
	}
}
