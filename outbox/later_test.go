package outbox

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/rpc"
)

// soon is how long the calls of these tests wait. It is long enough for a node to start meanwhile.
const soon = 1500 * time.Millisecond

// beforeDue runs a test that has to do something before its calls are due. The test returns false
// if the machine was too slow for that, and then runs again with calls that wait twice as long.
func beforeDue(t *testing.T, test func(t *testing.T, wait time.Duration) (inTime bool)) {
	for wait, inTime := soon, false; !inTime && !t.Failed(); wait *= 2 {
		if wait > patience {
			t.Fatalf("not even %v were enough", wait/2)
		}
		t.Run(wait.String(), func(t *testing.T) { inTime = test(t, wait) })
	}
}

// waits fails the test unless a call waits for its time.
func (m *machine) waits(id string, due time.Time) {
	m.h.Helper()
	info := m.show(id)
	if time.Now().Before(due) && (info.State != "later" || info.Attempts != 0 || info.MayHaveRun || !strings.HasPrefix(info.Reason, "due at 20")) {
		m.h.Errorf("before %v: %+v", due, info)
	}
	if late := info.Due.Sub(due); late < 0 || late > time.Second || info.Expires.Sub(info.Due) != m.h.cfg.Expire {
		m.h.Errorf("it is due at %v and expires at %v; want %v and %v later", info.Due, info.Expires, due, m.h.cfg.Expire)
	}
}

// arrives waits for the end of a call, which must not come before its time.
func (m *machine) arrives(id string, due time.Time) {
	m.h.Helper()
	if got, err := m.await(id); err != nil || time.Now().Before(due) {
		m.h.Errorf("%v before its time: %+v, %v", time.Until(due), got, err)
	}
}

// A call is made when it is due, not earlier, and holds up no other. That is also so after a crash
// or a restart, with the call in the log or in a checkpoint.
func TestNotBefore(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	h.cfg.Expire = time.Hour
	a := h.start("a")
	due := time.Now().Add(soon)
	ids := []string{a.enqueue("k", &add{N: 1}, rpc.NotBefore(due))}
	if err := a.box.Checkpoint(); err != nil {
		t.Fatal(err)
	}
	ids = append(ids, a.enqueue("k", &add{N: 2}, rpc.NotBefore(due)))
	if _, err := a.await(a.enqueue("k", &add{N: 10}, rpc.NotBefore(time.Now().Add(-time.Hour)))); err != nil {
		t.Error(err)
	}
	for _, end := range []func(){a.crash, a.leave} {
		if s := a.box.Status(); time.Now().Before(due) && (s.Pending != 0 || s.Later != 2 || s.Blocked != 0 || !s.Oldest.IsZero()) {
			t.Errorf("%+v", s)
		}
		for _, id := range ids {
			a.waits(id, due)
		}
		end()
		a = h.start("a")
	}
	for _, id := range ids {
		a.arrives(id, due)
	}
	if got := h.sumOf(a, "k"); got.Sum != 13 || got.Calls != 3 {
		t.Errorf("%+v", got)
	}
}

// A call that waits for its time can be cancelled. Retry lets it wait again.
func TestCancelLater(t *testing.T) {
	t.Parallel()
	beforeDue(t, cancelLater)
}

func cancelLater(t *testing.T, wait time.Duration) bool {
	h := newHarness(t)
	h.cfg.Expire = time.Hour
	a := h.start("a")
	due := time.Now().Add(wait)
	id := a.enqueue("k", &add{N: 1}, rpc.NotBefore(due))
	for range 2 {
		info, err := a.box.Cancel(h.within(), id)
		if time.Now().After(due) {
			return false
		}
		if err != nil || info.State != "dead" || info.MayHaveRun {
			t.Fatalf("%+v, %v", info, err)
		}
		if s := a.box.Status(); s.Pending != 0 || s.Later != 0 || s.Dead != 1 {
			t.Errorf("%+v", s)
		}
		if err := a.box.Retry(id); err != nil {
			t.Fatal(err)
		}
		a.waits(id, due)
	}
	a.arrives(id, due)
	return true
}

// When a node leaves whose disk will not come back, other boxes take its calls that are not due
// yet, with their callers and metadata.
func TestLaterOutlivesItsNode(t *testing.T) {
	t.Parallel()
	beforeDue(t, laterOutlivesItsNode)
}

func laterOutlivesItsNode(t *testing.T, wait time.Duration) bool {
	h := newHarness(t)
	h.cfg.Expire, h.cfg.Ephemeral = time.Hour, true
	a := h.start("a")
	b := h.start("b")
	h.until("both are members", func() error {
		if n := a.n.Table().Len() + b.n.Table().Len(); n != 4 {
			return fmt.Errorf("%d members", n)
		}
		return nil
	})
	due := time.Now().Add(wait)
	var ids []string
	for i := range 100 {
		opts := []rpc.CallOption{rpc.NotBefore(due), ID(fmt.Sprint("reminder-", i))}
		if i%2 == 0 {
			opts = append(opts, rpc.OnBehalf(rpc.Identity{Name: "alice"}))
		}
		ids = append(ids, a.enqueue(fmt.Sprint("k", i), &add{N: 1}, opts...))
	}
	if a.leave(); time.Now().After(due) {
		return false
	}
	for i, id := range ids {
		b.waits(id, due)
		if info := b.show(id); strings.Contains(info.Caller, "alice") != (i%2 == 0) {
			t.Errorf("%s is a call of %q", id, info.Caller)
		}
	}
	for _, id := range ids {
		b.arrives(id, due)
	}
	a = h.start("a")
	if s := a.box.Status(); s.Pending != 0 || s.Dead != 0 {
		t.Errorf("what was passed on is back: %+v", s)
	}
	return true
}

// Handlers and clients can enqueue calls for later.
func TestLaterFromElsewhere(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	remind := rpc.NewMethod[add, string]("test.Remind")
	h.serve = func(m *machine) {
		Handle(m.box, m.n, remind, func(ctx context.Context, tx *Tx, req *add) (*string, error) {
			id, err := addMethod.Enqueue(ctx, tx, req, rpc.Key("k"), rpc.NotBefore(time.Now().Add(soon)))
			if err == nil && req.Fail != "" {
				err = rpc.Errorf(rpc.NotFound, "as asked")
			}
			return &id, err
		})
	}
	a := h.start("a")
	due := time.Now().Add(soon)
	if _, err := remind.Call(h.within(), a.n, &add{N: 100, Fail: "NotFound"}, rpc.Key("k")); rpc.CodeOf(err) != rpc.NotFound {
		t.Fatal(err)
	}
	id, err := remind.Call(h.within(), a.n, &add{N: 1}, rpc.Key("k"))
	if err != nil {
		t.Fatal(err)
	}
	c, err := client.Dial(t.Context(), a.n.Addr().String(), client.Config{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	queue := Remote(c)
	ofClient, err := addMethod.Enqueue(h.within(), queue, &add{N: 10}, rpc.Key("k"), rpc.NotBefore(due))
	if err != nil {
		t.Fatal(err)
	}
	if got, err := addMethod.Await(h.within(), queue, ofClient); err != nil || time.Now().Before(due) {
		t.Errorf("%v before its time: %+v, %v", time.Until(due), got, err)
	}
	h.until("the call is in the log", func() error { _, err := a.box.Show(*id); return err })
	a.arrives(*id, due)
	if got := h.sumOf(a, "k"); got.Sum != 11 {
		t.Errorf("%+v", got)
	}
	if _, err := addMethod.Call(h.within(), a.n, &add{}, rpc.Key("k"), rpc.NotBefore(due)); rpc.CodeOf(err) != rpc.InvalidArgument {
		t.Errorf("an ordinary call for later: %v", err)
	}
}

// A call for a time that never comes is not made, also if a client has enqueued it.
func TestNeverDue(t *testing.T) {
	t.Parallel()
	a := newHarness(t).start("a")
	c, err := client.Dial(t.Context(), a.n.Addr().String(), client.Config{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	id, err := addMethod.Enqueue(a.h.within(), Remote(c), &add{N: 1}, rpc.Key("k"), rpc.NotBefore(time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC)))
	if err != nil {
		t.Fatal(err)
	}
	if info := a.show(id); info.State != laterState || info.Due.Before(time.Now().AddDate(200, 0, 0)) {
		t.Errorf("%+v", info)
	}
}

// While a node passes its calls on, somebody lists them, and one of the others does not answer.
func TestPassOnInTrouble(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	h.cfg.Ephemeral = true
	h.node = func(cfg *node.Config) { cfg.Limits.ProbeTimeout = patience } // a slow b is not passed by
	a, b := h.start("a"), h.start("b")
	h.node = func(cfg *node.Config) {
		cfg.Interceptors.Server = []rpc.ServerInterceptor{func(ctx context.Context, info *rpc.Info, req any, next rpc.ServerHandler) (any, error) {
			if info.Method == EnqueueMethod.Name() { // its disk hangs
				<-ctx.Done()
				return nil, ctx.Err()
			}
			return next(ctx, req)
		}}
	}
	c := h.start("c")
	h.until("all are members", func() error {
		if n := a.n.Table().Len() + b.n.Table().Len() + c.n.Table().Len(); n != 9 {
			return fmt.Errorf("%d members", n)
		}
		return nil
	})
	const calls = 1000
	ended := make(chan error, calls)
	for i := range calls {
		go func() {
			_, err := addMethod.Enqueue(h.Context(), a.box, &add{N: 1}, rpc.Key(fmt.Sprint("k", i)), rpc.NotBefore(time.Now().Add(time.Hour)))
			ended <- err
		}()
	}
	for range calls {
		if err := <-ended; err != nil {
			t.Fatal(err)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	listed := make(chan struct{})
	go func() {
		defer close(listed)
		for ctx.Err() == nil {
			a.box.List(0, nil)
			<-time.After(time.Millisecond) // with one processor, the calls to b would time out
		}
	}()
	box := a.box
	a.leave()
	cancel()
	<-listed
	if n := b.box.Status().Later; n < calls/4 {
		t.Errorf("b has %d of %d calls, though it owns about half of the keys now; %+v", n, calls, box.Status())
	}
}
