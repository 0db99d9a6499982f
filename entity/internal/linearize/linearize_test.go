package linearize

import (
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
)

func TestCheck(t *testing.T) {
	op := func(id uint64, call, ret int64, outcome Outcome, length int) Op {
		return Op{Key: "k", ID: id, Call: call, Return: ret, Outcome: outcome, Length: length}
	}
	for name, c := range map[string]struct {
		ops  []Op
		log  []uint64
		want [3]int // lost, doubled, violations
	}{
		"Concurrent":          {ops: []Op{op(1, 0, 9, Acked, 2), op(2, 1, 2, Acked, 1), op(0, 3, 4, Acked, 2), op(0, 0, 9, Acked, 0)}, log: []uint64{2, 1}},
		"UnknownAppliedLate":  {ops: []Op{op(1, 0, 1, Unknown, 0), op(2, 2, 3, Acked, 1), op(3, 0, 1, Unknown, 0), op(0, 4, 5, Unknown, 0)}, log: []uint64{2, 1}},
		"RetryGetsOldReply":   {ops: []Op{op(1, 0, 1, Unknown, 0), op(2, 2, 3, Acked, 2), op(1, 4, 5, Acked, 1), op(1, 6, 7, Rejected, 0)}, log: []uint64{1, 2}},
		"Lost":                {ops: []Op{op(1, 0, 1, Acked, 1), op(2, 0, 1, Accepted, 0), op(3, 2, 3, Unknown, 0)}, log: []uint64{3}, want: [3]int{2, 0, 0}},
		"Doubled":             {ops: []Op{op(1, 0, 1, Unknown, 0)}, log: []uint64{1, 1}, want: [3]int{0, 1, 0}},
		"RejectedButApplied":  {ops: []Op{op(1, 0, 1, Rejected, 0)}, log: []uint64{1}, want: [3]int{0, 0, 1}},
		"WrongReply":          {ops: []Op{op(1, 0, 1, Acked, 2)}, log: []uint64{1}, want: [3]int{0, 0, 1}},
		"RetryGetsOtherReply": {ops: []Op{op(1, 0, 1, Acked, 1), op(1, 2, 3, Acked, 2)}, log: []uint64{1}, want: [3]int{0, 0, 1}},
		"StaleRead":           {ops: []Op{op(1, 0, 1, Acked, 1), op(0, 2, 3, Acked, 0)}, log: []uint64{1}, want: [3]int{0, 0, 1}},
		"UncommittedRead":     {ops: []Op{op(1, 0, 1, Unknown, 0), op(0, 2, 3, Acked, 1)}, want: [3]int{0, 0, 1}},
		"ReadFromTheFuture":   {ops: []Op{op(0, 0, 1, Acked, 1), op(1, 2, 3, Acked, 1)}, log: []uint64{1}, want: [3]int{0, 0, 1}},
	} {
		t.Run(name, func(t *testing.T) {
			var h History
			h.Add(c.ops...)
			r := Check(h.Ops(), map[string][]uint64{"k": c.log}, time.Minute)
			if got := [3]int{len(r.Lost), len(r.Doubled), len(r.Violations)}; got != c.want || (r.Err() == nil) != (got == [3]int{}) {
				t.Errorf("got %v; want %v: %v", got, c.want, r.Err())
			}
		})
	}
}

// A stall makes many calls concurrent. A search that applies the append before the last read must
// not try every subset of the others before it backtracks.
func TestManyConcurrentReads(t *testing.T) {
	ops := []Op{{Key: "k", ID: 1, Outcome: Acked, Length: 1, Call: 1, Return: 100}}
	for i := range int64(64) {
		ops = append(ops, Op{Key: "k", Outcome: Acked, Length: 1, Call: 2 + i, Return: 100})
	}
	ops = append(ops, Op{Key: "k", Outcome: Acked, Length: 0, Call: 99, Return: 100})
	report := Check(ops, map[string][]uint64{"k": {1}}, testkit.Timeout)
	if err := report.Err(); err != nil {
		t.Error(err)
	}
}
