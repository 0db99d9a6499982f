package node_test

import (
	"bytes"
	"context"
	"sync"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

type blob struct {
	Large, Small []byte
}

func blobOf(fill byte, size int) *blob {
	return &blob{Large: bytes.Repeat([]byte{fill}, size), Small: []byte{fill}}
}

// Each call overwrites the buffers that the earlier ones have released, because they are reused.
func TestDecodedValuesBelongToTheirCall(t *testing.T) {
	echo := rpc.NewMethod[blob, blob]("blobs.Echo")
	testcluster.Run(t, func(t *testing.T) {
		var mu sync.Mutex
		var kept []*blob
		keep := func(b *blob) {
			mu.Lock()
			defer mu.Unlock()
			kept = append(kept, b)
		}
		cluster := testcluster.New(t, node.New, func(h testcluster.Host) node.Config {
			return node.Config{Name: h.Name, Cluster: h.Cluster, Bind: h.Bind, Seeds: h.Seeds, Network: h.Network, Logger: h.Logger}
		})
		cluster.Setup = func(n *node.Node) {
			echo.Handle(n, func(_ context.Context, req *blob) (*blob, error) {
				keep(req)
				return req, nil
			})
		}
		a := cluster.Start("a")
		cluster.Agree(a, cluster.Start("b"))
		for _, size := range []int{100, 40 << 10, 64 << 10, 200 << 10, 1 << 20} {
			kept = nil
			for i := range byte(20) {
				reply, err := echo.Call(t.Context(), a, blobOf(i, size), rpc.Peer([]string{"a", "b"}[i%2]))
				if err != nil {
					t.Fatal(err)
				}
				keep(reply)
			}
			for i, got := range kept {
				_ = append(got.Large, 0xff, 0xff, 0xff)
				if want := blobOf(byte(i/2), size); !bytes.Equal(got.Large, want.Large) || !bytes.Equal(got.Small, want.Small) {
					t.Fatalf("value %d of %d bytes has changed", i, size)
				}
				clear(got.Large[:cap(got.Large)]) // That must change none of the later values.
			}
		}
	})
}
