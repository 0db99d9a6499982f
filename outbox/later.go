package outbox

import (
	"container/heap"
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/internal/rpcspec"
	"github.com/meshnode/meshnode/rpc"
)

// later holds the calls that are not due yet. They are in no queue of a key, so they hold up no
// other call.
//
// Invariant: each call in waits has a queue of its own in order, with the call's due time as until.
// sender.mu protects all fields.
type later struct {
	order pausing
	waits map[*entry]*keyQueue
}

// lookAgain is the longest time between two looks at the clock while calls wait for it. Somebody
// may set the clock, and a machine may sleep.
const lookAgain = time.Minute

// scheduleLocked puts a pending call where it waits: for its time, or for its turn.
func (s *sender) scheduleLocked(e *entry) {
	due := time.UnixMilli(e.due)
	if e.due == 0 || !due.After(time.Now()) {
		s.pushLocked(e)
		return
	}
	q := &keyQueue{key: e.key, calls: []*entry{e}, until: due}
	heap.Push(&s.schedule.later.order, q)
	s.schedule.later.waits[e] = q
	s.schedule.pending++
	s.alarmLocked()
}

// isLaterLocked reports whether a call waits for its time.
func (s *sender) isLaterLocked(e *entry) bool { return s.schedule.later.waits[e] != nil }

// takeLocked removes a call that waits for its time.
func (s *sender) takeLocked(e *entry) {
	l := &s.schedule.later
	heap.Remove(&l.order, l.waits[e].index)
	delete(l.waits, e)
	s.schedule.pending--
}

// takeDueLocked puts the calls whose time has come behind the others of their keys, unless no calls
// are made at the moment.
func (s *sender) takeDueLocked(now time.Time) {
	for l := &s.schedule.later; s.schedule.running && len(l.order) > 0 && !l.order[0].until.After(now); {
		e := l.order[0].calls[0]
		s.takeLocked(e)
		s.pushLocked(e)
	}
}

// passers is how many calls are passed on at the same time.
const passers = 64

// passOn passes the calls that are not due yet to the boxes of other nodes, because this node
// leaves and its disk will not come back. They keep their IDs, so one that is in two boxes
// afterwards is executed once. What nobody takes within ctx stays here.
func (s *sender) passOn(ctx context.Context) {
	s.mu.Lock()
	all := slices.Collect(maps.Keys(s.schedule.later.waits))
	s.mu.Unlock()
	if len(all) == 0 {
		return
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	calls, passed, silent := make(chan *entry), atomic.Int64{}, sync.Map{} // owners that did not answer
	var tasks sync.WaitGroup
	for range min(passers, len(all)) {
		tasks.Go(func() {
			for e := range calls {
				table := s.node.TableOf(rpcspec.ServiceOf(EnqueueMethod.Name()))
				owner := table.Owner(table.Partition(e.key))
				if _, is := silent.Load(owner); is {
					continue
				}
				switch err := s.passOne(ctx, e); rpc.CodeOf(err) {
				case rpc.OK:
					passed.Add(1)
				case rpc.Unimplemented: // nobody takes them
					stop()
				case rpc.Unavailable, rpc.DeadlineExceeded:
					silent.Store(owner, true)
				}
			}
		})
	}
	for i := 0; i < len(all) && ctx.Err() == nil; i++ {
		calls <- all[i]
	}
	close(calls)
	tasks.Wait()
	s.cfg.Logger.Info().Int64("passed_on", passed.Load()).Int("calls", len(all)).
		Msg("leaving: calls that are not due yet go to the boxes of other nodes")
}

// passOne enqueues a call in the box of its key's owner and forgets it here.
func (s *sender) passOne(ctx context.Context, e *entry) error {
	r, err := s.readCall(e)
	if err != nil {
		return err
	}
	s.mu.Lock()
	q := s.schedule.later.waits[e]
	if q == nil { // it was cancelled meanwhile
		s.mu.Unlock()
		return nil
	}
	q.by = &worker{} // so that nobody can cancel it here while another box may have it
	expires := e.expires
	s.mu.Unlock()
	req := &EnqueueRequest{
		ID: r.id, Method: r.method, Key: r.key, Body: r.body, Metadata: r.metadata,
		Timeout: max(expires-r.due, 1), Delay: max(wholeMillis(time.Until(q.until)), 0),
	}
	opts := []rpc.CallOption{rpc.Key(r.key), rpc.Timeout(noTaker)}
	if r.caller != nil {
		opts = append(opts, rpc.OnBehalf(*r.caller))
	}
	_, err = EnqueueMethod.Call(ctx, dispatch.IsolatedCaller{Caller: s.node}, req, opts...)
	s.mu.Lock()
	defer s.mu.Unlock()
	q.by = nil
	if err != nil {
		e.mayHaveRun = e.mayHaveRun || !rpc.NotExecuted(err) // the other box may have it and make it
		return err
	}
	gone := noteRecord{seq: e.seq}
	if err := s.log.Lazy(kindForget, gone.append(nil)); err != nil {
		s.failLocked(err)
		return err
	}
	s.takeLocked(e)
	s.forgetLocked(e)
	e.wakeLocked()
	return nil
}
