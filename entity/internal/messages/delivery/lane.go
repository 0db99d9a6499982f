package delivery

import "time"

const (
	// initialWindow is about the number of background slots with which a node begins.
	initialWindow = 32
	// maxWindow limits the deliveries of one lane.
	maxWindow = 4096
	// laneSlack is how many messages a lane holds beyond its pace. A claim cannot choose the owners of its
	// messages, so the lanes of a kind get uneven shares.
	laneSlack = 8
	// busySlack is added to it while all owners are busy. An eviction costs two writes, and would then only make room for
	// another message that waits.
	busySlack = 32
	// maxPause bounds how long a lane honours the retry delay of a rejection.
	maxPause = time.Second

	// The lanes of a kind share quickWindow while their deliveries are quick: one has taken less than quickDelivery, and they
	// average less than quickLatency. Those mostly wait for the store or the CPU, where more of them only delay the calls.
	quickWindow   = 256
	quickDelivery = 50 * time.Millisecond
	quickLatency  = 500 * time.Millisecond
)

// lane is the gate of one kind at one owner. That node alone knows how much it can run, and other nodes send to
// it too. So the window grows until the owner rejects a call, and then shrinks to the calls that it has accepted.
type lane struct {
	gate
	growth      int       // of the window at the next tick; it doubles until a rejection
	rejectedAt  time.Time // the latest rejection
	pausedUntil time.Time // the window does not grow before
	rejected    int       // held tickets that have been rejected
	bytes       int       // of its tickets
	hadQuick    bool      // a delivery has taken less than quickDelivery
}

func newLane() *lane { return &lane{gate: gate{window: initialWindow}, growth: initialWindow} }

func (l *lane) reject(t *ticket, retryAfter time.Duration, now time.Time) {
	l.putBack(t)
	l.window = min(l.window, l.inFlight)
	l.growth = 1
	l.rejectedAt = now
	l.pausedUntil = now.Add(min(retryAfter, maxPause))
}

// grow widens the window if it holds messages back. freeBytes is what is left of the node's memory for messages.
// lanes is the number of the kind's lanes.
func (l *lane) grow(freeBytes, lanes int, now time.Time) {
	// An owner that is silent rejects nothing, so its lane must leave memory to the others.
	hasMemory := l.bytes < freeBytes || l.window == 0
	if len(l.held) > 0 && hasMemory && !now.Before(l.pausedUntil) {
		l.window = min(l.window+l.growth, maxWindow)
		l.growth = min(2*l.growth, l.window)
	}
	if l.isQuick(now) {
		l.window = min(l.window, max(quickWindow/lanes, initialWindow))
	}
}

func (l *lane) isQuick(now time.Time) bool {
	return l.hadQuick && max(l.latency, l.stalledFor(now)) < quickLatency
}

// isBusy reports whether the owner probably still has the queue for which it last rejected a call. The queue lasts
// about as long as a delivery takes.
func (l *lane) isBusy(now time.Time) bool {
	return now.Before(l.pausedUntil) || now.Sub(l.rejectedAt) < max(l.latency, l.stalledFor(now))
}

// lack returns how many more messages fill the window, and keep it full until the next claim. It is negative if the lane
// holds more.
func (l *lane) lack(now time.Time) int {
	prefetch := 1
	if hasCompleted := l.latency > 0; hasCompleted { // until then, its pace is only an upper bound
		prefetch += l.pace(now) / 2
	}
	if l.isQuick(now) {
		prefetch = min(prefetch, 1+l.window/2)
	}
	return l.window + prefetch - l.inFlight - len(l.held)
}

// slack returns how many messages the lane holds beyond its pace. That includes those that were rejected, because
// a probe of the window must not cost writes.
func (l *lane) slack() int { return laneSlack + min(l.rejected, max(l.window, initialWindow)) }
