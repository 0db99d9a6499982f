package node

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/rpc"
)

// The error message names whose deadline expired, whichever side notices it first.
func TestDeadlineErrorNamesItsSource(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		l.do["heeds"] = func(ctx context.Context, _ *Node, _ *job) (*report, error) { <-ctx.Done(); return nil, ctx.Err() }
		l.do["own"] = func(ctx context.Context, _ *Node, _ *job) (*report, error) {
			short, cancel := context.WithTimeout(ctx, time.Millisecond)
			defer cancel()
			<-short.Done()
			return nil, short.Err()
		}
		nodes := l.cluster("a", "b")
		client := dial(t, nodes[0], client.Config{Cluster: l.name})
		for from, caller := range map[string]rpc.Caller{"node": nodes[0], "client": client} {
			for _, to := range []string{"a", "b"} {
				for range 20 {
					_, err := work.Call(t.Context(), caller, &job{Do: "heeds"}, rpc.Peer(to), rpc.Timeout(5*time.Millisecond))
					if wantCode(t, err, rpc.DeadlineExceeded); !strings.Contains(err.Error(), "lab.Work") ||
						strings.Contains(err.Error(), "handler of") || strings.Contains(err.Error(), "mesh.") {
						t.Errorf("%s to %s, the caller's deadline: %v", from, to, err)
					}
				}
				_, err := work.Call(t.Context(), caller, &job{Do: "own"}, rpc.Peer(to))
				if wantCode(t, err, rpc.DeadlineExceeded); !strings.Contains(err.Error(), "the handler of lab.Work returned") {
					t.Errorf("%s to %s, the handler's own deadline: %v", from, to, err)
				}
			}
		}
		var none *Node
		_, err := work.Call(t.Context(), none, &job{}, rpc.Key("k"))
		wantCode(t, err, rpc.FailedPrecondition)
	})
}
