package outbox

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/rpc"
)

// A call is made once, its result is available, and the same ID means the same call.
func TestOnce(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	a := h.start("a")
	id := a.enqueue("k", &add{N: 5}, rpc.ID("one"))
	if s, err := a.await(id); err != nil || *s != (sum{5, 1}) {
		t.Errorf("%+v, %v", s, err)
	}
	if again := a.enqueue("k", &add{N: 5}, rpc.ID("one")); again != "one" {
		t.Errorf("id %q", again)
	}
	if _, err := addMethod.Enqueue(h.within(), a.box, &add{N: 6}, rpc.Key("k"), rpc.ID("one")); !errors.Is(err, rpc.FailedPrecondition) {
		t.Errorf("other arguments under one id: %v", err)
	}
	if s, err := addMethod.Call(h.within(), a.n, &add{N: 1}, rpc.Key("k")); err != nil || *s != (sum{6, 2}) {
		t.Errorf("an ordinary call: %+v, %v", s, err)
	}
	if _, err := a.await("another"); !errors.Is(err, rpc.NotFound) {
		t.Errorf("an id that nobody has: %v", err)
	}
}

// Accepted calls are made after the directory is opened again, and executed ones are not executed
// again.
func TestReopen(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	a := h.start("a")
	first := a.enqueue("k", &add{N: 1})
	if _, err := a.await(first); err != nil {
		t.Fatal(err)
	}
	a.n.Close() // calls are accepted but cannot be made
	var ids []string
	for i := range 20 {
		ids = append(ids, a.enqueue("k", &add{N: uint64(i)}))
	}
	a.crash()
	a = h.start("a")
	for _, id := range append(ids, first) {
		if _, err := a.await(id); err != nil {
			t.Errorf("%s: %v", id, err)
		}
	}
	if s := h.sumOf(a, "k"); s != (sum{191, 21}) {
		t.Errorf("%+v", s)
	}
	if f := a.box.Recovery(); f.Pending != 20 || f.Done != 1 || f.Oldest.IsZero() {
		t.Errorf("%+v", f)
	}
}

// The same holds after a checkpoint, also if it was made while calls were running.
func TestCheckpoint(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	a := h.start("a")
	var all sync.WaitGroup
	for w := range 8 {
		all.Go(func() {
			for i := range 50 {
				a.enqueue(fmt.Sprint("k", w), &add{N: 1}, rpc.ID(fmt.Sprintf("%d-%d", w, i)))
			}
		})
	}
	for range 5 {
		if err := a.box.Checkpoint(); err != nil {
			t.Fatal(err)
		}
	}
	all.Wait()
	a.crash()
	a = h.start("a")
	for w := range 8 {
		for i := range 50 {
			if _, err := a.await(fmt.Sprintf("%d-%d", w, i)); err != nil {
				t.Fatal(err)
			}
		}
	}
	if s := a.box.Status(); s.Counts.Executed+s.Counts.Duplicates == 0 && s.Done != 400 {
		t.Errorf("%+v", s)
	}
	seen := map[uint32]uint64{}
	for w := range 8 {
		key := fmt.Sprint("k", w)
		seen[a.n.Table().Partition(key)] = h.sumOf(a, key).Sum
	}
	total := uint64(0)
	for _, s := range seen {
		total += s
	}
	if total != 400 {
		t.Errorf("%d effects of 400 calls", total)
	}
}

// A call that is refused for good, or expires, becomes a dead letter with the reason. An operator
// can retry or drop it. Its writes are undone, and it does not hold up other calls.
func TestDeadLetters(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	a := h.start("a")
	refused := a.enqueue("k", &add{N: 1, Fail: "InvalidArgument"})
	expired := a.enqueue("k", &add{N: 2, Fail: "Unavailable"}, rpc.Timeout(300*time.Millisecond))
	after := a.enqueue("k", &add{N: 3})
	if s, err := a.await(after); err != nil || *s != (sum{3, 1}) {
		t.Errorf("%+v, %v", s, err)
	}
	if _, err := a.await(refused); !errors.Is(err, rpc.InvalidArgument) {
		t.Errorf("refused: %v", err)
	}
	if _, err := a.await(expired); !errors.Is(err, rpc.DeadlineExceeded) {
		t.Errorf("expired: %v", err)
	}
	a.crash()
	var log testkit.Log
	h.cfg.Logger = zerolog.New(&log)
	a = h.start("a")
	calls := a.box.List(0, func(info CallInfo) bool { return info.State == "dead" })
	if len(calls) != 2 || calls[0].ID != refused || calls[1].Reason == "" {
		t.Fatalf("%+v", calls)
	}
	if err := a.box.Retry(refused); err != nil {
		t.Error(err)
	}
	if _, err := DecideMethod.Call(t.Context(), a.n, &DecideRequest{ID: expired, Drop: true}, rpc.Peer("a")); err != nil {
		t.Error(err)
	}
	for _, line := range []string{
		`"id":"` + refused + `","method":"test.Add","decision":"retry","message":`,
		`"id":"` + expired + `","method":"test.Add","decision":"drop","by":"member a`,
	} {
		if !strings.Contains(log.String(), line) {
			t.Errorf("no %s in the log:\n%s", line, &log)
		}
	}
	if err := a.box.Drop(after); !errors.Is(err, rpc.FailedPrecondition) {
		t.Errorf("drop of one that is done: %v", err)
	}
	if _, err := a.await(refused); !errors.Is(err, rpc.InvalidArgument) {
		t.Errorf("refused again: %v", err)
	}
	if _, err := a.box.Show(expired); !errors.Is(err, rpc.NotFound) {
		t.Errorf("dropped: %v", err)
	}
	if info, err := a.box.Show(refused); err != nil || len(info.Request) == 0 || info.State != "dead" {
		t.Errorf("%+v, %v", info, err)
	}
}

// A call that a handler enqueues is made if the handler's transaction is committed.
func TestFollow(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	a := h.start("a")
	if _, err := a.await(a.enqueue("k", &add{N: 7, Then: "other"}, rpc.ID("x"))); err != nil {
		t.Fatal(err)
	}
	_, _ = a.await(a.enqueue("k", &add{N: 9, Then: "other", Fail: "NotFound"}, rpc.ID("y")))
	h.until("the call that follows", func() error {
		_, err := a.box.Show("x/1")
		return err
	})
	if _, err := a.await("x/1"); err != nil {
		t.Error(err)
	}
	if _, err := a.box.Show("y/1"); !errors.Is(err, rpc.NotFound) {
		t.Errorf("a call of a transaction that was undone: %v", err)
	}
}

// A directory in use can be inspected but not opened a second time.
func TestReadOnly(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	a := h.start("a")
	id := a.enqueue("k", &add{N: 1})
	if _, err := a.await(id); err != nil {
		t.Fatal(err)
	}
	a.n.Close()
	waits := a.enqueue("k", &add{N: 2})
	if _, err := Open(a.dir, h.cfg); !errors.Is(err, ErrInUse) {
		t.Errorf("opened twice: %v", err)
	}
	looks, err := Open(a.dir, Config{ReadOnly: true})
	if err != nil {
		t.Fatal(err)
	}
	defer looks.Close()
	if s := looks.Status(); s.Pending < 1 || s.Pending+s.Done != 2 || s.LogBytes == 0 || s.Oldest.IsZero() {
		t.Errorf("%+v", s)
	}
	if info, err := looks.Show(waits); err != nil || info.State != "pending" || len(info.Request) == 0 {
		t.Errorf("%+v, %v", info, err)
	}
	if _, err := addMethod.Enqueue(h.within(), looks, &add{}, rpc.Key("k")); !errors.Is(err, rpc.FailedPrecondition) {
		t.Errorf("enqueued: %v", err)
	}
	if err := looks.Start(a.n); !errors.Is(err, ErrConfig) {
		t.Errorf("started: %v", err)
	}
}

// A call that expired long ago may have been executed and forgotten, so it is not retried.
func TestLateRetry(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	h.cfg.Retention = 200 * time.Millisecond
	a := h.start("a")
	id := a.enqueue("k", &add{N: 2, Fail: "Unavailable"}, rpc.Timeout(50*time.Millisecond))
	h.until("the call expires", func() error {
		info, err := a.box.Show(id)
		if err == nil && info.State != "dead" {
			err = errors.New(info.State)
		}
		return err
	})
	h.until("it is long ago", func() error {
		info, err := a.box.Show(id)
		if err == nil && time.Since(info.Expires) < h.cfg.Retention {
			err = errors.New("not yet")
		}
		return err
	})
	if err := a.box.Retry(id); !errors.Is(err, rpc.FailedPrecondition) || !strings.Contains(err.Error(), "long ago") {
		t.Errorf("%v", err)
	}
}

// What an interceptor adds to a call, such as its trace, does not make the call too long.
func TestOnAddHasRoom(t *testing.T) {
	t.Parallel()
	box, err := Open(t.TempDir(), Config{OnAdd: func(_ context.Context, call *rpc.DurableCall) {
		call.Metadata["mesh-trace"] = strings.Repeat("x", 100)
	}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = box.Close() })
	for size, want := range map[int]rpc.Code{maxMetadata - 1: rpc.OK, maxMetadata: rpc.InvalidArgument} {
		m := rpc.Metadata{"k": strings.Repeat("x", size)}
		if _, err := box.Add(t.Context(), rpc.DurableCall{Method: "a.B", Key: "k", Metadata: m}); rpc.CodeOf(err) != want {
			t.Errorf("%d bytes: %v; want %v", size, err, want)
		}
	}
}
