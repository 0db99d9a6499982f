package engine

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshnode/meshnode/internal/base/membudget"
)

// Many replays whose journals each exceed the share all finish, and hold at most the share and one journal.
func TestReplaysShareTheirMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const (
			pageBytes = 100
			pages     = 20
		)
		journals := membudget.New(16_000).Account(membudget.Workflows)
		w := &Workflow{journals: journals, overShare: make(chan struct{}, 1)}
		var wg sync.WaitGroup
		for range 50 {
			wg.Go(func() {
				memory := replayMemory{w: w}
				defer memory.release()
				for range pages {
					memory.reserve(t.Context(), pageBytes)
					if used := journals.Used(); used > journals.Share()+pages*pageBytes {
						t.Errorf("the replays hold %d bytes", used)
					}
					time.Sleep(time.Millisecond)
				}
			})
		}
		wg.Wait()
		if journals.Used() != 0 {
			t.Errorf("%d bytes were not released", journals.Used())
		}
	})
}
