package node

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/rpc"
)

// injectMemberB gives n a snapshot in which b is in another state or missing.
func injectMemberB(n *Node, b func(*member.Info) (stays bool)) {
	old := n.Members()
	next := &member.Snapshot{Version: old.Version + 1, Self: old.Self}
	for _, m := range old.Members {
		if m.Name != "b" || b(&m) {
			next.Members = append(next.Members, m)
		}
	}
	coreOf(n).router.Update(next)
}

func removed(*member.Info) bool { return false }

// startBlockedCall makes a call from a to b whose handler waits until release.
func startBlockedCall(t *testing.T) (a *Node, release chan struct{}, answered chan error) {
	t.Helper()
	l := newHarness(t)
	began, release := make(chan struct{}, 1), make(chan struct{})
	l.do["hang"] = func(ctx context.Context, _ *Node, _ *job) (*report, error) {
		began <- struct{}{}
		select {
		case <-release:
		case <-ctx.Done():
		}
		return nil, ctx.Err()
	}
	a = l.cluster("a", "b")[0]
	answered = make(chan error, 1)
	go func() {
		_, err := work.Call(context.Background(), a, &job{Do: "hang"}, rpc.Peer("b"), rpc.Timeout(time.Hour))
		answered <- err
	}()
	await(t, "the handler's begin", began)
	return a, release, answered
}

// A call that waits for a dead member fails at once, even if the dead member's machine no longer
// resets the connection.
func TestMemberDeathFailsCalls(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		a, _, answered := startBlockedCall(t)
		injectMemberB(a, removed)
		wantCode(t, await(t, "the end of the call", answered), rpc.Unavailable)
		if _, err := work.Call(t.Context(), a, &job{}, rpc.Peer("b")); !errors.Is(err, rpc.Unavailable) {
			t.Errorf("a call to the dead one: %v", err)
		}
	})
}

// A member that has announced that it leaves finishes its calls.
func TestLeavingMemberFinishesCalls(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		a, release, answered := startBlockedCall(t)
		injectMemberB(a, func(m *member.Info) bool { m.State = membership.StateDraining; return true })
		if a.ClusterTable().Has("b") || coreOf(a).router.View().Peers["b"] == nil {
			t.Error("who drains owns keys still, or cannot be called")
		}
		injectMemberB(a, removed)
		select {
		case err := <-answered:
			t.Errorf("the call ended with %v", err)
		case <-time.After(50 * time.Millisecond):
		}
		close(release)
		if err := await(t, "the end of the call", answered); err != nil {
			t.Error(err)
		}
	})
}

// A member that was restarted at its address gets a new connection. Other news about a member does
// not cause that.
func TestRestartedMemberGetsNewConnection(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		a := l.cluster("a", "b")[0]
		peer := func() *routing.Peer { return coreOf(a).router.View().Peers["b"] }
		first := peer().Peer
		injectMemberB(a, func(m *member.Info) bool { m.Weight = 3; return true })
		if peer().Peer != first {
			t.Error("a new weight made a new connection")
		}
		if m, _ := a.ClusterTable().Member("b"); m.Weight != 3 {
			t.Errorf("the table has the weight %v", m.Weight)
		}
		injectMemberB(a, func(m *member.Info) bool { m.Boot++; return true })
		if peer().Peer == first || peer().Addr() != first.Addr() {
			t.Error("a new life has the old connection")
		}
		if _, err := first.Conn(t.Context()); err == nil {
			t.Error("the old handle still connects")
		}
	})
}

// A leaving node waits until the others have noticed: here, as long as b answers that its table is
// another one.
func TestStopWaitsForPeersToUpdateTables(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		var old atomic.Bool
		old.Store(true)
		l.edit = func(cfg *Config) {
			if cfg.Name != "b" {
				return
			}
			cfg.Interceptors.Server = append(cfg.Interceptors.Server, func(ctx context.Context, _ *rpc.Info, req any, next rpc.ServerHandler) (any, error) {
				reply, err := next(ctx, req)
				if pong, ok := reply.(*adminrpc.PingReply); ok && old.Load() {
					pong.Fingerprint = "old"
				}
				return reply, err
			})
		}
		nodes := l.cluster("a", "b", "c")
		stopped := make(chan struct{})
		go func() {
			defer close(stopped)
			stopNode(t, nodes[0])
		}()
		agree(t, nodes[1:]...)
		select {
		case <-stopped:
			t.Error("it did not wait for b")
		case <-time.After(100 * time.Millisecond):
		}
		if got, err := work.Call(t.Context(), nodes[2], &job{}, rpc.Peer("a")); err != nil || got.Node != "a" {
			t.Errorf("meanwhile it gives %+v, %v", got, err)
		}
		old.Store(false)
		await(t, "the end of Stop", stopped)
		if strings.Contains(l.log("a").String(), "may still route") {
			t.Error("it gave up waiting")
		}
	})
}

// A node that is being stopped does not begin to serve.
func TestNoServingAfterStop(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		a := l.build(l.config("a"))
		if err := coreOf(a).open(t.Context()); err != nil {
			t.Fatal(err)
		}
		first, _ := coreOf(a).beginStop()
		defer coreOf(a).shut(t.Context())
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		if err := coreOf(a).joiner.Join(ctx); !first || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("join gives %v", err)
		}
		if ready, _ := a.Ready(); ready || a.ClusterTable().Len() > 0 {
			t.Errorf("ready %v with %d owners", ready, a.ClusterTable().Len())
		}
	})
}
