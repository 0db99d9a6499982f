package node

import (
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/rpc"
)

func TestAppStatusAffectsReadinessButNotRouting(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		a, b := startPair(t, Limits{})
		for _, status := range []admin.AppStatus{{Reason: "the app exited with status 1", Restarts: 2}, {Healthy: true, Restarts: 2, Processes: 1}} {
			b.SetAppStatus(status)
			time.Sleep(time.Second)
			if ready, why := b.Healthy(); ready != status.Healthy || why != status.Reason {
				t.Errorf("%+v: Readiness is %v, %q", status, ready, why)
			}
			if ping, err := adminrpc.Ping.Call(t.Context(), a, nil, rpc.Peer("b")); err != nil || !ping.Ready || *ping.App != status {
				t.Errorf("%+v: ping is %+v, %v", status, ping, err)
			}
			reply, err := admin.Members.Call(t.Context(), a, nil, rpc.Peer("a"))
			if err != nil || reply.Members[0].AppUnhealthy || reply.Members[1].AppUnhealthy == status.Healthy {
				t.Errorf("%+v: a lists %+v, %v", status, reply, err)
			}
			if echo, err := adminrpc.Echo.Call(t.Context(), b, nil, rpc.Key(keysOf(b, "a", 1)[0])); err != nil || echo.Node != "a" {
				t.Errorf("%+v: a call from b returned %+v, %v", status, echo, err)
			}
			var text strings.Builder
			if err := b.WriteMetrics(&text); err != nil {
				t.Fatal(err)
			}
			value := map[bool]string{false: " 0", true: " 1"}[status.Healthy]
			for _, want := range []string{"meshnode_ready" + value, "meshnode_app_healthy" + value, "meshnode_app_processes" + value, "meshnode_app_restarts_total 2"} {
				if !strings.Contains(text.String(), "\n"+want+"\n") {
					t.Errorf("%+v: the metrics lack %q", status, want)
				}
			}
		}
	})
}
