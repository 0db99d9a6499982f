package admission

import (
	"container/list"
	"context"
	"slices"
	"time"
)

// Lane says which waiting work goes first.
type Lane uint8

// The lanes.
const (
	DefaultLane Lane = iota
	NestedLane       // what running work waits for
	CriticalLane
	SheddableLane
	BackgroundLane // messages, timers and steps; it keeps a minimum share of the slots
	laneCount
)

// laneOrder is the order in which the lanes are served.
var laneOrder = [laneCount]Lane{NestedLane, CriticalLane, DefaultLane, SheddableLane, BackgroundLane}

// rank is lower for a lane that is served earlier.
func (l Lane) rank() int { return slices.Index(laneOrder[:], l) }

// backgroundTurn is how often the background lane goes first while other lanes wait too.
const backgroundTurn = 8

// Waiter is work that has asked a Queue for a slot.
//
// Invariant: ready is closed exactly if it is neither in a flow nor parked. It then has a slot, unless err is set.
type Waiter struct {
	queue   *Queue
	work    Work
	arrived time.Duration // since the queue was created
	ready   chan struct{}
	charge  *list.Element // in its sender's backlog; nil unless it counts towards the Memory, whose lock guards it

	// The queue's mu guards the fields below.

	slot    Slot
	err     error
	expiry  *time.Timer   // rejects it when it is too late to start; nil without a deadline
	startBy time.Duration // when that is
	flow    *flow
	parked  *parkedWaiters
	place   *list.Element // in the waiters of flow or parked
	rank    uint64        // orders the waiters of a flow
}

// Ready returns a channel that is closed when the wait is over. Call either Result then, or Cancel.
func (w *Waiter) Ready() <-chan struct{} { return w.ready }

// Result returns the slot, a *Rejection, or the error of Lease.Await.
func (w *Waiter) Result() (Slot, error) { return w.slot, w.err }

// Cancel leaves the queue, or frees the slot if it has just arrived.
func (w *Waiter) Cancel() {
	w.queue.mu.Lock()
	w.queue.removeLocked(w, context.Canceled)
	w.queue.mu.Unlock()
	if w.err == nil {
		w.slot.Abandon()
	}
}

// previous returns the waiter before w in its flow, or nil.
func (w *Waiter) previous() *Waiter {
	if e := w.place.Prev(); e != nil {
		return e.Value.(*Waiter)
	}
	return nil
}

// flow holds the waiters of one Work.Flow in one lane, in the order of their arrival.
type flow struct {
	name    string
	waiters list.List
}

// lanes orders the waiters of a queue: by lane, then round-robin by flow. The zero value is empty.
//
// Invariant: no flow is empty. The first flow of each lane has the turn.
type lanes struct {
	flows [laneCount][]*flow
	// overtaken counts the slots that other lanes have got since the background lane got one, while it waited.
	overtaken int
}

func (l *lanes) find(work Work) *flow {
	for _, f := range l.flows[work.Lane] {
		if f.name == work.Flow {
			return f
		}
	}
	return nil
}

// push inserts w by its rank. earlier, which may be nil, is a waiter from which to start the search.
func (l *lanes) push(w, earlier *Waiter) {
	if w.flow = l.find(w.work); w.flow == nil {
		w.flow = &flow{name: w.work.Flow}
		l.flows[w.work.Lane] = append(l.flows[w.work.Lane], w.flow)
	}
	waiters := &w.flow.waiters
	if last := waiters.Back(); last == nil || last.Value.(*Waiter).rank <= w.rank {
		w.place = waiters.PushBack(w)
		return
	}
	next := waiters.Front()
	if earlier != nil && earlier.flow == w.flow && earlier.rank <= w.rank {
		next = earlier.place
	}
	for next.Value.(*Waiter).rank <= w.rank {
		next = next.Next()
	}
	w.place = waiters.InsertBefore(w, next)
}

// remove reports whether w was still waiting.
func (l *lanes) remove(w *Waiter) bool {
	f := w.flow
	if f == nil {
		return false
	}
	w.flow = nil
	f.waiters.Remove(w.place)
	if f.waiters.Len() == 0 {
		lane := &l.flows[w.work.Lane]
		*lane = slices.DeleteFunc(*lane, func(other *flow) bool { return other == f })
	}
	return true
}

// next returns the waiter that gets the next slot. There must be one.
func (l *lanes) next() *Waiter {
	lane := l.flows[BackgroundLane]
	if len(lane) == 0 || l.overtaken < backgroundTurn-1 {
		first := slices.IndexFunc(laneOrder[:], func(lane Lane) bool { return len(l.flows[lane]) > 0 })
		lane = l.flows[laneOrder[first]]
	}
	return lane[0].waiters.Front().Value.(*Waiter)
}

// served passes the turn on after the result of next has got a slot.
func (l *lanes) served(w *Waiter) {
	lane := l.flows[w.work.Lane]
	copy(lane, lane[1:])
	lane[len(lane)-1] = w.flow

	if w.work.Lane == BackgroundLane {
		l.overtaken = 0
	} else if len(l.flows[BackgroundLane]) > 0 {
		l.overtaken++
	}
}

// tails returns the latest waiter of each flow.
func (l *lanes) tails() (all []*Waiter) {
	for _, flows := range l.flows {
		for _, f := range flows {
			all = append(all, f.waiters.Back().Value.(*Waiter))
		}
	}
	return all
}

// ahead returns about how many of the current waiters would get a slot before new work.
func (l *lanes) ahead(work Work) int {
	if work.Requeued {
		return 0
	}
	own := 0
	if f := l.find(work); f != nil {
		own = f.waiters.Len()
	}
	sameLane := 0
	for _, f := range l.flows[work.Lane] {
		sameLane += min(f.waiters.Len(), own+1)
	}
	earlierLanes := 0
	for _, lane := range laneOrder[:work.Lane.rank()] {
		earlierLanes += l.count(lane)
	}

	if work.Lane == BackgroundLane {
		return sameLane + min(earlierLanes, (sameLane+1)*(backgroundTurn-1))
	}
	calls := sameLane + earlierLanes
	return calls + min(l.count(BackgroundLane), calls/(backgroundTurn-1))
}

func (l *lanes) count(lane Lane) (waiters int) {
	for _, f := range l.flows[lane] {
		waiters += f.waiters.Len()
	}
	return waiters
}
