package access

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"

	"github.com/meshnode/meshnode/internal/call/visibility"
	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/internal/entities/kernel/runtime"
	"github.com/meshnode/meshnode/rpc"
)

// This file admits a user only if all entities that Authorize has read have permitted that at one moment. The kernel's
// confirm.go adds the entity of the run itself.

const (
	// maxRuns limits the runs of Authorize for one question. Each but the last has made other queries than the one before.
	maxRuns = 4
	// maxInlineReads is the most queries that are confirmed one by one, which repeats all earlier ones each time.
	maxInlineReads = 16
)

// Reads serves and remembers the queries that Authorize makes for one question. Package readset implements it.
type Reads interface {
	runtime.Reader
	// Len counts the distinct queries.
	Len() int
	// Confirm reports whether the results that Authorize has got were all true at one moment. If not, Reads now has other
	// results that were. It fails with Aborted if it finds none. isShared means that the question is about several users.
	Confirm(r *runtime.Run, isShared bool) (consistent bool, _ error)
	// Restart precedes another run of Authorize, whose equal queries get the remembered results.
	Restart()
	// Reuse is Restart for a run on a later state of Authorize's own entity.
	Reuse()
	// Predates reports whether the results are confirmed, and were all true from before Reuse until that confirmation.
	Predates() bool
}

// decide returns a verdict for each user. reads is empty, or has been restarted.
func (g *Guard) decide(r *runtime.Run, q *Question, reads Reads) ([]entityrpc.Verdict, error) {
	for range maxRuns {
		verdicts, err := g.ask(r, q, reads)
		if err != nil || !slices.Contains(verdicts, entityrpc.Admitted) {
			return verdicts, err
		}
		isShared := len(q.Users) > 1
		consistent, err := reads.Confirm(r, isShared)
		switch {
		case consistent:
			return verdicts, nil
		case isShared && errors.Is(err, rpc.Aborted):
			return g.decideHalves(r, q)
		case err != nil:
			return nil, visibility.Hide(err)
		}
		reads.Restart()
	}
	if len(q.Users) > 1 {
		return g.decideHalves(r, q)
	}
	return nil, visibility.Hide(rpc.Errorf(rpc.Aborted, "the entities that %s reads keep changing, and it makes other queries each time", g.authorizeName))
}

// decideHalves is decide for two halves of the users, so that one user's busy entities fail no other user.
func (g *Guard) decideHalves(r *runtime.Run, q *Question) (all []entityrpc.Verdict, _ error) {
	for users := range slices.Chunk(q.Users, (len(q.Users)+1)/2) {
		half := *q
		half.Users = users
		verdicts, err := g.decide(r, &half, g.cfg.NewReads())
		if errors.Is(err, rpc.Aborted) {
			r.UseUntracked() // The failure may pass.
			verdicts = slices.Repeat([]entityrpc.Verdict{entityrpc.Undecided}, len(users))
		} else if err != nil {
			return nil, err
		}
		all = append(all, verdicts...)
	}
	return all, nil
}

// decideOnCurrent is answer for a state that was current together with what Authorize has read. Subscriptions ask after each
// commit, so it delays no commit of a busy entity, unless the other entities are busy too.
func (g *Guard) decideOnCurrent(r *runtime.Run, req *entityrpc.AccessRequest, request any) (reply *entityrpc.Verdicts, err error) {
	reads := g.cfg.NewReads()
	reply, err = g.answer(r, req, request, reads)
	if err != nil || reply.Entity == nil || reads.Len() == 0 {
		return reply, err
	}
	if current, err := r.IsCurrent(); current && err == nil {
		return reply, nil
	}

	// The results are older than the next state. If they are still true afterwards, they were true together with that state.
	predates := false
	err = r.OnLatest(func(latest *runtime.Run) (err error) {
		reads.Reuse()
		reply, err = g.answer(latest, req, request, reads)
		predates = reads.Predates()
		return err
	})
	if err != nil || predates || reply.Entity == nil {
		return reply, err
	}
	r.RequireConfirmation()
	return reply, r.ConfirmCheck() // r's state has changed, so the kernel runs the query again, in a hold.
}

// inlineReads serves an Authorize that runs in its handler's request. The node does not see that Authorize end, so it
// confirms each result together with the earlier ones, before the app gets that result.
type inlineReads struct {
	Reads
	cancel    context.CancelFunc // ends the request
	abandoned atomic.Bool
}

func (in *inlineReads) Read(ctx context.Context, r *runtime.Run, call *rpc.Call) ([]byte, error) {
	reply, err := in.Reads.Read(ctx, r, call)
	if in.Len() <= maxInlineReads {
		if consistent, _ := in.Confirm(r, false); consistent { // Another confirmation reports the error.
			return reply, err
		}
	}
	in.abandoned.Store(true)
	in.cancel() // Authorize could catch an error, and start the handler.
	return nil, rpc.AsError(context.Canceled)
}

// CallInline calls a handler whose app runs Authorize first if it gets a question. If the reads of that Authorize are not
// confirmed, CallInline cancels the request before the handler starts, asks Authorize separately, and calls again without a question.
func (g *Guard) CallInline(r *runtime.Run, req any, call func(context.Context, *Question) error) error {
	q := questionFor(r, req)
	if q == nil || !g.isInline() {
		return call(r, q)
	}
	ctx, cancel := context.WithCancel(r)
	defer cancel()
	inline := &inlineReads{Reads: g.cfg.NewReads(), cancel: cancel}
	var err error
	r.CheckInline(inline, func() { err = call(ctx, q) })
	if !inline.abandoned.Load() {
		return err
	}

	inline.Restart()
	if err := g.admitCaller(r, req, inline.Reads); err != nil {
		return err
	}
	if err := r.ConfirmCheck(); err != nil {
		return err
	}
	return call(r, nil)
}
