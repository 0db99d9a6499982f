package clustertest

import (
	"sync/atomic"
	"testing"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
)

// promotable is a store whose timeline a test can change.
type promotable struct {
	store.Store
	timeline atomic.Uint64
}

func (p *promotable) Timeline() uint64 { return p.timeline.Load() }

func TestNewTimelineIsAnnouncedAsAReset(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		w := newWorld(t, false)
		next, _ := pull(t, durable.view.Watch(t.Context(), w.front, "x", nil))
		next()
		w.store.timeline.Add(1)
		for _, reset := range []bool{true, false} {
			w.add(durable, "x", 1)
			want(t, next().Reset, reset)
		}
	})
}
