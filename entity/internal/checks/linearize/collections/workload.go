package collections

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/internal/linearize"
	"github.com/meshnode/meshnode/rpc"
)

const (
	groupSize    = 3
	activeGroups = 3
	groupCalls   = 1500 // after this many, a new group takes the place of an active one
	maxInFlight  = 16   // per group, because the search is exponential in it
	allRows      = 10_000
	minAnswered  = 10 // operations of each type, for a meaningful check
)

// The types of operations.
const (
	write   = "writes"
	failure = "failing writes"
	read    = "reading methods"
	peek    = "queries"
	find    = "finds"
)

// operation is one call, as its caller saw it.
type operation struct {
	Type         string
	Entity       int // in the group
	Request      request
	Filter       entity.Filter[string] // of a find
	Call, Return int64                 // on Workload.clock
	Outcome      linearize.Outcome     // Acked if there is a Reply
	Reply        string
}

// group is a set of entities whose history is independent of all others.
type group struct {
	prefix   string // of its keys and tags
	inFlight atomic.Int64
	ops      []*operation // the completed ones; guarded by Workload.mu
	journals [groupSize][]uint64
}

func (g *group) key(i int) string { return fmt.Sprint(g.prefix, i) }

// Workload makes calls, and records their history. The zero value is ready. Call Burst, also concurrently,
// then Finish when the faults are over, and then Check.
type Workload struct {
	clock atomic.Int64 // orders the starts and ends of calls, even while virtual time stands still

	mu       sync.Mutex
	groups   []*group
	active   [activeGroups]*group
	problems []error
}

// Burst makes a few overlapping calls, two on average, to one entity and its index, and waits for them. It
// calls caller for each, on the same goroutine.
func (w *Workload) Burst(r *rand.Rand, caller func(*rand.Rand) rpc.Caller) {
	var calls sync.WaitGroup
	defer calls.Wait()
	g := w.activeGroup(r.IntN(activeGroups))
	i := r.IntN(groupSize)
	for range 1 + r.IntN(2)*r.IntN(5) {
		op := randomOperation(r, g, i)
		c := caller(r)
		timeout := pick(r, 10*time.Millisecond, 300*time.Millisecond, time.Second, time.Second, 4*time.Second)
		calls.Go(func() {
			defer g.inFlight.Add(-1)
			if g.inFlight.Add(1) <= maxInFlight {
				_ = w.call(c, g, op, timeout) // the history has the outcome
			}
		})
		time.Sleep(pick(r, 0, time.Millisecond, 5*time.Millisecond))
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

func randomOperation(r *rand.Rand, g *group, i int) *operation {
	op := &operation{Type: pick(r, write, write, write, write, failure, read, peek, peek, find), Entity: i}
	if op.Type == find {
		op.Filter = entity.Filter[string]{Prefix: g.prefix + pick(r, "", "", "a"), Reverse: r.IntN(2) == 0, Limit: pick(r, 1, 9, 9)}
		return op
	}
	key := func() string { return pick(r, "a", "b", "c") + pick(r, "", "x", "é") }
	rarely := func(s string) string { return pick(r, "", "", "", s) }
	writes := op.Type == write || op.Type == failure
	op.Request = request{Pause: pick(r, 0, 0, time.Millisecond, 5*time.Millisecond), Fail: op.Type == failure, Delete: writes && r.IntN(20) == 0}
	for range 1 + r.IntN(5) {
		s := step{Op: pick(r, "tag", "get", "get", "range", "range", "at", "slice", "last", "length"), Key: key(), N: r.Int64N(6)}
		if writes && r.IntN(3) > 0 {
			s.Op = pick(r, "set tag", "set", "set", "set", "delete", "push", "push", pick(r, "trim", "trim", "clear tag", "clear map", "clear list"))
		} else if s.Op == "range" {
			s.Range = entity.Range{Prefix: rarely("b"), From: rarely(key()), To: rarely(key()), After: rarely(key()), Limit: r.IntN(4), Reverse: r.IntN(2) == 0}
		}
		op.Request.Steps = append(op.Request.Steps, s)
	}
	return op
}

// call performs op, and adds it to the history.
func (w *Workload) call(c rpc.Caller, g *group, op *operation, timeout time.Duration) (err error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	if op.Call, op.Return = w.clock.Add(1), math.MaxInt64; op.Type == write || op.Type == failure {
		op.Request.ID = uint64(op.Call)
	}
	op.Reply, err = op.send(ctx, c, g.key(op.Entity))
	w.mu.Lock()
	defer w.mu.Unlock()
	if op.Outcome = linearize.OutcomeOf(err); err == nil {
		op.Return = w.clock.Add(1)
	} else if code := rpc.CodeOf(err); code == rpc.Internal || code == rpc.InvalidArgument {
		w.problems = append(w.problems, fmt.Errorf("no fault explains the error of %+v: %w", *op, err))
	}
	g.ops = append(g.ops, op)
	return err
}

func (op *operation) send(ctx context.Context, c rpc.Caller, key string) (string, error) {
	call := method.Call
	switch op.Type {
	case find:
		found, err := byTag.Find(ctx, c, op.Filter)
		if err != nil {
			return "", err
		}
		var matches []entity.Row[string, string]
		for _, m := range found.Entities {
			matches = append(matches, entity.Row[string, string]{Key: m.Key, Value: m.Value})
		}
		return fmt.Sprint(matches, found.Incomplete), nil
	case peek:
		call = query.Call
	}
	reply, err := call(ctx, c, key, &op.Request)
	if err == nil {
		return *reply, nil
	}
	if parts := strings.Split(err.Error(), failureMark); op.Type == failure && len(parts) == 3 {
		return parts[1], nil
	}
	return "", err
}

// Finish reads and deletes each entity, and collects the journals. An abandoned write that commits later does
// not matter, because nothing observes it.
func (w *Workload) Finish(ctx context.Context, c rpc.Caller) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Minute)
	defer cancel()
	for _, g := range w.groups {
		for i := range groupSize {
			if err := w.collect(ctx, c, g, i); err != nil {
				w.problems = append(w.problems, fmt.Errorf("reading %s after the faults: %w", g.key(i), err))
				return
			}
		}
	}
}

func (w *Workload) collect(ctx context.Context, c rpc.Caller, g *group, i int) error {
	var last *operation
	if err := linearize.Retry(ctx, func() error {
		last = &operation{Type: write, Entity: i, Request: request{Steps: []step{{Op: "tag"}, {Op: "range"}, {Op: "last", N: allRows}}, Delete: true}}
		return w.call(c, g, last, 10*time.Second)
	}); err != nil {
		return err
	}
	return linearize.Retry(ctx, func() error {
		archive, err := readArchive.Call(ctx, c, g.key(i), nil)
		if err != nil {
			return err
		}
		if g.journals[i] = archive.IDs; !slices.Contains(archive.IDs, last.Request.ID) {
			return errors.New("the archive lacks the last deletion")
		}
		return nil
	})
}

// Count counts the answered operations so far by type, and reports whether they are enough for Check.
func (w *Workload) Count() (counts map[string]int, enough bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	counts = map[string]int{}
	for _, g := range w.groups {
		for _, op := range g.ops {
			if op.Outcome == linearize.Acked {
				counts[op.Type]++
			} else {
				counts["unanswered"]++
			}
		}
	}
	return counts, min(counts[write], counts[failure]+counts[read], counts[peek], counts[find]) >= minAnswered
}

// Check counts the answered operations by type. It fails if they are too few or not linearizable, or if
// the search times out. Call it in real time.
func (w *Workload) Check() (counts map[string]int, err error) {
	const maxProblems = 5
	problems := slices.Clone(w.problems[:min(len(w.problems), maxProblems)])
	for _, g := range w.groups {
		if len(problems) < maxProblems {
			if err := g.check(); err != nil {
				problems = append(problems, fmt.Errorf("the collections of %s* are not linearizable: %w", g.prefix, err))
			}
		}
	}
	counts, enough := w.Count()
	if !enough {
		problems = append(problems, fmt.Errorf("too few calls to collections have succeeded: %v", counts))
	}
	return counts, errors.Join(problems...)
}
