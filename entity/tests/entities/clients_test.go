//go:build process && linux

package entities

import (
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/tests/entityfixture"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/tests/fixture"
)

// TestEntityClients connects 10,000 clients to a node, or as many as the file limit allows. An idle
// client that only watches membership may cost the node at most 18 KiB. The test fails if a connection's stack is
// 8 KiB instead of 4.
func TestEntityClients(t *testing.T) {
	var files syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files); err != nil {
		t.Fatal(err)
	}
	count := int(min(10_000, files.Cur/2))
	c := entityfixture.StartCluster(t, 1, fixture.Config{})
	home := c.Node(0)
	before := home.Resident()
	clients := make([]*client.Client, count)
	var wg sync.WaitGroup
	for w := range 8 {
		wg.Go(func() {
			for i := w; i < count; i += 8 {
				cl, err := client.Dial(t.Context(), home.Addr, client.Config{})
				if err != nil {
					t.Error(err)
					return
				}
				clients[i] = cl
				if _, err := adminrpc.Echo.Call(t.Context(), cl, &adminrpc.EchoRequest{}, rpc.Key("x")); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	wg.Wait()
	t.Cleanup(func() {
		for _, cl := range clients {
			if cl != nil {
				cl.Close()
			}
		}
	})
	if t.Failed() {
		return
	}
	least, tick := 1<<30, time.NewTicker(time.Second) // keep the minimum, because GC timing varies
	defer tick.Stop()
	for range 8 {
		<-tick.C
		least = min(least, home.Resident())
	}
	each := float64(least-before) / float64(count)
	t.Logf("%d idle clients cost their node %.1f KiB each", count, each)
	if each > 18 {
		t.Errorf("a client costs its node %.1f KiB", each)
	}
}
