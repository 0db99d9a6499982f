package replica

import (
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/store/builtin/internal/state"
)

// maybeReclaim makes the leader delete the garbage, with one small entry at a time, for half of the time.
// After a failure, the next tick starts again.
func (r *Replica) maybeReclaim() error {
	if !r.isLeading() || r.reclaiming.Load() {
		return nil
	}
	ctx, request := r.leaderCtx, &state.Request{Op: state.Reclaim}
	if due, err := r.machine.Writes(request.Encode(), r.now()); !due {
		return err
	}
	r.reclaiming.Store(true)
	r.workers.Go(func() {
		defer r.reclaiming.Store(false)
		for more := true; more; {
			began := time.Now()
			reply, err := r.call(ctx, request)
			more = err == nil && reply.More && pause.For(ctx, time.Since(began))
		}
	})
	return nil
}
