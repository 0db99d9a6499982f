package caller

import (
	"context"
	"slices"
	"strings"
	"sync"

	"github.com/meshnode/meshnode/node/internal/stats"
	"github.com/meshnode/meshnode/rpc"
)

// maxDowned is how many processes may go down while they serve a call before the call is given up.
// One may be chance. With more, the call is the likely cause, and the next owner that got it would
// go down as well.
const maxDowned = 2

// process identifies one run of a node.
type process struct {
	name string
	boot uint64
}

// victims are the processes whose connections broke while they served one call. Both attempts of a
// hedged call share them.
//
// Invariant: no process is in it twice.
type victims struct {
	mu        sync.Mutex
	processes []process
}

// add adds a process, unless it is already known.
func (v *victims) add(p process) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if !slices.Contains(v.processes, p) {
		v.processes = append(v.processes, p)
	}
}

func (v *victims) all() []process {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.Clone(v.processes)
}

// fell records a process that ended its connection while it served the call.
func (cc *clientCall) fell(p process) {
	if cc.call.Crashes != nil {
		cc.call.Crashes.Lost(p.name, p.boot)
	}
	if cc.victims == nil {
		cc.victims = new(victims)
	}
	cc.victims.add(p)
}

// poisonous is the error of a call under which so many processes went down that it is not carried
// on; nil: it may be.
func (cc *clientCall) poisonous(ctx context.Context, cause error) *rpc.Error {
	if cc.victims == nil {
		return nil
	}
	broken := cc.victims.all()
	if cc.call.Crashes != nil && len(broken) > 0 { // its caller decides
		return rpc.Errorf(rpc.Unavailable, "outcome of %s unknown: %v", cc.call.Spec.Name(), cause)
	}
	if len(broken) < maxDowned {
		return nil
	}
	ctx, cancel := context.WithDeadline(ctx, cc.due)
	defer cancel()
	var down []string
	for _, p := range broken {
		if cc.caller.router.HasExited(ctx, p.name, p.boot) {
			down = append(down, p.name)
		}
	}
	if len(down) < maxDowned {
		if ctx.Err() != nil {
			return rpc.AsError(cc.ended(ctx))
		}
		return nil
	}
	names := strings.Join(down, ", ")
	cc.caller.stats.Add(stats.PoisonCalls)
	cc.caller.log.Warn().Str("method", cc.call.Spec.Name()).Str("key", cc.call.Dest.Key).Strs("nodes", down).
		Msg("nodes went down while they served a call; it is not carried on")
	return rpc.Errorf(rpc.Unavailable, "%d nodes went down while serving %s: %s; the call is not carried on, lest it takes others down with it",
		len(down), cc.call.Spec.Name(), names).After(rpc.NeverRetry)
}
