package admission

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// fill takes up to count slots.
func fill(q *Queue, count int) (slots []Slot) {
	for range count {
		w := q.Enqueue(Work{Timeout: 5 * time.Minute})
		select {
		case <-w.Ready():
			slots = append(slots, w.slot)
		default:
			w.Cancel()
		}
	}
	time.Sleep(time.Second)
	return slots
}

func crashAll(q *Queue, count int) (ran int) {
	slots := fill(q, count)
	for _, s := range slots {
		s.Crashed()
	}
	return len(slots)
}

func TestEachCrashHalvesTheRunningWorkUntilItStops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := NewBackgroundQueue(nil, 0)
		var ran []int
		for range 8 {
			ran = append(ran, crashAll(q, 100))
		}
		if want := []int{100, 50, 25, 12, 6, 3, 1, 1}; !slices.Equal(ran, want) {
			t.Errorf("ran %v, want %v", ran, want)
		}
		for range 9 {
			for _, s := range fill(q, 100) {
				s.Release(0, nil)
			}
		}
		if limit := q.Stats().Limit; limit < 100 {
			t.Errorf("the limit has recovered only to %d", limit)
		}
	})
}

func TestCrashWithLittleWorkDoesLittleHarm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := NewBackgroundQueue(nil, 0)
		crashAll(q, 1)
		alone := q.Stats().Limit
		crashAll(q, 2)
		paired := q.Stats().Limit
		time.Sleep(crashMemory)
		if later := q.Stats().Limit; alone != maxInitialSlots || paired != minBackgroundLimit || later != maxInitialSlots {
			t.Errorf("the limits are %d, %d and %d", alone, paired, later)
		}
	})
}
