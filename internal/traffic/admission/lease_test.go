package admission

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// manualLease has lapsed until the test sends nil on renewal.
type manualLease struct {
	valid   atomic.Bool
	renewal chan error
}

func (l *manualLease) Valid() bool { return l.valid.Load() }

func (l *manualLease) Await(ctx context.Context) error {
	select {
	case err := <-l.renewal:
		l.valid.Store(err == nil)
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func TestPassedWaiterKeepsItsPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, slot := fullQueue(nil)
		lease := &manualLease{renewal: make(chan error)}
		first, second, third, fourth := q.Enqueue(Work{Lease: lease}), q.Enqueue(Work{}), q.Enqueue(Work{Lease: lease}), q.Enqueue(Work{})
		serve := func(w *Waiter) {
			slot.Abandon()
			select {
			case <-w.Ready():
				slot, _ = w.Result()
			default:
				t.Fatalf("waiter %d has not got the slot", w.rank)
			}
		}
		serve(second)
		if ahead := q.lanes.ahead(Work{}); ahead != 1 {
			t.Errorf("new work expects %d waiters ahead of it; want 1", ahead)
		}
		lease.renewal <- nil
		synctest.Wait()
		serve(q.Enqueue(Work{Requeued: true}))
		serve(first)
		serve(third)
		serve(fourth)
	})
}

func TestPassedWaiterExpiresOrFailsWithItsLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := NewBackgroundQueue(nil, 1)
		lease := &manualLease{renewal: make(chan error)}
		withDeadline, noDeadline := q.Enqueue(Work{Lease: lease, Deadline: time.Now().Add(time.Second)}), q.Enqueue(Work{Lease: lease})
		<-withDeadline.Ready()
		lost := errors.New("lost")
		lease.renewal <- lost
		<-noDeadline.Ready()
		if _, isRejected := withDeadline.err.(*Rejection); !isRejected || noDeadline.err != lost || q.Stats().Running != 0 {
			t.Errorf("got %v and %v, with %+v", withDeadline.err, noDeadline.err, q.Stats())
		}
		q.Enqueue(Work{Lease: lease}).Cancel() // Its goroutine must exit.
	})
}
