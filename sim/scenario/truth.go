package scenario

import (
	"slices"
	"sync"
	"time"
)

// truth holds what the simulator knows and no node does: which nodes are in trouble, and since when
// there has been no fault.
//
// Invariant: active counts the faults that last. calmSince is when active last became 0, or the
// time of a later fault that was over at once.
type truth struct {
	mu        sync.Mutex
	active    int
	calmSince time.Time
	links     bool          // whether calmSince is the end of a link fault
	always    bool          // whether links are bad throughout the run
	hosts     map[int]*host // by index
}

// host is what is known about one node.
type host struct {
	trouble  int       // current faults that involve it
	halted   int       // of these, the faults that stop or slow its process
	lastHalt time.Time // when the last such fault began or ended
	lastBad  time.Time // when the last fault of any kind began or ended
	life     int       // number of processes that faults have started for it
	down     bool      // its process is not running, because of a fault
	downAt   time.Time // when its process last started, was told to leave, or ended
	leaving  bool      // its process was told to leave, and was not killed since
	leaver   uint64    // boot id of the process that was last told to leave
	well     bool      // most other nodes could hear from it at that time
	replaced bool      // another process had its name while this one was halted
	seen     bool      // a live node may still list it although it is down
	firstOut time.Time // when the first live node dropped it; zero if none has yet
}

func newTruth(start time.Time, always bool) *truth {
	return &truth{calmSince: start, always: always, hosts: map[int]*host{}}
}

func (t *truth) hostLocked(i int) *host {
	h := t.hosts[i]
	if h == nil {
		h = &host{}
		t.hosts[i] = h
	}
	return h
}

// begin records the start of a fault. lasting means that it continues until end is called. halts
// means that it hits the processes themselves.
func (t *truth) begin(nodes []int, lasting, halts bool, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if lasting {
		t.active++
	}
	t.calmSince, t.links = now, false
	for _, i := range nodes {
		h := t.hostLocked(i)
		h.lastBad = now
		if lasting {
			h.trouble++
		}
		if halts {
			h.lastHalt = now
		}
		if halts && lasting {
			h.halted++
		}
	}
}

// end records the end of a lasting fault.
func (t *truth) end(nodes []int, halts bool, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.active--
	t.calmSince, t.links = now, !halts && len(nodes) > 0
	for _, i := range nodes {
		h := t.hostLocked(i)
		h.trouble--
		h.lastBad = now
		if halts {
			h.halted--
			h.lastHalt = now
		}
	}
}

// started records that a node has a new process.
func (t *truth) started(i int, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	h := t.changeLocked(i, now)
	h.life++
	h.down, h.leaving, h.replaced = false, false, false
}

// replace records that another process was admitted under a node's name and then killed, while the
// node's own process was halted. What a node that was frozen says later of the other process may
// strike this one.
func (t *truth) replace(i int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.hostLocked(i).replaced = true
}

// wasReplaced reports whether replace was called for the node's current process.
func (t *truth) wasReplaced(i int) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.hosts[i] != nil && t.hosts[i].replaced
}

// killed records that a node's process ended without leaving.
func (t *truth) killed(i int, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	h := t.changeLocked(i, now)
	h.down, h.leaving = true, false
}

// leaves records that a node's process is told to leave, its boot id, and whether most other nodes
// can hear from it. It returns what left needs to recognize the process.
func (t *truth) leaves(i int, boot uint64, well bool, now time.Time) (life int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	h := t.changeLocked(i, now)
	h.down, h.leaving, h.leaver, h.well = false, true, boot, well
	return h.life
}

// left records that a process has left, and reports whether that is new and true. A process that
// was killed while it was leaving has not left, and its node may have another one by now.
func (t *truth) left(i, life int, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if h := t.hostLocked(i); h.life != life || !h.leaving || h.down {
		return false
	}
	t.changeLocked(i, now).down = true
	return true
}

// changeLocked records that a node's process starts, leaves or ends, and returns the node.
func (t *truth) changeLocked(i int, now time.Time) *host {
	h := t.hostLocked(i)
	h.downAt, h.firstOut, h.seen = now, time.Time{}, true
	h.lastBad, h.lastHalt = now, now
	return h
}

// calm returns since when there has been no fault. ok is false while a fault lasts.
func (t *truth) calm() (since time.Time, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.calmSince, t.active == 0
}

// troubled reports whether a node is in trouble now or was within the given time.
func (t *truth) troubled(i int, within time.Duration, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	h := t.hosts[i]
	switch {
	case t.always:
		return true
	case h == nil:
		return false
	}
	return h.trouble > 0 || h.down || h.leaving || !h.lastBad.IsZero() && now.Sub(h.lastBad) <= within
}

// halted reports whether a node's process is frozen or slow now, or was within the given time.
func (t *truth) halted(i int, within time.Duration, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	h := t.hosts[i]
	return h != nil && (h.halted > 0 || !h.lastHalt.IsZero() && now.Sub(h.lastHalt) <= within)
}

// stopped reports whether a node's process was down or halted at some point within the given time.
func (t *truth) stopped(i int, within time.Duration, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	h := t.hosts[i]
	return h != nil && (h.halted > 0 || h.down || h.leaving || !h.lastHalt.IsZero() && now.Sub(h.lastHalt) <= within)
}

// leaver is a node whose process has left gracefully.
type leaver struct {
	index int
	boot  uint64 // boot id of the process
	since time.Time
}

// haveLeft returns the nodes that are down after a graceful leave that most other nodes could hear
// of.
func (t *truth) haveLeft() []leaver {
	t.mu.Lock()
	defer t.mu.Unlock()
	var left []leaver
	for i, h := range t.hosts {
		if h.down && h.leaving && h.well {
			left = append(left, leaver{i, h.leaver, h.downAt})
		}
	}
	slices.SortFunc(left, func(a, b leaver) int { return a.index - b.index })
	return left
}

// healed reports whether the current calm began with the end of a link fault.
func (t *truth) healed() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.links
}

// undetected is a node that is down, and since when.
type undetected struct {
	index int
	since time.Time
}

// undetected returns the nodes that went down without leaving and that a live node may still list.
func (t *truth) undetected() []undetected {
	t.mu.Lock()
	defer t.mu.Unlock()
	var found []undetected
	for i, h := range t.hosts {
		if h.down && !h.leaving && h.seen {
			found = append(found, undetected{i, h.downAt})
		}
	}
	slices.SortFunc(found, func(a, b undetected) int { return a.index - b.index })
	return found
}

// dropped records that a live node no longer lists a dead one. byAll means that no live node does.
// It reports whether this is the first time.
func (t *truth) dropped(i int, byAll bool, now time.Time) (first bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	h := t.hostLocked(i)
	first = h.firstOut.IsZero()
	if first {
		h.firstOut = now
	}
	if byAll {
		h.seen = false
	}
	return first
}

// hit reports whether a fault hits a node now or did within the given time, or another process had
// its name. Unlike troubled, it ignores links that are bad throughout the run.
func (t *truth) hit(i int, within time.Duration, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	h := t.hosts[i]
	return h != nil && (h.trouble > 0 || h.down || h.leaving || h.replaced || !h.lastBad.IsZero() && now.Sub(h.lastBad) <= within)
}
