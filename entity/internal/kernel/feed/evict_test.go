package feed

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshnode/meshnode/internal/base/membudget"
)

func TestBudgetSparesTheFreshEventsOfSubscribers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		budget := membudget.New(1 << 20)
		budget.NewCache(membudget.States, func() bool { return false }).Add(1 << 20)
		h := NewHub(budget)
		s := h.Subscribe("watched")
		defer s.Close()
		h.Advance("watched", at(0, 0))
		s.Start(nil)

		publish(h, "unwatched", at(0, 0), 1, 1)
		h.Emit("unwatched", []byte("x"))
		if h.size+h.transientSize != 0 {
			t.Error("events without subscribers were kept")
		}
		publish(h, "watched", at(0, 0), 1, 1)
		publish(h, "watched", at(9, 1), 1, 1)
		if got := drain(s); got != "9-1 9-2" {
			t.Errorf("the subscriber got %q", got)
		}

		time.Sleep(minRetention)
		budget.Trim()
		if h.size != 0 || h.written.Len() != 0 {
			t.Errorf("%d bytes in %d feeds were kept", h.size, h.written.Len())
		}
	})
}
