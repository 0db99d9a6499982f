package backoff

import (
	"math"
	"testing"
	"time"
)

func TestDelaysDoubleUpToTheLimit(t *testing.T) {
	var previous time.Duration
	for retries, want := range []time.Duration{3, 6, 12, 13, 13} {
		previous = Next(previous, 3, 13)
		if got := Delay[time.Duration](retries, 3, 13); got != want || previous != want {
			t.Errorf("after %d retries: Delay is %d, and Next %d; want %d", retries, got, previous, want)
		}
	}
}

func TestDelayNeverOverflows(t *testing.T) {
	for _, retries := range []int{22, 40, 63, 64, math.MaxInt} {
		if got := Delay(retries, time.Hour, math.MaxInt64); got != math.MaxInt64 {
			t.Errorf("after %d retries: %v", retries, got)
		}
	}
}

func TestJitterCoversTheUpperHalf(t *testing.T) {
	for random, want := range []int64{4, 3, 2, 4} {
		if got := Jitter(int64(4), uint64(random)); got != want || Jitter(int64(0), uint64(random)) != 0 {
			t.Errorf("with %d: got %d; want %d", random, got, want)
		}
	}
}
