package runtime

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/internal/entities/realtime/live"
	"github.com/meshnode/meshnode/rpc"
)

// visitsKeptFor bounds the age of what a page shows of a query that reads a clock.
const visitsKeptFor = time.Hour

// watchedSearch is the part of a search that is being evaluated for a watch. It visits only the matches that have
// changed since the previous evaluation.
type watchedSearch struct {
	*live.Recorder
	purpose  live.Purpose
	previous live.Outcomes // that are still current

	mu     sync.Mutex
	visits live.Outcomes
}

// watch makes the search a part of an evaluation. Call finish at its end.
func (s *search) watch(e *evaluation) (finish func()) {
	cache := s.kind.host.outcomes
	key := live.Call{Target: e.Target, Caller: s.info.Caller}
	w := &watchedSearch{Recorder: live.NewRecorder(), purpose: e.Purpose, visits: live.Outcomes{}}
	w.MarkPersonal()
	if e.Purpose != live.Opening {
		w.previous = cache.Current(s, key, live.Read{})
	}
	s.watched = w
	return func() {
		cache.Put(key, w.visits, visitsKeptFor)
		e.last.Store(&recordedRun{Recorder: w.Recorder})
	}
}

// visitWatched is visit for a watched search.
func (s *search) visitWatched(call live.Call) (_ []byte, err error) {
	w := s.watched
	outcome := w.previous[call]
	if outcome == nil {
		if isFirstOfMatch := call.Caller == (rpc.Identity{}) || !s.authorizes; isFirstOfMatch {
			err = s.waitToVisit(1)
		}
		if err == nil {
			outcome, err = w.Evaluate(s, s.kind.node, call, w.purpose)
		}
		if err != nil { // Not an omission: the page is stale until a retry succeeds.
			return nil, dispatch.MarkNotExecuted(rpc.Errorf(rpc.Unavailable, "cannot visit a match: %v", rpc.CodeOf(err)), true)
		}
	}
	w.Add(outcome.Epoch, outcome.Reads...)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.visits[call] = outcome
	return outcome.Result, outcome.Failure.Err()
}

// keepCursor gives an unchanged page its previous cursor. A sealed one differs each time, so the viewer would get an
// update whenever a hidden match changes.
func (w *watchedSearch) keepCursor(page *entityrpc.Matches) {
	key := live.Call{Target: live.Target{Request: fmt.Sprint(stampOf(page.Entities))}}
	if previous := w.previous[key]; previous != nil {
		page.Next = string(previous.Result)
	}
	indexReads := slices.DeleteFunc(w.Outcome("", "").Reads, func(read live.Read) bool { return read.Type != live.Index })
	w.visits[key] = &live.Outcome{Result: []byte(page.Next), Reads: indexReads}
}
