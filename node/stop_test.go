package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/rpc"
)

// A process may exit as soon as its node is done, and would lose a later line.
func TestNodeLogsItsStopBeforeItIsDone(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		var n *Node
		var wasDone []bool
		cfg := l.config("a")
		cfg.Logger = zerolog.New(io.Discard).Hook(zerolog.HookFunc(func(_ *zerolog.Event, _ zerolog.Level, message string) {
			if message == "stopped" {
				wasDone = append(wasDone, pause.IsClosed(n.Done()))
			}
		}))
		n = l.launch(cfg)
		n.Close()
		if len(wasDone) != 1 || wasDone[0] {
			t.Errorf("at the line, the node was done: %v", wasDone)
		}
	})
}

// Calls that the leaving node itself has made finish too. So do those that a handler makes while
// the node waits for it.
func TestLeaveFinishesNestedCalls(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		began, release := make(chan struct{}, 2), make(chan struct{})
		l.do["nest"] = func(ctx context.Context, n *Node, req *job) (*report, error) {
			began <- struct{}{}
			<-release
			for i := range 100 {
				key := fmt.Sprintf("%s/%d", req.Key, i)
				if _, err := work.Call(ctx, n, &job{Key: key}, rpc.Key(key)); err != nil {
					return nil, fmt.Errorf("nested call %d: %w", i, err)
				}
			}
			return &report{Node: n.Name()}, nil
		}
		nodes := l.cluster("a", "b", "c")
		var wg sync.WaitGroup
		for from, n := range map[string]*Node{"elsewhere": nodes[0], "here": nodes[2]} {
			wg.Go(func() {
				got, err := work.Call(t.Context(), n, &job{Do: "nest", Key: from}, rpc.Peer("c"), rpc.Timeout(waitTimeout))
				if err != nil || got.Node != "c" {
					t.Errorf("called from %s: %+v, %v", from, got, err)
				}
			})
			await(t, "the handler's begin", began)
		}
		wg.Go(func() { stopNode(t, nodes[2]) })
		agree(t, nodes[:2]...)
		l.log("c").wait(t, "leaving")
		close(release)
		wg.Wait()
	})
}

// Stop returns only after the running handlers have.
func TestStopWaitsForCalls(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		began, release := make(chan struct{}, 4), make(chan struct{})
		l.do["slow"] = func(_ context.Context, n *Node, _ *job) (*report, error) {
			began <- struct{}{}
			<-release
			return &report{Node: n.Name()}, nil
		}
		nodes := l.cluster("a", "b")
		var wg sync.WaitGroup
		for _, n := range nodes {
			wg.Go(func() {
				got, err := work.Call(t.Context(), n, &job{Do: "slow"}, rpc.Peer("b"), rpc.Timeout(waitTimeout))
				if err != nil || got.Node != "b" {
					t.Errorf("called from %s: %+v, %v", n.Name(), got, err)
				}
			})
			await(t, "the handler's begin", began)
		}
		stopped := make(chan struct{})
		go func() {
			defer close(stopped)
			stopNode(t, nodes[1])
		}()
		agree(t, nodes[0])
		select {
		case <-stopped:
			t.Error("Stop did not wait")
		case <-time.After(100 * time.Millisecond):
		}
		callsByName(t, nodes[0], "b", 10)
		close(release)
		last := callsByName(t, nodes[0], "b", math.MaxInt)
		if code := rpc.CodeOf(last); code != rpc.Unavailable && code != rpc.NotFound || !rpc.NotExecuted(last) {
			t.Errorf("the first call that a leaving node does not take: %v", last)
		}
		await(t, "the end of Stop", stopped)
		wg.Wait()
		if _, err := work.Call(t.Context(), nodes[1], &job{}, rpc.Peer("b")); !errors.Is(err, rpc.Unavailable) {
			t.Errorf("a call on a stopped node: %v", err)
		}
	})
}

// callsByName calls a node by its name, so often or until a call fails, and returns why.
func callsByName(t *testing.T, from *Node, name string, times int) error {
	t.Helper()
	for i := range times {
		if _, err := work.Call(t.Context(), from, &job{}, rpc.Peer(name)); err != nil {
			if times < math.MaxInt {
				t.Errorf("call %d by name: %v", i, err)
			}
			return err
		}
	}
	return nil
}

// startStuckHandlers starts a node b that runs one handler for a and one for itself. Both ignore their
// contexts until release is closed.
func startStuckHandlers(t *testing.T) (a, b *Node, l *harness, failed chan error, release chan struct{}) {
	t.Helper()
	l = newHarness(t)
	began, release := make(chan struct{}, 2), make(chan struct{})
	l.do["stuck"] = func(context.Context, *Node, *job) (*report, error) {
		began <- struct{}{}
		<-release
		return nil, nil
	}
	nodes := l.cluster("a", "b")
	failed = make(chan error, 2)
	for _, n := range nodes {
		go func() {
			_, err := work.Call(context.Background(), n, &job{Do: "stuck"}, rpc.Peer("b"), rpc.Timeout(time.Hour))
			failed <- err
		}()
		await(t, "the handler's begin", began)
	}
	return nodes[0], nodes[1], l, failed, release
}

// Handlers that ignore their contexts hold up neither Stop beyond its context nor Close.
func TestStopWithHandlersIgnoringContext(t *testing.T) {
	ends := map[string]func(t *testing.T, n *Node){
		"Stop": func(t *testing.T, n *Node) {
			ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
			defer cancel()
			if err := n.Stop(ctx); !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "before all calls") {
				t.Errorf("Stop gives %v", err)
			}
		},
		"Close": func(_ *testing.T, n *Node) { n.Close() },
		"Close during Stop": func(t *testing.T, n *Node) {
			stopped := make(chan error, 1)
			go func() { stopped <- n.Stop(context.Background()) }()
			testkit.EventuallyNoError(t, waitTimeout, "Stop has begun", func() error {
				if !coreOf(n).router.Stopping() {
					return errors.New("it has not")
				}
				return nil
			})
			n.Close()
			if err := await(t, "the end of Stop", stopped); !errors.Is(err, context.Canceled) {
				t.Errorf("Stop gives %v", err)
			}
		},
	}
	for name, end := range ends {
		t.Run(name, func(t *testing.T) {
			testcluster.Run(t, func(t *testing.T) {
				_, b, l, failed, release := startStuckHandlers(t)
				defer close(release)
				wantWithin(t, handlerGrace, func() { end(t, b) })
				l.log("b").wait(t, "handlers that ignore their context")
				for range 2 {
					if err := await(t, "the end of a call", failed); !errors.Is(err, rpc.Unavailable) {
						t.Errorf("a call ended with %v", err)
					}
				}
			})
		})
	}
}

// Closing a node cancels the contexts of its handlers, for local and remote calls.
func TestCloseCancelsHandlers(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		began, ended := make(chan struct{}, 3), make(chan error, 3)
		l.do["heed"] = func(ctx context.Context, _ *Node, _ *job) (*report, error) {
			began <- struct{}{}
			<-ctx.Done()
			ended <- ctx.Err()
			return nil, ctx.Err()
		}
		nodes := l.cluster("a", "b")
		failed := make(chan error, 2)
		for _, n := range nodes {
			go func() {
				_, err := work.Call(context.Background(), n, &job{Do: "heed"}, rpc.Peer("b"), rpc.Timeout(time.Hour))
				failed <- err
			}()
		}
		if err := work.Notify(t.Context(), nodes[1], &job{Do: "heed"}, rpc.Peer("b"), rpc.Timeout(time.Hour)); err != nil {
			t.Fatal(err)
		}
		for range 3 {
			await(t, "the handler's begin", began)
		}
		nodes[1].Close()
		for range 3 {
			select {
			case err := <-ended:
				if !errors.Is(err, context.Canceled) {
					t.Errorf("a handler's context ended with %v", err)
				}
			default:
				t.Error("Close did not wait for a handler")
			}
		}
		for range 2 {
			if err := await(t, "the end of a call", failed); err == nil {
				t.Error("a call succeeded")
			}
		}
		if strings.Contains(l.log("b").String(), "handlers that ignore their context") {
			t.Error("the log blames handlers that heeded their contexts")
		}
	})
}

// A handler may stop its own node.
func TestCloseInsideHandler(t *testing.T) {
	for _, from := range []string{"a", "b"} {
		t.Run("called from "+from, func(t *testing.T) {
			testcluster.Run(t, func(t *testing.T) {
				l := newHarness(t)
				l.do["die"] = func(_ context.Context, n *Node, _ *job) (*report, error) { n.Close(); return nil, nil }
				nodes := l.cluster("a", "b")
				for _, n := range nodes {
					if n.Name() != from {
						continue
					}
					_, err := work.Call(t.Context(), n, &job{Do: "die"}, rpc.Peer("b"), rpc.Timeout(waitTimeout))
					wantCode(t, err, rpc.Unavailable)
				}
				await(t, "the end of b", nodes[1].Done())
			})
		})
	}
}
