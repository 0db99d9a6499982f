package mux

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/memnet"
)

// TestCanceledWaiterPassesItsTurn checks that callers that wait with large bodies behind a peer
// that does not read give up in time. A caller that gives up must not lose the turn of another one:
// the rest continue when the peer reads again.
func TestCanceledWaiterPassesItsTurn(t *testing.T) {
	l := &harness{t, memnet.New(1000)}
	h := l.host(Config{Name: "b", Handler: echo{}})
	c := l.dial(l.endpoint(Config{Name: "a"}), h)
	far := h.far(t)
	hold := make(chan struct{})
	far.server.calls.mu.Lock() // the peer's reader stops at the next call
	go func() { <-hold; far.server.calls.mu.Unlock() }()
	const callers = 40
	body := make([]byte, 60<<10)
	var waiting, hasty []<-chan answer
	for i := range callers {
		req := &Request{Method: "echo", Body: body}
		if i%2 == 0 {
			req.Deadline = time.Now().Add(50 * time.Millisecond)
			hasty = append(hasty, goCall(context.Background(), c, req))
		} else {
			waiting = append(waiting, goCall(context.Background(), c, req))
		}
	}
	for _, ch := range hasty {
		if a := receive(t, "end of a call with a deadline", ch); !errors.Is(a.err, context.DeadlineExceeded) {
			t.Errorf("a call with a deadline ended by %v", a.err)
		}
	}
	close(hold)
	for _, ch := range waiting {
		same(t, "answer", receive(t, "answer", ch), answer{})
	}
	c.out.mu.Lock()
	defer c.out.mu.Unlock()
	same(t, "waiting", c.out.turns.any(), false)
}

func TestTurnQueueWakesOneWaiterAtATime(t *testing.T) {
	var q turnQueue
	waiters := []chan struct{}{q.add(), q.add(), q.add(), q.add()}
	expectWoken := func(after string, want ...int) {
		t.Helper()
		var got []int
		for i, turn := range waiters {
			if len(turn) > 0 {
				<-turn
				got = append(got, i)
			}
		}
		if !slices.Equal(got, want) {
			t.Fatalf("after %s: woke %v; want %v", after, got, want)
		}
	}
	q.wakeNext()
	q.wakeNext()
	expectWoken("two flushes", 0)
	q.remove(waiters[1])
	expectWoken("a queued waiter gave up")
	q.remove(waiters[0])
	expectWoken("the woken waiter gave up", 2)
	q.woken = false
	q.wakeNext()
	expectWoken("the woken waiter resumed", 3)
}
