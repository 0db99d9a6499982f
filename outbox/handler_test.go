package outbox

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/rpcspec"
	"github.com/meshnode/meshnode/internal/storage/statestore"
	"github.com/meshnode/meshnode/internal/storage/wal"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// Handlers behind Guard run a duplicate only once, and never two deliveries at the same time.
func TestGuard(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	plain := rpc.NewMethod[add, sum]("test.Plain")
	var mu sync.Mutex
	runs := 0
	n, err := node.New(node.Config{Name: "a", Cluster: h.cluster, Profile: membership.Local})
	if err != nil {
		t.Fatal(err)
	}
	box, err := Open(t.TempDir(), h.cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { n.Close(); _ = box.Close() }()
	plain.Handle(box.Guard(n), func(context.Context, *add) (*sum, error) {
		mu.Lock()
		defer mu.Unlock()
		runs++
		return &sum{Calls: uint64(runs)}, nil
	})
	if err := box.Start(n); err != nil {
		t.Fatal(err)
	}
	if err := box.Start(n); !errors.Is(err, ErrStarted) {
		t.Errorf("started twice: %v", err)
	}
	if err := n.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	head := header{id: "x", expires: time.Now().Add(time.Hour), attempt: 1}
	var all sync.WaitGroup
	for range 8 {
		all.Go(func() {
			h.until("the call", func() error {
				s, err := plain.Call(h.within(), n, &add{}, rpc.Key("k"), rpc.WithMetadata(headerKey, head.text()))
				if err == nil && s.Calls != 1 {
					t.Errorf("%+v", s)
				}
				return err
			})
		})
	}
	all.Wait()
	head.hash[0]++
	if _, err := plain.Call(h.within(), n, &add{}, rpc.Key("k"), rpc.WithMetadata(headerKey, head.text())); !errors.Is(err, rpc.FailedPrecondition) {
		t.Errorf("other arguments: %v", err)
	}
	if s, err := plain.Call(h.within(), n, &add{}, rpc.Key("k")); err != nil || s.Calls != 2 {
		t.Errorf("an ordinary call: %+v, %v", s, err)
	}
}

// The error says whose deadline has passed: the caller's, or one that the handler has set. This
// also holds when the box runs the handler.
func TestWhoseDeadline(t *testing.T) {
	t.Parallel()
	handled, guarded := rpc.NewMethod[string, sum]("late.Handled"), rpc.NewMethod[string, sum]("late.Guarded")
	late := func(ctx context.Context, req *string) (*sum, error) {
		if *req == "heeds" {
			<-ctx.Done()
			return nil, ctx.Err()
		}
		return nil, context.DeadlineExceeded
	}
	h := newHarness(t)
	h.serve = func(m *machine) {
		Handle(m.box, m.n, handled, func(ctx context.Context, _ *Tx, req *string) (*sum, error) { return late(ctx, req) })
		guarded.Handle(m.box.Guard(m.n), late)
	}
	a := h.start("a")
	own, heeds := "own", "heeds"
	for _, m := range []rpc.Method[string, sum]{handled, guarded} {
		h.until(m.Name(), func() error { // the box may not hold the partition yet
			_, err := m.Call(h.within(), a.n, &own, rpc.Key("k"))
			return wantText(err, "DeadlineExceeded: the handler of "+m.Name()+" returned context deadline exceeded")
		})
		_, err := m.Call(h.within(), a.n, &heeds, rpc.Key("k"), rpc.Timeout(5*time.Millisecond))
		if err := wantText(err, "DeadlineExceeded: no answer to "+m.Name()+" within the deadline"); err != nil {
			t.Error(err)
		}
		id, err := m.Enqueue(h.within(), a.box, &own, rpc.Key("k of "+m.Name()))
		if err != nil {
			t.Fatal(err)
		}
		h.until("an attempt at "+m.Name(), func() error {
			info, err := a.box.Show(id)
			if err != nil {
				return err
			}
			return wantText(fmt.Errorf("%s", info.Reason), "the handler of "+m.Name()+" returned context deadline exceeded")
		})
	}
}

func wantText(err error, want string) error {
	if err == nil || !strings.Contains(err.Error(), want) {
		return fmt.Errorf("error %v, want %s", err, want)
	}
	return nil
}

var (
	longMethod  = rpc.NewMethod[string, map[string][]byte]("test.Long")
	longGuarded = rpc.NewMethod[string, map[string][]byte]("test.LongGuarded")
)

// A reply too long to be stored ends its call, because it would be as long the next time.
func TestLongReply(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	h.serve = func(m *machine) {
		reply := map[string][]byte{"long": make([]byte, statestore.MaxValue)}
		Handle(m.box, m.n, longMethod, func(context.Context, *Tx, *string) (*map[string][]byte, error) { return &reply, nil })
		longGuarded.Handle(m.box.Guard(m.n), func(context.Context, *string) (*map[string][]byte, error) { return &reply, nil })
	}
	a := h.start("a")
	for _, m := range []rpc.Method[string, map[string][]byte]{longMethod, longGuarded} {
		id, err := m.Enqueue(h.within(), a.box, nil, rpc.Key("k"))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := m.Await(h.within(), a.box, id); !errors.Is(err, rpc.ResourceExhausted) {
			t.Errorf("%s: %v", m.Name(), err)
		}
	}
}

// The longest request that rpc accepts for a durable call can be stored.
func TestLongestRequest(t *testing.T) {
	t.Parallel()
	for what, most := range map[string]int{"log": wal.DefaultMaxRecord, "state store": statestore.MaxValue} {
		if most != rpcspec.MaxDurable {
			t.Errorf("the %s takes %d bytes, not %d", what, most, rpcspec.MaxDurable)
		}
	}
}
