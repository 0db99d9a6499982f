package admission

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// fullQueue returns a queue with one slot, and that slot.
func fullQueue(memory *Memory) (*Queue, Slot) {
	q := NewBackgroundQueue(memory, 1)
	slot, _ := q.TryAcquire(Work{})
	return q, slot
}

// serviceOrder queues work, and returns its flows in the order in which they get the one slot.
func serviceOrder(all ...Work) string {
	q, first := fullQueue(nil)
	var order strings.Builder
	var served sync.WaitGroup
	for _, work := range all {
		w := q.Enqueue(work)
		served.Go(func() {
			<-w.Ready()
			order.WriteString(work.Flow)
			slot, _ := w.Result()
			slot.Abandon()
		})
	}
	first.Abandon()
	served.Wait()
	return order.String()
}

func repeat(n int, lane Lane, flow string) (all []Work) {
	for range n {
		all = append(all, Work{Lane: lane, Flow: flow})
	}
	return all
}

func TestWaitersAreServedByLaneAndFlow(t *testing.T) {
	for want, work := range map[string][]Work{
		"ncds":        {{Lane: SheddableLane, Flow: "s"}, {Flow: "d"}, {Lane: CriticalLane, Flow: "c"}, {Lane: NestedLane, Flow: "n"}},
		"ababaa":      append(repeat(4, DefaultLane, "a"), repeat(2, DefaultLane, "b")...),
		"cccccccbccb": append(repeat(2, BackgroundLane, "b"), repeat(9, DefaultLane, "c")...),
	} {
		if got := serviceOrder(work...); got != want {
			t.Errorf("got the order %s, want %s", got, want)
		}
	}
}

// account is an Account with a limit in bytes.
type account struct {
	limit int64
	used  atomic.Int64
}

func (a *account) Add(bytes int) { a.used.Add(int64(bytes)) }

func (a *account) Reserve(bytes int) bool {
	fits := a.used.Load()+int64(bytes) <= a.limit
	if fits {
		a.Add(bytes)
	}
	return fits
}

func TestWaitersAreBoundedInBytes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		memory := &account{limit: 10 << 20}
		shared := NewMemory(memory)
		large, _ := fullQueue(shared)
		small, _ := fullQueue(shared)
		deadline := time.Now().Add(callTimeout)
		for range 100 {
			large.Enqueue(Work{Bytes: 1<<20 - waiterBytes, Deadline: deadline})
		}
		small.Enqueue(Work{Bytes: 100, Deadline: deadline})
		if large.Stats().Waiting != 10 || small.Stats().Waiting != 1 {
			t.Errorf("%+v and %+v; want 10 large waiters, and the small one in the other queue", large.Stats(), small.Stats())
		}
		if time.Sleep(callTimeout); memory.used.Load() != 0 {
			t.Errorf("%d bytes are still counted", memory.used.Load())
		}
	})
}

func TestPrioritiesHoldAcrossQueuesAndSenders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		memory := &account{limit: 10 << 20}
		shared := NewMemory(memory)
		batch, _ := fullQueue(shared)
		urgent, _ := fullQueue(shared)
		offer := func(q *Queue, lane Lane, calls, senders int) {
			for i := range calls {
				q.Enqueue(Work{Lane: lane, Bytes: 1<<20 - waiterBytes, Sender: uint64(i % senders), Deadline: time.Now().Add(callTimeout)})
			}
		}
		offer(batch, SheddableLane, 20, 20)
		offer(urgent, CriticalLane, 7, 1)
		offer(batch, SheddableLane, 20, 20)
		if batch.Stats().Waiting != 3 || urgent.Stats().Waiting != 7 || memory.used.Load() > memory.limit {
			t.Errorf("%d sheddable and %d critical calls wait, in %d bytes", batch.Stats().Waiting, urgent.Stats().Waiting, memory.used.Load())
		}
		if time.Sleep(callTimeout); memory.used.Load() != 0 {
			t.Errorf("%d bytes are still counted", memory.used.Load())
		}
	})
}

func TestWaiterIsRejectedBeforeItsDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, _ := fullQueue(nil)
		deadline := time.Now().Add(callTimeout)
		_, err := q.Acquire(t.Context(), Work{Deadline: deadline})
		if rejection, ok := errors.AsType[*Rejection](err); !ok || rejection.RetryAfter <= 0 || time.Until(deadline) <= 0 {
			t.Errorf("got %v with %v left", err, time.Until(deadline))
		}
	})
}

func TestOversizedBurstIsShedEarly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, first := fullQueue(nil)
		first.Abandon()
		began := time.Now()
		var served, late atomic.Int64
		var calls sync.WaitGroup
		for range 2000 {
			calls.Go(func() {
				slot, err := q.Acquire(t.Context(), Work{Deadline: began.Add(callTimeout)})
				if err == nil {
					time.Sleep(10 * time.Millisecond)
					served.Add(1)
					slot.Release(0, nil)
				} else if time.Since(began) > time.Second {
					late.Add(1)
				}
			})
		}
		if calls.Wait(); served.Load() < 440 || late.Load() > 120 {
			t.Errorf("%d of 2000 calls were served, and %d rejected after more than a second", served.Load(), late.Load())
		}
	})
}

func TestCanceledWaitersLeakNoSlots(t *testing.T) {
	q := NewBackgroundQueue(nil, 0)
	q.SetMax(3)
	var running atomic.Int64
	var workers sync.WaitGroup
	for worker := range 16 {
		workers.Go(func() {
			for i := range 500 {
				ctx, cancel := context.WithCancel(t.Context())
				if (worker+i)%3 == 0 {
					go cancel()
				}
				if slot, err := q.Acquire(ctx, Work{}); err == nil {
					if running.Add(1) > 3 {
						t.Error("more than 3 slots are taken")
					}
					running.Add(-1)
					slot.Release(0, nil)
				}
				cancel()
			}
		})
	}
	if workers.Wait(); q.Stats().Running != 0 || q.Stats().Waiting != 0 {
		t.Errorf("%+v", q.Stats())
	}
}

func TestSlotLeaksAfterThreeTimeouts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := NewBackgroundQueue(nil, 1)
		work := Work{Timeout: callTimeout}
		hung, _ := q.Acquire(t.Context(), work)
		next, err := q.Acquire(t.Context(), work)
		if waited := next.Waited(); err != nil || waited < 14*time.Second || waited > 15*time.Second {
			t.Errorf("got %v after %v", err, waited)
		}
		hung.Release(0, nil)
		if got := q.Stats(); got != (Stats{Limit: 1, Running: 1, Leaked: 1}) {
			t.Errorf("%+v", got)
		}
	})
}

func TestGroupIsBounded(t *testing.T) {
	g := NewGroup(func(string) *Queue { return NewWindow() })
	first := g.Of("first")
	for i := range 1000 {
		g.Of(strings.Repeat("x", i+1))
	}
	if g.Len() > maxGroupNames+1 || g.Declare("x.Y") == g.Of("y") || g.Of("first") != first || g.Of("y") != g.Of("z") {
		t.Errorf("%d queues", g.Len())
	}
}

func TestFullQueueSharesMemoryAmongSenders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		memory := &account{limit: 10 << 20}
		q, _ := fullQueue(NewMemory(memory))
		var waiters []*Waiter
		for _, sender := range "aaaaaaaaaaaabbbbbbbca" {
			waiters = append(waiters, q.Enqueue(Work{Sender: uint64(sender), Bytes: 1<<20 - waiterBytes, Deadline: time.Now().Add(callTimeout)}))
		}
		waiting := map[rune]int{}
		for _, w := range waiters {
			if w.err == nil {
				waiting[rune(w.work.Sender)]++
			}
		}
		if min(waiting['a'], waiting['b']) != 4 || waiting['c'] != 1 || waiters[0].err != nil || memory.used.Load() != memory.limit {
			t.Errorf("waiters by sender: %v, with %d bytes; want the oldest 4 or 5 of a and b, and that of c", waiting, memory.used.Load())
		}
		for _, w := range waiters {
			w.Cancel()
		}
		if memory.used.Load() != 0 || len(q.memory.backlogs) != 0 {
			t.Errorf("%d bytes and %d backlogs remain", memory.used.Load(), len(q.memory.backlogs))
		}
	})
}

func TestFullQueueEvictsNoWorkOfAHigherPriority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, _ := fullQueue(NewMemory(&account{limit: 10 << 20}))
		var critical []*Waiter
		for range 10 {
			critical = append(critical, enqueueMebibyte(t, q, 1, CriticalLane))
		}
		for range 10 {
			enqueueMebibyte(t, q, 2, SheddableLane)
		}
		for i, w := range critical {
			if w.err != nil {
				t.Errorf("critical call %d was rejected for a sheddable one: %v", i, w.err)
			}
		}
	})
}

func TestFullQueueEvictsBesideALargerBacklogOfAHigherPriority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, _ := fullQueue(NewMemory(&account{limit: 10 << 20}))
		for range 6 {
			enqueueMebibyte(t, q, 1, CriticalLane)
		}
		for range 4 {
			enqueueMebibyte(t, q, 2, DefaultLane)
		}
		if w := enqueueMebibyte(t, q, 3, DefaultLane); w.err != nil {
			t.Errorf("a sender's only call was rejected beside another's four: %v", w.err)
		}
	})
}

func enqueueMebibyte(t *testing.T, q *Queue, sender uint64, lane Lane) *Waiter {
	w := q.Enqueue(Work{Sender: sender, Lane: lane, Bytes: 1<<20 - waiterBytes, Deadline: time.Now().Add(callTimeout)})
	t.Cleanup(w.Cancel)
	return w
}
