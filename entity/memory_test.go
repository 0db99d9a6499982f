package entity_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/internal/checks/faultstore"
	"github.com/meshnode/meshnode/internal/base/membudget"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/control/extension"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/rpc"
)

// Sizes are in bytes.
const (
	memoryLimit = 4 << 20
	blobBytes   = 20 << 10
)

// blobEdit is the request of blobKind.edit. Sizes are in bytes. A negative one removes the row or the timer, and
// 0 changes nothing.
type blobEdit struct {
	State, Row, Timer, Event int
	Delete                   bool
}

// blobKind is a kind whose entities have the size that their callers choose.
type blobKind struct {
	edit entity.Method[string, blobEdit, int]
	size entity.Query[string, struct{}, int] // of the state and the row
	runs atomic.Int64                        // of edit
}

// addBlobKind makes the nodes that h starts from now on serve another kind.
func addBlobKind(h *harness, name string, opts ...entity.Option) *blobKind {
	kind := entity.New[string](name, opts...)
	rows := entity.NewMap[string](kind, "rows")
	events := entity.NewEvents[string](kind)
	ignore := entity.NewMethod[string, struct{}](kind, "Ignore")
	b := &blobKind{edit: entity.NewMethod[blobEdit, int](kind, "Edit"), size: entity.NewQuery[struct{}, int](kind, "Size")}
	text := func(bytes int) string { return strings.Repeat("x", bytes) }

	edit := func(ctx *entity.Context, state *string, e *blobEdit) (_ *int, err error) {
		b.runs.Add(1)
		before := len(*state)
		switch {
		case e.State > 0:
			*state = text(e.State)
		case e.Row > 0:
			err = rows.Set(ctx, "row", text(e.Row))
		case e.Row < 0:
			err = rows.Delete(ctx, "row")
		case e.Timer > 0:
			err = ignore.SetTimer(ctx, "timer", entity.After(time.Minute), new(text(e.Timer)))
		case e.Timer < 0:
			ctx.CancelTimer("timer")
		case e.Event > 0:
			err = events.Publish(ctx, new(text(e.Event)))
		case e.Delete:
			ctx.Delete()
		}
		return &before, err
	}
	others := h.extra
	h.extra = func(n *node.Node) {
		if others != nil {
			others(n)
		}
		b.edit.Handle(h.host, edit)
		ignore.Handle(h.host, func(*entity.Context, *string, *string) (*struct{}, error) { return new(struct{}), nil })
		b.size.Handle(h.host, func(ctx *entity.Context, state *string, _ *struct{}) (*int, error) {
			row, _, err := rows.Get(ctx, "row")
			return new(len(*state) + len(row)), err
		})
	}
	return b
}

func (b *blobKind) try(n *node.Node, key any, e blobEdit) error {
	_, err := b.edit.Call(context.Background(), n, fmt.Sprint(key), &e, rpc.Timeout(time.Minute))
	return err
}

func (b *blobKind) must(t *testing.T, n *node.Node, key any, e blobEdit) {
	t.Helper()
	if err := b.try(n, key, e); err != nil {
		t.Fatalf("%+v of %v: %v", e, key, err)
	}
}

func (b *blobKind) wantSize(t *testing.T, n *node.Node, key any, want int) {
	t.Helper()
	if size, err := b.size.Call(t.Context(), n, fmt.Sprint(key), nil); err != nil || *size != want {
		t.Fatalf("the size of %v is %v, %v; want %d", key, size, err, want)
	}
}

// fill creates in-memory entities from the key 0 on, until one is refused. It returns their number.
func (b *blobKind) fill(t *testing.T, n *node.Node) int {
	t.Helper()
	for key := range 3 * memoryLimit / blobBytes {
		if err := b.try(n, key, blobEdit{State: blobBytes}); entity.IsMemoryFull(err) {
			return key
		} else if err != nil {
			t.Fatal(err)
		}
	}
	t.Fatal("no entity was refused")
	return 0
}

func withMemoryLimit(cfg *node.Config) { cfg.Limits.Memory = memoryLimit }

func usageOf(n *node.Node, consumer membudget.Consumer) membudget.Usage {
	for _, u := range extension.Of(n).Memory.Usage() {
		if u.Consumer == consumer {
			return u
		}
	}
	panic(consumer)
}

func cachedBytes(n *node.Node) int64 {
	return usageOf(n, membudget.States).Used + usageOf(n, membudget.Rows).Used + usageOf(n, membudget.Events).Used
}

// The states, rows and events of all kinds share one bound, and what was evicted is loaded again.
func TestCachesStayWithinTheMemoryLimit(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		const keys = memoryLimit / blobBytes
		h := newDurableHarness(t)
		kinds := []*blobKind{addBlobKind(h, "first"), addBlobKind(h, "second")}
		n := h.Start("a", withMemoryLimit)
		h.deposit(n, "idle", 1)
		for key := range keys {
			for _, b := range kinds {
				b.must(t, n, key, blobEdit{State: blobBytes})
				b.must(t, n, key, blobEdit{Row: blobBytes})
				b.must(t, n, key, blobEdit{Event: blobBytes})
				b.wantSize(t, n, key, 2*blobBytes)
			}
			if used := cachedBytes(n); used > memoryLimit/2 {
				t.Fatalf("the caches have %d bytes after %d keys", used, key)
			}
		}
		for _, consumer := range []membudget.Consumer{membudget.States, membudget.Rows, membudget.Events} {
			if u := usageOf(n, consumer); u.Evictions < keys || u.Used < memoryLimit/8 {
				t.Errorf("%+v; want many evictions, and about a third of the share", u)
			}
		}
		if metric(n, "") != 1 {
			t.Error("the large kinds have displaced the one entity of a small one")
		}
		for key := range keys {
			kinds[0].wantSize(t, n, key, 2*blobBytes)
		}

		time.Sleep(11 * time.Minute)
		for _, consumer := range []membudget.Consumer{membudget.States, membudget.Events, membudget.Commits} {
			if u := usageOf(n, consumer); u.Used != 0 {
				t.Errorf("%+v after all have expired", u)
			}
		}
	})
}

// A call that waits for its commit holds its own copy of the state, so a slow store must not get many of them.
func TestUncommittedStatesAreBounded(t *testing.T) {
	for name, keys := range map[string]int{"hot key": 1, "many keys": 50} {
		t.Run(name, func(t *testing.T) {
			testcluster.Run(t, func(t *testing.T) {
				const calls = 50
				h := newDurableHarness(t)
				b := addBlobKind(h, "blob")
				n := h.Start("a", withMemoryLimit)
				for key := range keys {
					b.must(t, n, key, blobEdit{State: 1})
				}

				b.runs.Store(0)
				h.faults.Set(faultstore.Faults{Stalled: true})
				var wg sync.WaitGroup
				for i := range calls {
					wg.Go(func() {
						if err := b.try(n, i%keys, blobEdit{State: blobBytes + i}); err != nil {
							t.Error(err)
						}
					})
					time.Sleep(10 * time.Millisecond)
				}
				if runs := b.runs.Load(); runs < 2 || runs*blobBytes > usageOf(n, membudget.Commits).Share {
					t.Errorf("%d calls have run while the store was stalled", runs)
				}

				h.faults.Set(faultstore.Faults{})
				wg.Wait()
				if u := usageOf(n, membudget.Commits); u.Used != 0 {
					t.Errorf("%+v after all commits", u)
				}
			})
		})
	}
}

func TestRolledBackCallsReleaseTheirMemory(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		h := newDurableHarness(t)
		b := addBlobKind(h, "blob")
		n := h.Start("a", withMemoryLimit)
		b.must(t, n, "key", blobEdit{State: 1})
		h.faults.Set(faultstore.Faults{PartialCommit: 0.5})
		for i := range 20 {
			b.must(t, n, "key", blobEdit{State: blobBytes + i})
		}
		if u := usageOf(n, membudget.Commits); u.Used != 0 {
			t.Errorf("%+v after all commits", u)
		}
	})
}

func TestFullNodeRefusesOnlyGrowth(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		h := newHarness(t)
		b := addBlobKind(h, "blob", entity.InMemory())
		n := h.Start("a", withMemoryLimit)
		b.must(t, n, "row", blobEdit{Row: 2 * blobBytes})
		b.must(t, n, "timer", blobEdit{Timer: 2 * blobBytes})
		count := b.fill(t, n)
		if u := usageOf(n, membudget.InMemory); u.Used > u.Share || int64(count*blobBytes) < u.Share*9/10 {
			t.Errorf("%+v with %d entities", u, count)
		}

		for _, growth := range []blobEdit{{State: 3 * blobBytes}, {Row: 2 * blobBytes}, {Timer: 2 * blobBytes}} {
			if err := b.try(n, 0, growth); !entity.IsMemoryFull(err) {
				t.Errorf("%+v: %v", growth, err)
			}
			b.wantSize(t, n, 0, blobBytes)
		}
		var text strings.Builder
		_ = n.WriteMetrics(&text)
		if want := `meshnode_entities_memory_full_total{kind="blob"} 4`; !strings.Contains(text.String(), want) {
			t.Errorf("the metrics lack %s", want)
		}

		b.must(t, n, "row", blobEdit{Row: 2*blobBytes - 1})
		b.must(t, n, "timer", blobEdit{Timer: 2*blobBytes - 1})
		b.must(t, n, 0, blobEdit{State: blobBytes - 1})
		b.must(t, n, "row", blobEdit{Row: -1})
		b.must(t, n, "new", blobEdit{State: blobBytes})

		for _, key := range []string{"row", "new"} {
			b.must(t, n, key, blobEdit{Delete: true})
		}
		for key := range count {
			b.must(t, n, key, blobEdit{Delete: true})
		}
		time.Sleep(2 * time.Minute)
		if u := usageOf(n, membudget.InMemory); u.Used > 1<<10 {
			t.Errorf("%+v for one empty entity whose timer has fired", u)
		}
	})
}

// A node accepts all entities of a member that leaves, reports that it is over its share, and keeps serving its
// durable kinds. It recovers when another member takes some.
func TestHandoffExceedsTheMemoryLimit(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		h := newDurableHarness(t)
		b := addBlobKind(h, "blob", entity.InMemory())
		durable := addBlobKind(h, "stored")
		n := h.Start("a", withMemoryLimit)
		for key := range memoryLimit / blobBytes {
			durable.must(t, n, key, blobEdit{State: blobBytes})
		}
		h.Start("b", withMemoryLimit)
		h.Agree()
		count := b.fill(t, n)
		wantOverMemory(t, n, false)

		if err := h.Stop("b"); err != nil {
			t.Fatal(err)
		}
		h.Agree()
		for key := range count {
			b.wantSize(t, n, key, blobBytes)
		}
		wantOverMemory(t, n, true)
		if ready, why := n.Healthy(); !ready {
			t.Errorf("the node is not ready: %s", why)
		}
		if err := b.try(n, 0, blobEdit{State: blobBytes + 1}); !entity.IsMemoryFull(err) {
			t.Errorf("growth: %v", err)
		}
		b.must(t, n, 0, blobEdit{State: blobBytes - 1})

		time.Sleep(2 * time.Second)
		if used := cachedBytes(n); used > memoryLimit/16 || used < memoryLimit/32 {
			t.Errorf("the caches have %d bytes; want their minimum of %d", used, memoryLimit/16)
		}
		durable.must(t, n, 0, blobEdit{State: 1})

		other := h.Start("c")
		h.Agree()
		for key := 1; key < count; key++ {
			b.wantSize(t, n, key, blobBytes)
		}
		if here, there := usageOf(n, membudget.InMemory), usageOf(other, membudget.InMemory); here.Used+there.Used > int64(count*(blobBytes+1<<10)) {
			t.Errorf("%+v and %+v for %d entities", here, there, count)
		}
	})
}

func wantOverMemory(t *testing.T, n *node.Node, want bool) {
	t.Helper()
	reply, err := admin.Members.Call(t.Context(), n, &admin.MembersRequest{Check: true}, rpc.Peer(n.Name()))
	if err != nil || reply.Members[0].OverMemory != want {
		t.Errorf("the members are %+v, %v; want OverMemory %v", reply, err, want)
	}
}
