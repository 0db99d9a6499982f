package main

import (
	"context"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/entitytest"
	"github.com/meshnode/meshnode/sim"
)

func singleProcess(batches []Batch, key string) (windows []Window, tooLate int) {
	perMinute, newest := map[int64]int{}, int64(0)
	for _, batch := range batches {
		if batch.Key != key {
			continue
		}
		for _, at := range batch.Times {
			newest = max(newest, at)
			if at/60 < (newest-30)/60 {
				tooLate++
			} else {
				perMinute[at/60]++
			}
		}
	}
	for _, minute := range slices.Sorted(maps.Keys(perMinute)) {
		windows = append(windows, Window{minute * 60, perMinute[minute]})
	}
	return windows, tooLate
}

func TestCountsEqualSingleProcessAfterCrashAndReplay(t *testing.T) {
	entitytest.Test(t, sim.Config{CheckMemory: true}, serve, func(t *testing.T, c *sim.Cluster) {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		batches := pageViews()
		send := func(from int, part []Batch) {
			if err := produce(ctx, c.Node(from), part); err != nil {
				t.Fatal(err)
			}
		}
		send(1, batches[:140])
		crash := time.AfterFunc(20*time.Millisecond, func() { c.PowerOff(0) })
		send(1, batches[140:200])
		if crash.Stop() {
			t.Fatal("the producer finished before the crash")
		}
		send(2, batches[120:]) // another producer resumes from an old offset

		for _, page := range pages {
			want, wantLate := singleProcess(batches, page)
			if wantLate == 0 {
				t.Errorf("%s: the input has no late events", page)
			}
			got, late, err := finish(ctx, c.Node(1), page)
			if err != nil || !slices.Equal(got, want) || late != wantLate {
				t.Errorf("%s: got %v, %d too late, %v; want %v, %d too late", page, got, late, err, want, wantLate)
			}
		}
	})
}
