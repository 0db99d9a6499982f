package entity_test

import (
	"context"
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/rpc"
)

// Counter is the smallest entity.
type Counter struct{ N int }

var (
	counters = entity.New[Counter]("counter", entity.InMemory())
	bump     = entity.NewMethod[int, int](counters, "Bump")
	plain    = rpc.NewMethod[int, int]("plain.Bump")
)

// BenchmarkCall compares calls of 10,000 entities at another node with typed calls by the same
// keys.
func BenchmarkCall(b *testing.B) {
	h := newHarness(b)
	h.Setup = func(n *node.Node) {
		bump.Handle(entity.NewHost(n), func(_ *entity.Context, c *Counter, by *int) (*int, error) { c.N += *by; return &c.N, nil })
		plain.Handle(n, func(_ context.Context, by *int) (*int, error) { return by, nil })
	}
	nodes := []*node.Node{h.Start("a"), h.Start("b")}
	h.Agree()
	var keys []string
	for i := 0; len(keys) < 10_000; i++ {
		if _, owner := nodes[0].TableOf("counter").Lookup(fmt.Sprint(i)); owner == "b" {
			keys = append(keys, fmt.Sprint(i))
		}
	}
	client, err := client.Dial(b.Context(), nodes[0].Addr().String(), client.Config{})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(client.Close)
	one := 1
	for name, call := range map[string]func(key string) error{
		"client": func(key string) error { _, err := bump.Call(b.Context(), client, key, &one); return err },
		"typed":  func(key string) error { _, err := plain.Call(b.Context(), nodes[0], &one, rpc.Key(key)); return err },
		"entity": func(key string) error { _, err := bump.Call(b.Context(), nodes[0], key, &one); return err },
	} {
		for _, callers := range []int{1, 64} {
			b.Run(fmt.Sprintf("%s/c=%d", name, callers), func(b *testing.B) {
				b.ReportAllocs()
				b.SetParallelism((callers + runtime.GOMAXPROCS(0) - 1) / runtime.GOMAXPROCS(0))
				b.RunParallel(func(pb *testing.PB) {
					for i := 0; pb.Next(); i++ {
						if err := call(keys[i%len(keys)]); err != nil {
							b.Error(err)
						}
					}
				})
			})
		}
	}
}

// BenchmarkAuthorize reports the time of a user's call to a durable kind with Authorize, relative to one without.
// The store is in memory.
func BenchmarkAuthorize(b *testing.B) {
	h := newHarness(b)
	shared := store.NewMemory()
	guarded := entity.New[Wallet]("guarded")
	methods := []entity.Method[Wallet, none, int]{
		entity.NewMethod[none, int](entity.New[Wallet]("open"), "Add"),
		entity.NewMethod[none, int](guarded, "Add"),
	}
	h.Setup = func(n *node.Node) {
		host := entity.NewHost(n, entity.WithStore(shared), entity.UserStorage(1<<30))
		for _, add := range methods {
			add.Handle(host, func(_ *entity.Context, w *Wallet, _ *none) (*int, error) {
				w.Roles = map[string]string{"alice": "member", "bob": "invited"}
				w.Balance++
				return &w.Balance, nil
			})
		}
		entity.NewQuery[entity.Access, bool](guarded, "Authorize").Handle(host, func(ctx *entity.Context, w *Wallet, a *entity.Access) (*bool, error) {
			return new(!a.Exists || w.Roles[ctx.Caller().Name] == "member"), nil
		})
		_ = n.SetPolicy(node.Rule{Users: true, Methods: []string{"open.Add", "guarded.Add"}, Keys: []string{"*"}}) // Otherwise the calls fail.
	}
	n := h.Start("a")
	h.Start("b")
	h.Agree()
	alice := rpc.OnBehalf(rpc.Identity{Name: "alice", Role: rpc.RoleUser})
	var took [2]time.Duration
	for i := 0; b.Loop(); i++ {
		which := i / 100 % 2
		began := time.Now()
		if _, err := methods[which].Call(b.Context(), n, fmt.Sprint(i%100), nil, alice); err != nil {
			b.Fatal(err)
		}
		took[which] += time.Since(began)
	}
	b.ReportMetric(float64(took[1])/float64(took[0]), "ratio")
}

// BenchmarkMemory reports what an idle entity takes beside its state, with a million of them and
// keys of 16 bytes.
func BenchmarkMemory(b *testing.B) {
	h := newHarness(b)
	var host *entity.Host
	h.Setup = func(n *node.Node) {
		host = entity.NewHost(n)
		bump.Handle(host, func(_ *entity.Context, c *Counter, by *int) (*int, error) { c.N += *by; return &c.N, nil })
	}
	n := h.Start("a")
	used := func() float64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return float64(m.HeapAlloc)
	}
	const count = 1_000_000
	before := used()
	for i := range count {
		if _, err := bump.Call(b.Context(), n, fmt.Sprintf("entity-%09d", i), new(int)); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric((used()-before)/count-8, "B/entity")
	runtime.KeepAlive(host)
}

// BenchmarkMove moves 10,000 entities to a node that joins, and reports how long its Stop takes to
// hand them back.
func BenchmarkMove(b *testing.B) {
	h := newHarness(b)
	h.partitions = 1 << 14
	stay := h.start("a")
	for i := range 20_000 { // half of them move
		h.deposit(stay, fmt.Sprint(i), 1)
	}
	var moves int
	var took time.Duration
	for b.Loop() {
		moves++
		n := h.start(fmt.Sprint("b", moves))
		for i := range 20_000 {
			h.deposit(stay, fmt.Sprint(i), 1)
		}
		began := time.Now()
		if err := n.Stop(b.Context()); err != nil {
			b.Fatal(err)
		}
		took += time.Since(began)
	}
	b.ReportMetric(took.Seconds()*1000/float64(moves), "ms/move")
}
