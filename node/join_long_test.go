//go:build long

package node

import (
	"fmt"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/rpc"
)

// In a large cluster Start waits for the seed only. The other members can still call back.
func TestStartInLargeCluster(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		c := newLANHarness(t)
		callBack(c)
		for i := range 65 {
			c.start(fmt.Sprint("n", i))
		}
		members := c.nodes
		agree(t, members...)
		began := time.Now()
		n := c.start("joiner")
		if took := time.Since(began); took > 100*time.Millisecond {
			t.Errorf("Start took %v", took)
		}
		wantRouted(t, n, members[0])
		for _, m := range members {
			if _, err := safe.Call(t.Context(), n, &job{Do: "call back"}, rpc.Peer(m.Name())); err != nil {
				t.Errorf("%s cannot call back: %v", m.Name(), err)
			}
		}
	})
}
