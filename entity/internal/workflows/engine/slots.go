package engine

import (
	"cmp"
	"context"
	"iter"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/entity/internal/roundrobin"
	"github.com/meshnode/meshnode/entity/internal/workflows/machine"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/traffic/admission"
)

// stepSlots decides when the steps of one workflow run on this node. A step passes two limits: that of its name, which
// follows the throughput, and then the workflow's fixed cap.
//
// Invariant: at each limit, the keys of Config.Limit take turns, and the steps of one key are served in their order.
type stepSlots struct {
	byName     atomic.Pointer[admission.Group[admission.Queue]]
	processors *admission.Processors
	queued     atomic.Int64

	mu      sync.Mutex
	limit   int
	running int
	// waiting has a chan struct{} for each step that waits for the cap.
	waiting roundrobin.Queue[chan struct{}]
	// queuedBy divides queued by key, and has no zeros.
	queuedBy map[string]int
	// interval is the moving average of the time between the ends of two steps. It is 0 before the first.
	interval time.Duration
	// lastTurn is the latest result of reserveResumeDelay.
	lastTurn time.Time
}

// setCap applies Config.Concurrency.
func (s *stepSlots) setCap(concurrency int) {
	s.byName.Store(admission.NewGroup(func(string) *admission.Queue { return admission.NewBackgroundQueue(nil, concurrency) }))
	s.mu.Lock()
	defer s.mu.Unlock()
	s.limit = cmp.Or(concurrency, defaultConcurrency)
	s.admitLocked()
}

func (s *stepSlots) admitLocked() {
	for s.running < s.limit && !s.waiting.IsEmpty() {
		s.running++
		close(s.waiting.Pop())
	}
}

// ticket is a step's place in stepSlots.
type ticket struct {
	slots  *stepSlots
	key    string
	byName *admission.Waiter
	// These are set once the step has reached the cap. admitted is closed when it has passed that.
	admitted chan struct{}
	leave    func()
}

// enter takes a place without blocking, so that steps keep the order of their commands. Call wait next.
func (s *stepSlots) enter(name, key string, timeout time.Duration) *ticket {
	s.countQueued(key, 1)
	t := &ticket{slots: s, key: key, byName: s.byName.Load().Of(name).Enqueue(admission.Work{Lane: admission.BackgroundLane, Flow: key, Timeout: timeout})}
	if pause.IsClosed(t.byName.Ready()) {
		t.reachCap()
	}
	return t
}

func (s *stepSlots) countQueued(key string, delta int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.queued.Add(int64(delta))
	if s.queuedBy == nil {
		s.queuedBy = map[string]int{}
	}
	if s.queuedBy[key] += delta; s.queuedBy[key] == 0 {
		delete(s.queuedBy, key)
	}
}

// isBelowShare reports whether a key may add steps to a queue that other keys have filled.
func (s *stepSlots) isBelowShare(key string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.queuedBy[key] < maxQueued/(len(s.queuedBy)+1)
}

func (t *ticket) reachCap() {
	s := t.slots
	t.admitted = make(chan struct{})
	s.mu.Lock()
	defer s.mu.Unlock()
	t.leave = s.waiting.Push(t.key, t.admitted)
	s.admitLocked()
}

// wait blocks until the step may run. release is nil if ctx ends first. It returns the new concurrency limit if a crash has lowered the limit, and otherwise 0.
func (t *ticket) wait(ctx context.Context) (release func(crashed bool) (lowered int)) {
	defer t.slots.countQueued(t.key, -1)
	if t.admitted == nil {
		select {
		case <-t.byName.Ready():
			t.reachCap()
		case <-ctx.Done():
			t.byName.Cancel()
			return nil
		}
	}

	slot, _ := t.byName.Result() // Work without a deadline is never rejected.
	reached := time.Now()
	select {
	case <-t.admitted:
	case <-ctx.Done():
		t.leaveCap(0)
		slot.Abandon()
		return nil
	}
	began := time.Now()
	return func(crashed bool) int {
		t.leaveCap(time.Since(began))
		if crashed {
			return slot.Crashed()
		}
		slot.Release(began.Sub(reached), nil)
		return 0
	}
}

// leaveCap frees the place or the slot of a step that has run for the given time.
func (t *ticket) leaveCap(ran time.Duration) {
	const averaged = 16 // about the number of steps that the average covers
	s := t.slots
	s.mu.Lock()
	defer s.mu.Unlock()
	if !pause.IsClosed(t.admitted) {
		t.leave()
		return
	}
	if sample := ran / time.Duration(s.running); sample > 0 {
		s.interval = cmp.Or(s.interval, sample)
		s.interval += (sample - s.interval) / averaged
	}
	s.running--
	s.admitLocked()
}

// usage returns the number of running steps, and whether they have reached the cap.
func (s *stepSlots) usage() (running int, full bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.running, s.running >= s.limit
}

// wouldQueue reports whether a step with this name would have to wait.
func (s *stepSlots) wouldQueue(name string) bool {
	_, full := s.usage()
	return full || s.byName.Load().Of(name).Stats().Waiting > 0
}

// areCrowded reports whether so many steps are queued that these should wait in the store instead.
func (s *stepSlots) areCrowded(key string, steps iter.Seq[machine.Step]) bool {
	if s.queued.Load() < maxQueued || s.isBelowShare(key) {
		return false
	}
	for step := range steps {
		if !s.wouldQueue(step.Op.Name()) {
			return false
		}
	}
	return true
}

// reserveResumeDelay returns when a run that waits in the store should return. Such runs return in their order and at the pace
// of the queue, the first when half of the queue is done. So no slot stays idle because of a long backoff.
func (s *stepSlots) reserveResumeDelay() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.interval == 0 {
		return maxPostponement
	}
	wait := min(max(time.Until(s.lastTurn)+s.interval, s.interval*maxQueued/2), maxPostponement)
	s.lastTurn = time.Now().Add(wait)
	return wait
}
