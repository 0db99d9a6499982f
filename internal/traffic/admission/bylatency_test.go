package admission

import (
	"testing"
	"time"
)

// observeRound reports one round of handlers that have used all slots.
func observeRound(b *byLatency, took time.Duration, result outcome) {
	s := sample{concurrency: b.slots, took: took, timeout: callTimeout, outcome: result}
	for range roundSamples(b.slots) {
		b.observe(s)
	}
}

func TestAutoDoesNotGrowWhenHandlersTimeOutSoonAfterTheirStart(t *testing.T) {
	b := newByLatency()
	observeRound(b, time.Second, inTime)
	before := b.slots
	observeRound(b, 100*time.Millisecond, aborted)
	if b.slots > before {
		t.Errorf("the limit has grown from %d to %d", before, b.slots)
	}
}

func TestAutoIsSaturatedWhileAHandlerHasRecentlyTimedOut(t *testing.T) {
	b := newByLatency()
	observeRound(b, time.Second, inTime)
	b.observe(sample{concurrency: b.slots, took: time.Second, timeout: callTimeout, outcome: aborted})
	if !b.saturated() {
		t.Error("it is not saturated after a timeout")
	}
	observeRound(b, time.Second, inTime)
	if b.saturated() {
		t.Error("it is still saturated after a round without a timeout")
	}
}
