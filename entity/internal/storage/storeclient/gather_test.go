package storeclient

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyABatchAfterALargeOneGathers(t *testing.T) {
	for finished, want := range map[int]string{
		minGather - 1: "[1 at 0s 5 at 10ms 1 at 21ms 1 at 31ms]",
		minGather:     "[1 at 0s 6 at 10ms 2 at 30ms]",
	} {
		synctest.Test(t, func(t *testing.T) {
			start, batches := time.Now(), make(chan string, 10)
			b := newBatcher(batchLimits{items: 1024, inFlight: 1, maxOverdue: timeout, gather: true}, func(f func()) { go f() }, func(items []int) bool {
				batches <- fmt.Sprint(len(items), " at ", time.Since(start))
				time.Sleep(initialLatency)
				return true
			})
			for i := range 1 + finished {
				b.add(i)
				synctest.Wait()
			}
			time.Sleep(2 * initialLatency)
			for i := range 2 {
				time.Sleep(time.Millisecond)
				b.add(i)
			}
			time.Sleep(time.Second)
			var got []string
			for len(batches) > 0 {
				got = append(got, <-batches)
			}
			if fmt.Sprint(got) != want {
				t.Errorf("got %v; want %s", got, want)
			}
		})
	}
}
