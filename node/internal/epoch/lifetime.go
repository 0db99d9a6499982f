package epoch

import (
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
)

// stepsPerLifetime is the number of groups of partitions. One group expires per step, so that the caches do not all miss at once.
const stepsPerLifetime = 256

// expire ends the epochs of one group of partitions per step, and so each epoch once per lifetime. The call path reads no clock.
func (t *Tracker) expire() {
	step := t.cfg.Lifetime / stepsPerLifetime
	began := time.Now()
	for done := int64(0); pause.Sleep(t.ctx, time.Until(began.Add(time.Duration(done+1)*step))); {
		due := int64(time.Since(began) / step)
		for done = max(done, due-stepsPerLifetime); done < due; done++ { // After a pause, several steps are due.
			t.endGroup(int(done % stepsPerLifetime))
		}
	}
}

func (t *Tracker) endGroup(group int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, s := range t.services {
		all := s.epochs.Load()
		if all == nil {
			continue
		}
		// A group is a range, which is empty for some groups if there are few partitions.
		for partition := group * len(*all) / stepsPerLifetime; partition < (group+1)*len(*all)/stepsPerLifetime; partition++ {
			s.endLocked(uint32(partition))
		}
	}
}
