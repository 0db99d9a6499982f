package node

import (
	"bytes"
	"context"
	"fmt"
	"sync"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testca"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/rpc"
)

// ".ci/run compare" runs BenchmarkMesh on two commits. Comparisons with other systems are in bench/.

type benchRequest struct {
	ID    uint64 `msgpack:"id"`
	Name  string `msgpack:"name"`
	Score float64
	Data  []byte
}

var (
	rawEcho    = rpc.NewMethod[[]byte, []byte]("bench.Raw", rpc.Idempotent(), rpc.Inline())
	workerEcho = rpc.NewMethod[[]byte, []byte]("bench.Worker", rpc.Idempotent())
	typedEcho  = rpc.NewMethod[benchRequest, benchRequest]("bench.Typed", rpc.Idempotent(), rpc.Inline())
)

// callerCounts lists the numbers of concurrent callers that are measured.
var callerCounts = []int{1, 64, 512}

func BenchmarkMesh(b *testing.B) {
	ctx := context.Background()
	a, z := benchNodes(b, func(*Config) {})
	key := keyOf(a, z.Name())
	body := bytes.Repeat([]byte{7}, 64)
	typed := &benchRequest{ID: 1 << 40, Name: "a name of some length", Score: 0.5, Data: body[:24]}
	for _, callers := range callerCounts {
		b.Run(fmt.Sprintf("raw/c=%d", callers), func(b *testing.B) {
			concurrently(b, callers, func() error {
				_, err := rawEcho.Call(ctx, a, &body, rpc.Peer("z"))
				return err
			})
		})
		b.Run(fmt.Sprintf("raw-worker/c=%d", callers), func(b *testing.B) {
			concurrently(b, callers, func() error {
				_, err := workerEcho.Call(ctx, a, &body, rpc.Peer("z"))
				return err
			})
		})
		b.Run(fmt.Sprintf("typed-keyed/c=%d", callers), func(b *testing.B) {
			concurrently(b, callers, func() error {
				_, err := typedEcho.Call(ctx, a, typed, rpc.Key(key))
				return err
			})
		})
	}
	b.Run("local-keyed/c=1", func(b *testing.B) {
		local := keyOf(a, a.Name())
		concurrently(b, 1, func() error {
			_, err := typedEcho.Call(ctx, a, typed, rpc.Key(local))
			return err
		})
	})
	b.Run("local-worker/c=1", func(b *testing.B) {
		concurrently(b, 1, func() error {
			_, err := workerEcho.Call(ctx, a, &body, rpc.Peer(a.Name()))
			return err
		})
	})
}

// BenchmarkProtection compares a call with a secret to one with certificates.
func BenchmarkProtection(b *testing.B) {
	secret, ca := newSecret(), testca.New(b)
	for name, protect := range map[string]func(*Config){
		"secret": func(cfg *Config) { cfg.Secret = secret },
		"certificates": func(cfg *Config) {
			cfg.TLS, cfg.Gossip.Key = testca.TLS(b, ca.Credentials(b, cfg.Name)), make([]byte, 32)
		},
	} {
		a, z := benchNodes(b, protect)
		key := rpc.Key(keyOf(a, z.Name()))
		for _, size := range []int{64, 64 << 10} {
			req := &benchRequest{Data: make([]byte, size)}
			b.Run(fmt.Sprintf("with=%s/bytes=%d", name, size), func(b *testing.B) {
				concurrently(b, 64, func() error { return errOf(typedEcho.Call(context.Background(), a, req, key)) })
			})
		}
	}
}

// benchNodes returns two nodes that know each other.
func benchNodes(b *testing.B, edit func(*Config)) (a, z *Node) {
	b.Helper()
	start := func(name string, seeds ...string) *Node {
		cfg := Config{Name: name, Cluster: "bench", Seeds: seeds, Join: Join{MinMembers: len(seeds) + 1}, Profile: membership.Local}
		edit(&cfg)
		n, err := New(cfg)
		if err != nil {
			b.Fatal(err)
		}
		rawEcho.Handle(n, func(_ context.Context, req *[]byte) (*[]byte, error) { return req, nil })
		workerEcho.Handle(n, func(_ context.Context, req *[]byte) (*[]byte, error) { return req, nil })
		typedEcho.Handle(n, func(_ context.Context, req *benchRequest) (*benchRequest, error) { return req, nil })
		if err := n.Start(context.Background()); err != nil {
			b.Fatal(err)
		}
		b.Cleanup(n.Close)
		return n
	}
	z = start("z")
	return start("a", z.Addr().String()), z
}

// keyOf returns a key that owner owns by n's table.
func keyOf(n *Node, owner string) string {
	for i := 0; ; i++ {
		key := fmt.Sprintf("key-%d", i)
		if _, name := n.ClusterTable().Lookup(key); name == owner {
			return key
		}
	}
}

// concurrently makes b.N calls by so many callers.
func concurrently(b *testing.B, callers int, call func() error) {
	b.ReportAllocs()
	b.ResetTimer()
	var wg sync.WaitGroup
	for i := range callers {
		n := b.N / callers
		if i < b.N%callers {
			n++
		}
		wg.Go(func() {
			for range n {
				if err := call(); err != nil {
					b.Error(err)
					return
				}
			}
		})
	}
	wg.Wait()
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "calls/s")
}
