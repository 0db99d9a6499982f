package node

import (
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/rpc"
)

func TestSeveralConnectionsWithTLS(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		const connections = 4
		h := newHarness(t)
		h.secure()
		addTLS := h.edit
		h.edit = func(cfg *Config) {
			addTLS(cfg)
			cfg.Limits.Connections = connections
		}
		a := h.cluster("a", "b")[0]
		for _, key := range keysOf(a, "b", 100) {
			if echo, err := adminrpc.Echo.Call(t.Context(), a, nil, rpc.Key(key)); err != nil || echo.Node != "b" {
				t.Fatalf("key %s: %+v, %v", key, echo, err)
			}
		}
		if n := a.Stats()["conns_dialled"]; n < connections {
			t.Errorf("dialed %d connections; want %d", n, connections)
		}
	})
}
