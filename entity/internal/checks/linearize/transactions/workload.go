package transactions

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/entity/internal/linearize"
	"github.com/meshnode/meshnode/rpc"
)

const (
	groupSize    = 5
	activeGroups = 3
	groupCalls   = 1000 // after this many, a new group takes the place of an active one
	maxInFlight  = 16   // per group, because the rejection of a history is exponential in it
	minAnswered  = 10   // operations of each main type, for a meaningful check
	// slowPause outlasts the time for which a handler may hold up its batch.
	slowPause = 150 * time.Millisecond
)

// The types of operations.
const (
	transfer     = "transfers"
	sentTransfer = "sent transfers"
	jointSave    = "joint saves"
	snapshot     = "snapshots"
	save         = "saves"
	read         = "reads"

	// These only occur in the counts.
	refusedTransfer = "refused transfers"
	partialTransfer = "transfers with a caught error"
)

// operation is one call, as its caller saw it.
type operation struct {
	Type         string
	Accounts     []int // in the group; the called one first
	Request      request
	Call, Return int64 // on Workload.clock
	Outcome      linearize.Outcome
	Seen         []account // from its result; nil if it has none
	Refused      bool
}

// group is a set of accounts whose history is independent of all others.
type group struct {
	prefix   string // of its keys
	inFlight atomic.Int64
	ops      []*operation // the completed ones; guarded by Workload.mu
	journals []entry      // of all accounts, as of the last operation
}

// Workload makes calls, and records their history. The zero value is ready. Call Burst, also concurrently,
// then Finish when the faults are over and all messages are delivered, and then Check.
type Workload struct {
	clock atomic.Int64 // orders the starts and ends of calls, even while virtual time stands still

	mu       sync.Mutex
	groups   []*group
	active   [activeGroups]*group
	problems []error
}

// Burst makes a few overlapping calls, three on average, to one group, and waits for them. It calls caller for each,
// on the same goroutine.
func (w *Workload) Burst(r *rand.Rand, caller func(*rand.Rand) rpc.Caller) {
	var calls sync.WaitGroup
	defer calls.Wait()
	g, hot := w.activeGroup(r.IntN(activeGroups)), r.IntN(groupSize) // calls to one key form batches
	for range 1 + r.IntN(2)*r.IntN(9) {
		op := randomOperation(r, pick(r, hot, r.IntN(groupSize)))
		c := caller(r)
		timeout := pick(r, 10*time.Millisecond, 300*time.Millisecond, time.Second, 2*time.Second, 4*time.Second)
		calls.Go(func() {
			defer g.inFlight.Add(-1)
			if g.inFlight.Add(1) <= maxInFlight {
				_, _ = w.call(c, g, op, timeout) // the history has the outcome
			}
		})
		time.Sleep(pick(r, 0, 0, time.Millisecond, 5*time.Millisecond))
	}
}

func (w *Workload) activeGroup(i int) *group {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.active[i] == nil || len(w.active[i].ops) >= groupCalls {
		w.active[i] = &group{prefix: fmt.Sprint(len(w.groups), "/")}
		w.groups = append(w.groups, w.active[i])
	}
	return w.active[i]
}

func pick[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

func randomOperation(r *rand.Rand, called int) *operation {
	op := &operation{
		Type:    pick(r, transfer, transfer, transfer, transfer, jointSave, jointSave, snapshot, snapshot, save, pick(r, read, read, sentTransfer)),
		Request: request{Amount: 1 + r.IntN(cashLimit), Catch: r.IntN(3) > 0, Pause: pick(r, 0, 0, time.Millisecond, 5*time.Millisecond)},
	}
	if r.IntN(50) == 0 {
		op.Request.Pause = slowPause
	}
	others := slices.DeleteFunc(r.Perm(groupSize), func(i int) bool { return i == called })
	switch op.Type {
	case sentTransfer: // a refusal would make it a dead letter
		op.Request.Catch = true
		op.Request.Overdraw = true
		fallthrough
	case transfer, jointSave:
		others = others[:1+r.IntN(2)]
	case save, read:
		others = nil
	}
	op.Accounts, op.Request.Rows = append([]int{called}, others...), pick(r, 0, 0, 0, 1)
	return op
}

// call performs op, and adds it to the history. It returns the journal entries that op has read.
func (w *Workload) call(c rpc.Caller, g *group, op *operation, timeout time.Duration) (entries []entry, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	var keys []string
	for _, i := range op.Accounts {
		keys = append(keys, fmt.Sprint(g.prefix, i))
	}
	op.Call = w.clock.Add(1)
	op.Return = math.MaxInt64
	op.Request.ID = op.Call
	op.Request.Others = keys[1:]
	r, err := resultOf(op.invoke(ctx, c, keys[0]))
	w.mu.Lock()
	defer w.mu.Unlock()
	switch op.Outcome = linearize.OutcomeOf(err); {
	case err == nil && op.Type == sentTransfer:
		op.Outcome = linearize.Accepted
	case err == nil:
		op.Return = w.clock.Add(1)
		op.Seen = r.Seen
		op.Refused = r.Refused
		entries = r.Journal
	case rpc.CodeOf(err) == rpc.Internal || rpc.CodeOf(err) == rpc.InvalidArgument:
		w.problems = append(w.problems, fmt.Errorf("no fault explains the error of %+v: %w", *op, err))
	}
	g.ops = append(g.ops, op)
	return entries, err
}

func (op *operation) invoke(ctx context.Context, c rpc.Caller, key string) (*result, error) {
	call := transferMethod.Call
	switch op.Type {
	case sentTransfer:
		_, err := transferMethod.Send(ctx, c, key, &op.Request)
		return nil, err
	case jointSave:
		call = jointSaveMethod.Call
	case snapshot:
		call = snapshotQuery.Call
	case save:
		call = saveMethod.Call
	case read:
		call = readQuery.Call
	}
	return call(ctx, c, key, &op.Request)
}

// Finish takes a last snapshot of each group, with its journals. An abandoned write that commits later does not
// matter, because nothing observes it.
func (w *Workload) Finish(ctx context.Context, c rpc.Caller) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Minute)
	defer cancel()
	for _, g := range w.groups {
		if err := linearize.Retry(ctx, func() (err error) {
			last := &operation{Type: snapshot, Accounts: []int{0, 1, 2, 3, 4}, Request: request{Rows: 2 * groupCalls}}
			g.journals, err = w.call(c, g, last, 10*time.Second)
			return err
		}); err != nil {
			w.problems = append(w.problems, fmt.Errorf("reading the accounts %s* after the faults: %w", g.prefix, err))
			return
		}
	}
}

// category returns the name under which op is counted.
func (op *operation) category() string {
	switch {
	case op.Outcome < linearize.Accepted || op.Seen == nil:
		return "unanswered"
	case op.Refused:
		return refusedTransfer
	case op.Type == transfer && slices.ContainsFunc(op.Seen[1:], func(to account) bool { return to.Cash+op.Request.Amount > cashLimit }):
		return partialTransfer
	}
	return op.Type
}

// Count counts the answered operations so far by type, and reports whether they are enough for Check.
func (w *Workload) Count() (counts map[string]int, enough bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	counts = map[string]int{}
	for _, g := range w.groups {
		for _, op := range g.ops {
			counts[op.category()]++
		}
	}
	return counts, min(counts[transfer], counts[refusedTransfer]+counts[partialTransfer], counts[jointSave], counts[snapshot], counts[save]+counts[read]) >= minAnswered
}

// Check counts the answered operations by type. It fails if they are too few or not strictly serializable, or if
// the search times out. Call it in real time.
func (w *Workload) Check() (counts map[string]int, err error) {
	const maxProblems = 3 // each of calls and of groups
	var violations []error
	for _, g := range w.groups {
		if len(violations) < maxProblems {
			if err := g.check(); err != nil {
				violations = append(violations, fmt.Errorf("the accounts %s* are not strictly serializable: %w", g.prefix, err))
			}
		}
	}
	problems := slices.Concat(w.problems[:min(len(w.problems), maxProblems)], violations)
	counts, enough := w.Count()
	if !enough {
		problems = append(problems, fmt.Errorf("too few transactions have succeeded: %v", counts))
	}
	return counts, errors.Join(problems...)
}
