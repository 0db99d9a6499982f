package outbox

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/rpcspec"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/rpc"
)

// Only members may call the methods that move partitions. A client is refused whatever name it
// gives, even if a member relays its call.
func TestOnlyMembersMovePartitions(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	a, b := h.start("a"), h.start("b")
	h.allHeld(a, b)
	c, err := client.Dial(t.Context(), a.n.Addr().String(), client.Config{ContactOnly: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	for _, to := range []rpc.CallOption{rpc.Any(""), rpc.Peer("a"), rpc.Peer("b")} {
		for _, from := range []string{"", "a", "b", "c"} {
			_, err := whereMethod.Call(t.Context(), c, &whereRequest{From: from, Partitions: []uint64{testUnit(1)}}, to)
			if rpc.CodeOf(err) != rpc.PermissionDenied {
				t.Errorf("where, as %q: %v", from, err)
			}
			_, err = fetchMethod.Call(t.Context(), c, &fetchRequest{From: from, Partitions: []uint64{testUnit(1)}}, to)
			if rpc.CodeOf(err) != rpc.PermissionDenied {
				t.Errorf("take, as %q: %v", from, err)
			}
		}
		if _, err = refuseMethod.Call(t.Context(), c, &moving{1, 1}, to); rpc.CodeOf(err) != rpc.PermissionDenied {
			t.Errorf("refuse: %v", err)
		}
	}
	if _, err := whereMethod.Call(t.Context(), b.n, &whereRequest{From: "b", Partitions: []uint64{testUnit(1)}}, rpc.Peer("a")); err != nil {
		t.Errorf("a member: %v", err)
	}
	_, err = whereMethod.Call(t.Context(), b.n, &whereRequest{From: "a", Partitions: []uint64{testUnit(1)}}, rpc.Peer("a"))
	if rpc.CodeOf(err) != rpc.PermissionDenied {
		t.Errorf("a member for another: %v", err)
	}
}

// The caller of a durable call is the identity that enqueued it, wherever and whenever it is
// executed. The handler also gets the key.
func TestCallerOfDurableCalls(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	type sighting struct {
		caller, ofInfo rpc.Identity
		peer, key      string
	}
	who := rpc.NewMethod[string, string]("test.Who")
	seen := make(chan sighting, 16)
	h.serve = func(m *machine) {
		Handle(m.box, m.n, who, func(ctx context.Context, tx *Tx, then *string) (*string, error) {
			info, _ := rpc.InfoFrom(ctx)
			seen <- sighting{tx.Caller(), info.Caller, info.Peer, tx.Key()}
			if *then == "" {
				return then, nil
			}
			_, err := who.Enqueue(ctx, tx, new(string), rpc.Key(*then), rpc.OnBehalf(rpc.Identity{Name: "child", Role: rpc.RoleCall}))
			if err == nil {
				_, err = who.Enqueue(ctx, tx, new(string), rpc.Key(*then))
			}
			return then, err
		})
	}
	a, b := h.start("a"), h.start("b")
	h.allHeld(a, b)
	here, there := keyOf(a, "a"), keyOf(a, "b")
	self, other := rpc.Identity{Name: "a", Member: true, Role: rpc.RoleAdmin}, rpc.Identity{Name: "b", Member: true, Role: rpc.RoleAdmin}
	c, err := client.Dial(t.Context(), a.n.Addr().String(), client.Config{ContactOnly: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	admin := rpc.Identity{Name: "admin", Verified: true, Role: rpc.RoleAdmin}
	for _, key := range []string{here, there} {
		for what, one := range map[string]struct {
			enqueue func() error
			want    rpc.Identity
		}{
			"the node": {func() error { return errOf(who.Enqueue(t.Context(), a.box, new(string), rpc.Key(key))) }, self},
			"for somebody": {func() error {
				return errOf(who.Enqueue(t.Context(), a.box, new(string), rpc.Key(key), rpc.OnBehalf(rpc.Identity{Name: "x", Member: true})))
			}, rpc.Identity{Name: "x", Member: true, Role: rpc.RoleCall}},
			"a client": {func() error {
				return errOf(EnqueueMethod.Call(t.Context(), c, &EnqueueRequest{Method: who.Name(), Key: key, Body: []byte{0xa0}}))
			}, rpc.Identity{Role: rpc.RoleAdmin}},
			"a member by its box": {func() error {
				return errOf(EnqueueMethod.Call(t.Context(), b.n, &EnqueueRequest{Method: who.Name(), Key: key, Body: []byte{0xa0}}, rpc.Peer("a")))
			}, other},
			"a gateway": {func() error {
				return errOf(EnqueueMethod.Call(t.Context(), b.n, &EnqueueRequest{Method: who.Name(), Key: key, Body: []byte{0xa0}}, rpc.Peer("a"), rpc.OnBehalf(admin)))
			}, rpc.Identity{Name: "admin", Role: rpc.RoleAdmin}}, // not verified, because there is no TLS
		} {
			if err := one.enqueue(); err != nil {
				t.Fatalf("%s: %v", what, err)
			}
			if got, want := receive(t, seen), (sighting{one.want, one.want, "a", key}); got != want {
				t.Errorf("%s: %+v, want %+v", what, got, want)
			}
		}
	}
	if _, err := who.Enqueue(t.Context(), a.box, &there, rpc.Key(here), rpc.OnBehalf(rpc.Identity{Name: "parent", Role: rpc.RoleCall})); err != nil {
		t.Fatal(err)
	}
	for _, want := range []sighting{
		{rpc.Identity{Name: "parent", Role: rpc.RoleCall}, rpc.Identity{Name: "parent", Role: rpc.RoleCall}, "a", here},
		{rpc.Identity{Name: "child", Role: rpc.RoleCall}, rpc.Identity{Name: "child", Role: rpc.RoleCall}, "a", there},
		{self, self, "a", there}, // calls enqueued by a handler belong to its node
	} {
		if got := receive(t, seen); got != want {
			t.Errorf("%+v, want %+v", got, want)
		}
	}
	if _, err := who.Call(t.Context(), c, new(string), rpc.Key(there)); err != nil {
		t.Fatal(err)
	}
	if got, want := receive(t, seen), (sighting{ofInfo: rpc.Identity{Role: rpc.RoleAdmin}, caller: rpc.Identity{Role: rpc.RoleAdmin}, peer: "a", key: there}); got != want {
		t.Errorf("an ordinary call: %+v, want %+v", got, want)
	}
}

// The identity that enqueued a call is stored on disk with it.
func TestCallerOutlivesTheProcess(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	box, err := Open(dir, Config{})
	if err != nil {
		t.Fatal(err)
	}
	admin := rpc.Identity{Name: "admin", Verified: true, Role: rpc.RoleAdmin}
	if _, err := addMethod.Enqueue(t.Context(), box, &add{N: 1}, rpc.Key("k"), rpc.ID("x"), rpc.OnBehalf(admin)); err != nil {
		t.Fatal(err)
	}
	for _, checkpoint := range []bool{false, true} {
		if checkpoint {
			if err := box.Checkpoint(); err != nil {
				t.Fatal(err)
			}
		}
		if err := box.Close(); err != nil {
			t.Fatal(err)
		}
		if box, err = Open(dir, Config{}); err != nil {
			t.Fatal(err)
		}
		if got, err := box.Show("x"); err != nil || got.Caller != "client admin" {
			t.Errorf("enqueued by %q, %v", got.Caller, err)
		}
	}
	if err := box.Close(); err != nil {
		t.Fatal(err)
	}
}

// A client cannot pretend to deliver a durable call.
func TestOnlyNodesDeliver(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	a, b := h.start("a"), h.start("b")
	h.allHeld(a, b)
	c, err := client.Dial(t.Context(), a.n.Addr().String(), client.Config{ContactOnly: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	head := header{id: "order-17", hash: hash{1}, expires: time.Now().Add(time.Hour), attempt: 1}
	for _, key := range []string{keyOf(a, "a"), keyOf(a, "b")} {
		_, err := addMethod.Call(t.Context(), c, &add{N: 1}, rpc.Key(key), rpc.WithMetadata(headerKey, head.text()))
		if rpc.CodeOf(err) != rpc.InvalidArgument {
			t.Errorf("through a node: %v", err)
		}
	}
	_, _, err = headerOf(&rpc.Info{Metadata: rpc.Metadata{headerKey: head.text()}})
	if rpc.CodeOf(err) != rpc.PermissionDenied {
		t.Errorf("by a client itself: %v", err)
	}
	if _, err := addMethod.Enqueue(t.Context(), a.box, &add{}, rpc.Key(strings.Repeat("k", rpcspec.MaxKey+1))); rpc.CodeOf(err) != rpc.InvalidArgument {
		t.Errorf("a key that is too long: %v", err)
	}
}

// keyOf returns a key that a node owns.
func keyOf(m *machine, owner string) string {
	for i := 0; ; i++ {
		key := fmt.Sprint("key-", i)
		if _, name := m.n.Table().Lookup(key); name == owner {
			return key
		}
	}
}

func receive[T any](t *testing.T, from <-chan T) (v T) {
	t.Helper()
	select {
	case v = <-from:
	case <-time.After(patience):
		t.Error("no handler ran")
	}
	return v
}

// errOf returns the error of a call and drops its reply.
func errOf[T any](_ T, err error) error { return err }

// TestIDFrom reads the ID in handlers of each kind, for durable and for ordinary calls.
func TestIDFrom(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	type seen struct {
		id      string
		durable bool
	}
	got := make(chan seen, 1)
	look := func(ctx context.Context) (*sum, error) {
		id, durable := IDFrom(ctx)
		got <- seen{id, durable}
		return &sum{}, nil
	}
	transactional := rpc.NewMethod[add, sum]("test.Transactional")
	h.serve = func(m *machine) {
		charge.Handle(m.n, func(ctx context.Context, _ *add) (*sum, error) { return look(ctx) })
		guarded.Handle(m.box.Guard(m.n), func(ctx context.Context, _ *add) (*sum, error) { return look(ctx) })
		Handle(m.box, m.n, transactional, func(ctx context.Context, _ *Tx, _ *add) (*sum, error) { return look(ctx) })
	}
	a := h.start("a")
	h.allHeld(a)
	for _, m := range []rpc.Method[add, sum]{charge, guarded, transactional} {
		id, err := m.Enqueue(h.within(), a.box, &add{}, rpc.Key("k"), ID("order-17 "+m.Name()))
		if err != nil {
			t.Fatal(err)
		}
		if s := <-got; s != (seen{id, true}) {
			t.Errorf("%s: %+v, want %s", m.Name(), s, id)
		}
		if _, err := m.Await(h.within(), a.box, id); err != nil {
			t.Error(err)
		}
		if _, err := m.Call(h.within(), a.n, &add{}, rpc.Key("k")); err != nil {
			t.Error(err)
		}
		if s := <-got; s != (seen{}) {
			t.Errorf("an ordinary call of %s: %+v", m.Name(), s)
		}
	}
	forged := header{id: "order-17"}
	ctx, _ := rpc.WithInfo(t.Context(), rpc.Info{Metadata: rpc.Metadata{headerKey: forged.text()}})
	if id, durable := IDFrom(ctx); id != "" || durable {
		t.Errorf("of a client: %q, %v", id, durable)
	}
	if id, durable := IDFrom(t.Context()); id != "" || durable {
		t.Errorf("outside of a handler: %q, %v", id, durable)
	}
}
