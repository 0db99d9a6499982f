package replica

import (
	"time"

	"github.com/meshnode/meshnode/entity/store/builtin/internal/state"
	"github.com/meshnode/meshnode/internal/base/pause"
)

// maybeReclaim makes the leader delete the garbage, with one small entry at a time, for half of the time.
// After a failure, the next tick starts again.
func (r *Replica) maybeReclaim() {
	if !r.isLeading() || r.reclaiming.Load() {
		return
	}
	request := &state.Request{Op: state.Reclaim}
	if due, _ := r.writes(request.Encode(), r.now()); !due {
		return
	}

	ctx := r.leaderCtx
	r.reclaiming.Store(true)
	r.workers.Go(func() {
		defer r.reclaiming.Store(false)
		for {
			began := time.Now()
			reply, err := r.call(ctx, request)
			if err != nil || !reply.More {
				return
			}
			if !pause.Sleep(ctx, time.Since(began)) {
				return
			}
		}
	})
}
