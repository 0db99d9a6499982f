package workflow_test

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/workflow"
)

// With 1,000 steps at once, most would time out in the pool's queue, and their retries would lengthen it.
func TestStepsDoNotOverloadTheirDependency(t *testing.T) {
	runHarness(t, func(h *harness) {
		pool := make(chan struct{}, 10)
		var work sync.WaitGroup
		defer work.Wait()
		var runs atomic.Int64
		h.deploy(func(run *workflow.Run, _ int) (string, error) {
			return fanOut(run, func() (int, error) {
				return workflow.Step(run, "s", func(attempt *workflow.Attempt) (int, error) {
					runs.Add(1)
					done := make(chan struct{})
					work.Go(func() { // The pool keeps canceled waiters.
						pool <- struct{}{}
						time.Sleep(200 * time.Millisecond)
						<-pool
						close(done)
					})
					select {
					case <-done:
						return 1, nil
					case <-attempt.Done():
						return 0, attempt.Err()
					}
				}, workflow.Timeout(3*time.Second), repeated)
			})
		}, "x")
		began := time.Now()
		h.wantResult("x", fmt.Sprint(1000))
		if took := time.Since(began); runs.Load() != 1000 || took > 22*time.Second {
			h.t.Errorf("1,000 steps of 20s in total have taken %d runs and %v", runs.Load(), took)
		}
	})
}
