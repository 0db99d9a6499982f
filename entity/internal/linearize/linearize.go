// Package linearize checks a history of calls to durable entities for lost writes, doubled writes
// and violations of linearizability. The simulator's tests and those with real processes share it.
//
// The entity under test is an append-only log of ids. An append adds its id and returns the new
// length, and a read returns the length. The test records each call, waits until no call can take
// effect any more, and passes the final logs to Check. These tell which calls with an unknown
// outcome were applied, so the search stays small. To bound the size of a state in a long run, move
// on to new keys after a few thousand appends.
package linearize

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/meshnode/meshnode/internal/base/backoff"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/rpc"
)

// Outcome is what a caller knows about its call.
type Outcome uint8

// The outcomes, from the weakest guarantee that an append was applied to the strongest.
const (
	Rejected Outcome = iota // the call has no effect
	Unknown                 // it takes effect at most once, at any time after its start
	Accepted                // it takes effect once, at any time after its start, like a message
	Acked                   // it has taken effect once, and Length is its reply
)

// OutcomeOf returns the outcome of a call that has returned err.
func OutcomeOf(err error) Outcome {
	switch {
	case err == nil:
		return Acked
	case rpc.NotExecuted(err):
		return Rejected
	}
	return Unknown
}

// Retry calls f until it succeeds or ctx is done, and returns its last error.
func Retry(ctx context.Context, f func() error) error {
	for retries := 0; ; retries++ {
		delay := backoff.Delay(retries, 10*time.Millisecond, time.Second)
		if err := f(); err == nil || !pause.Sleep(ctx, delay) {
			return err
		}
	}
}

// Op is one call, as its caller saw it. Appends with the same Key and ID are attempts of one
// operation, as with an idempotency key.
type Op struct {
	Key          string
	ID           uint64 // of an append; 0 for a read
	Call, Return int64  // in nanoseconds, on one clock for all callers
	Outcome      Outcome
	Length       int
}

// History collects operations. The zero value is empty, and it is safe for concurrent use.
type History struct {
	mu  sync.Mutex
	ops []Op
}

// Add records operations, in any order.
func (h *History) Add(ops ...Op) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.ops = append(h.ops, ops...)
}

// Ops returns the recorded operations.
func (h *History) Ops() []Op {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.ops)
}

// Report lists the problems of a history.
type Report struct {
	Lost       []string // appends that were acknowledged or accepted, and are not in the log
	Doubled    []string // appends that are in the log more than once
	Violations []string // anything else that is not linearizable, or could not be checked in time
}

// Err summarizes the problems, or returns nil if there are none.
func (r Report) Err() error {
	var examples []string
	for _, list := range [][]string{r.Lost, r.Doubled, r.Violations} {
		examples = append(examples, list[:min(len(list), 5)]...)
	}
	if len(examples) == 0 {
		return nil
	}
	return fmt.Errorf("%d lost, %d doubled, %d violations:\n%s", len(r.Lost), len(r.Doubled), len(r.Violations), strings.Join(examples, "\n"))
}

// Check compares a history with the final log of each key; a missing log is empty. timeout limits
// the search for one key, and 0 means no limit.
func Check(ops []Op, logs map[string][]uint64, timeout time.Duration) (r Report) {
	byKey := make(map[string][]Op)
	for key := range logs {
		byKey[key] = nil
	}
	for _, op := range ops {
		byKey[op.Key] = append(byKey[op.Key], op)
	}
	for _, key := range slices.Sorted(maps.Keys(byKey)) {
		reads, appends := r.mergeAttempts(byKey[key])
		r.search(key, append(reads, r.resolve(key, appends, logs[key])...), timeout)
	}
	return r
}

func (r *Report) violation(format string, args ...any) {
	r.Violations = append(r.Violations, fmt.Sprintf(format, args...))
}

// mergeAttempts returns the successful reads of one key, and one append per id that may have taken
// effect. Such an append lasts from its first attempt to its first acknowledgement.
func (r *Report) mergeAttempts(ops []Op) (reads []Op, appends map[uint64]Op) {
	appends = make(map[uint64]Op)
	for _, op := range ops {
		if op.Outcome != Acked {
			op.Return = math.MaxInt64
		}
		first, retried := appends[op.ID]
		switch {
		case op.ID == 0 && op.Outcome == Acked:
			reads = append(reads, op)
		case op.ID == 0 || op.Outcome == Rejected:
		case !retried:
			appends[op.ID] = op
		default:
			if first.Outcome == Acked && op.Outcome == Acked && first.Length != op.Length {
				r.violation("%q: append %d returned both %d and %d", op.Key, op.ID, first.Length, op.Length)
			}
			if op.Outcome > first.Outcome {
				first.Outcome = op.Outcome
				first.Length = op.Length
			}
			first.Call = min(first.Call, op.Call)
			first.Return = min(first.Return, op.Return)
			appends[op.ID] = first
		}
	}
	return reads, appends
}

// resolve compares the appends with the log. It returns those that have taken effect, each with its
// Length.
func (r *Report) resolve(key string, appends map[uint64]Op, log []uint64) (applied []Op) {
	position := make(map[uint64]int, len(log))
	for i, id := range log {
		if position[id] != 0 {
			r.Doubled = append(r.Doubled, fmt.Sprintf("%q: append %d is at positions %d and %d", key, id, position[id], i+1))
			continue
		}
		position[id] = i + 1
		if _, ok := appends[id]; !ok {
			r.violation("%q: append %d is in the log, but was rejected or never made", key, id)
		}
	}
	for _, id := range slices.Sorted(maps.Keys(appends)) {
		switch op := appends[id]; {
		case position[id] == 0 && op.Outcome == Unknown:
		case position[id] == 0:
			r.Lost = append(r.Lost, fmt.Sprintf("%q: append %d is not in the log: %+v", key, id, op))
		case op.Outcome == Acked && op.Length != position[id]:
			r.violation("%q: append %d returned %d, but is at position %d", key, id, op.Length, position[id])
			fallthrough
		default:
			op.Length = position[id]
			applied = append(applied, op)
		}
	}
	return applied
}

// model is the sequential specification for ops. Its input is an Op.
//
// A log never shrinks, so in every linearization an append follows all reads of the previous length.
// Requiring that accepts the same histories, and spares porcupine an exponential search.
func model(ops []Op) porcupine.Model {
	type state struct{ length, reads int } // reads since the last append
	reads := make(map[int]int)             // by the length that they returned
	for _, op := range ops {
		if op.ID == 0 {
			reads[op.Length]++
		}
	}
	return porcupine.Model{
		Init: func() any { return state{} },
		Step: func(before, input, _ any) (bool, any) {
			s := before.(state)
			op := input.(Op)
			if op.ID == 0 {
				return op.Length == s.length, state{s.length, s.reads + 1}
			}
			return op.Length == s.length+1 && s.reads == reads[s.length], state{length: op.Length}
		},
	}
}

// search looks for a linearization of the operations of one key.
func (r *Report) search(key string, ops []Op, timeout time.Duration) {
	history := make([]porcupine.Operation, len(ops))
	for i, op := range ops {
		history[i] = porcupine.Operation{Input: op, Call: op.Call, Return: op.Return}
	}
	if explanation := staleOperation(ops); explanation != "" {
		r.violation("%q is not linearizable: %s", key, explanation)
	} else if result := porcupine.CheckOperationsTimeout(model(ops), history, timeout); result != porcupine.Ok {
		r.violation("%q: porcupine's result for %d operations is %s", key, len(ops), result)
	}
}

// staleOperation describes an operation that has missed one that completed before it began, or
// returns "". To reject such a history, porcupine may need exponential time, and names no cause.
func staleOperation(ops []Op) string {
	ops = slices.SortedFunc(slices.Values(ops), func(a, b Op) int { return cmp.Compare(a.Length, b.Length) })
	var latest Op // began last among the operations with a lower Length
	for i, lower := 0, 0; i < len(ops); i++ {
		for ; ops[lower].Length < ops[i].Length; lower++ {
			if lower == 0 || ops[lower].Call > latest.Call {
				latest = ops[lower]
			}
		}
		if lower > 0 && ops[i].Return < latest.Call {
			return fmt.Sprintf("%+v began after %+v had returned", latest, ops[i])
		}
	}
	return ""
}
