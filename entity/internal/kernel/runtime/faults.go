package runtime

import (
	"time"

	"github.com/meshnode/meshnode/entity/internal/kernel/backend/memory"
	"github.com/meshnode/meshnode/entity/internal/kernel/feed"
)

// This file has what only tests and local development use.

// InjectsFaults returns HostConfig.Faults.
func (k *Kind) InjectsFaults() bool { return k.host.faults }

// SkipTime tells a host that a harness skips its clock, so that periodic checks cost time instead of passing it.
func SkipTime(h *Host) { h.skipsTime.Store(true) }

// SkipsTime reports whether SkipTime was called.
func (k *Kind) SkipsTime() bool { return k.host.skipsTime.Load() }

// CountFault counts a handler or a step whose outcome is discarded because of HostConfig.Faults.
func (k *Kind) CountFault() { k.stats.faults.Add(1) }

// runsTwice reports whether HostConfig.Faults applies to the kind's handlers. A crash cannot repeat those of an
// in-memory kind in Go, because the entity is lost with them.
func (k *Kind) runsTwice() bool {
	return k.host.faults && !k.cfg.Trusted && (k.cfg.Durable || k.cfg.AnyMethod != nil)
}

// twice calls run with r, discards the effects as a crash before the commit would, and calls it again with a new Run
// of the same call. It returns the Run that counts.
//
// That is r if its handler has failed, or if a real retry would be impossible: the caller has received chunks, or
// the call has too little time left.
func (r *Run) twice(run func(*Run) (succeeded bool)) *Run {
	c := r.call
	request := c.req
	began := time.Now()
	if !run(r) || r.Streamed() || TimeLeft(c) < 2*time.Since(began) {
		return r
	}

	c.kind.CountFault()
	r.DiscardStaged()
	if !c.kind.cfg.Durable {
		c.req = request // There is no encoded copy to decode again, but an app cannot have modified it.
	}
	again := &Run{call: c, input: r.input, txn: r.txn}
	c.run = again
	run(again)
	return again
}

// ObserveEvents passes all events of a kind that the host serves to observe.
func (h *Host) ObserveEvents(kind string, observe feed.Observer) {
	h.KindOf(kind).feeds.Observe(observe)
}

// MemoryBackend returns the backend of a kind that the host serves, or nil if the kind is durable.
// It is no method, because all users of a Host would then compile the generic types behind its result.
func MemoryBackend(h *Host, kind string) *memory.Backend {
	b, _ := h.KindOf(kind).backend.(*memory.Backend)
	return b
}
