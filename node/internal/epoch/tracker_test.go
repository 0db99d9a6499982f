package epoch

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/node/internal/stats"
)

func TestStallReplacesEpochs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _ := routing.New(t.Context(), routing.Config{Name: "a", External: true, Stats: stats.New()})
		owner := adminrpc.WatchMember{Name: "a", Addr: "10.0.0.1:7101", Weight: 1, State: "serving"}
		if err := r.Apply(&adminrpc.WatchEvent{All: true, Changed: []adminrpc.WatchMember{owner}}); err != nil {
			t.Fatal(err)
		}
		tracker := New(t.Context(), Config{Name: "a", Router: r, ProbeTimeout: 50 * time.Millisecond})
		s := appEpochs{tracker.Of(1)}
		tracker.awakeUntil.Store(new(time.Now().Add(tracker.cfg.ProbeTimeout)))
		before := s.Current(0)

		time.Sleep(time.Second) // without detectStalls, as in a stopped process
		if s.Current(0) == before {
			t.Error("a request that ran before the stall was detected got the old epoch")
		}
		go tracker.detectStalls()
		time.Sleep(time.Second)
		after := s.Current(0)
		time.Sleep(time.Second)
		if after == before || s.Current(0) != after {
			t.Errorf("got the epochs %s, %s and %s; want one change", before, after, s.Current(0))
		}
	})
}
