//go:build !race

package entity_test

import (
	"context"
	"math"
	"runtime"
	"runtime/debug"
	"testing"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// TestAllocationsPerCall guards the hot paths with figures that do not depend on the machine's
// speed. They cover both nodes, over loopback. If a change lowers one, record the new value.
func TestAllocationsPerCall(t *testing.T) {
	type message struct{ Body []byte }
	raw := rpc.NewMethod[[]byte, []byte]("allocs.Raw", rpc.Inline())
	typed := rpc.NewMethod[message, message]("allocs.Typed")
	count := entity.NewMethod[int, int](entity.New[int]("tally", entity.InMemory()), "Count")
	c := testcluster.New(t, node.New, func(h testcluster.Host) node.Config {
		return node.Config{Name: h.Name, Cluster: h.Cluster, Seeds: h.Seeds}
	})
	c.Setup = func(n *node.Node) {
		if n.Name() == "server" {
			raw.Handle(n, func(_ context.Context, req *[]byte) (*[]byte, error) { return req, nil })
			typed.Handle(n, func(_ context.Context, req *message) (*message, error) { return req, nil })
			count.Handle(entity.NewHost(n), func(_ *entity.Context, state, _ *int) (*int, error) { *state++; return state, nil })
		}
	}
	server, client := c.Start("server"), c.Start("client")
	c.Agree()
	ctx, key, one, into := context.Background(), rpc.Key("alice"), new(1), new([]byte)
	small, large := &message{make([]byte, 64)}, &message{make([]byte, 64<<10)}
	for _, want := range []struct {
		name          string
		allocs, bytes uint64
		call          func() (any, error)
	}{
		{"raw", 3, 390, func() (any, error) { return raw.Call(ctx, client, &small.Body, key, rpc.Into(into)) }}, // The handler owns its request and context.
		{"typed", 4, 486, func() (any, error) { return typed.Call(ctx, client, small, key) }},
		{"typed, local", 3, 608, func() (any, error) { return typed.Call(ctx, server, small, key) }},
		{"typed, 64 KiB", 10, 131_750, func() (any, error) { return typed.Call(ctx, client, large, key) }},
		{"entity", 8, 1064, func() (any, error) { return count.Call(ctx, client, "alice", one) }}, // with a copy of the state, and the effects
	} {
		allocs, bytes := allocationsOf(t, want.call)
		t.Logf("%s: %d allocations, %d bytes", want.name, allocs, bytes)
		if want.bytes > 64<<10 && runtime.GOOS != "linux" {
			continue // partial writes allocate, and depend on the socket buffers
		}
		if allocs > want.allocs || bytes > want.bytes+want.bytes/50 {
			t.Errorf("%s: want at most %d allocations and %d bytes (+2 %%)", want.name, want.allocs, want.bytes)
		}
	}
}

// allocationsOf returns the allocations per call in the best of many batches. Gossip and cold pools
// can only add to them.
func allocationsOf(t *testing.T, call func() (any, error)) (allocs, bytes uint64) {
	const batches, calls = 40, 10
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // pools are per processor
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	allocs, bytes = math.MaxUint64, math.MaxUint64
	var before, after runtime.MemStats
	for range batches {
		runtime.ReadMemStats(&before)
		for range calls {
			if _, err := call(); err != nil {
				t.Fatal(err)
			}
		}
		runtime.ReadMemStats(&after)
		allocs, bytes = min(allocs, (after.Mallocs-before.Mallocs)/calls), min(bytes, (after.TotalAlloc-before.TotalAlloc)/calls)
	}
	return allocs, bytes
}
