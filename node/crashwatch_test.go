package node

import (
	"context"
	"runtime"
	"slices"
	"sync"
	"testing"

	"github.com/meshnode/meshnode/internal/execution"
	"github.com/meshnode/meshnode/internal/testcluster"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/rpc"
)

// crashRecorder is a CrashWatch that records its notifications.
type crashRecorder struct {
	mu          sync.Mutex
	began, open int
	lost        []string
}

func (r *crashRecorder) Running() func() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.began++
	r.open++
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.open--
	}
}

func (r *crashRecorder) Lost(peer string, _ uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lost = append(r.lost, peer)
}

func (r *crashRecorder) now() (began, open int, lost []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.began, r.open, slices.Clone(r.lost)
}

// A CrashWatch is notified while application code runs on the caller's own node. That covers
// handlers, unless they are known to persist their work, and interceptors, except while they wait
// for the next step.
func TestCrashWatch(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		keeps := rpc.NewMethod[job, report]("lab.Keeps")
		call := func(n *Node, m rpc.Method[job, report], to string, watch *crashRecorder) error {
			return n.Invoke(t.Context(), &rpc.Call{
				Spec: m.Spec(), Dest: rpc.Dest{Kind: rpc.ToPeer, Peer: to}, Req: &job{Do: "look"}, Crashes: watch, Timeout: waitTimeout,
			})
		}
		var watch *crashRecorder
		var open int
		l.do["look"] = func(ctx context.Context, _ *Node, _ *job) (*report, error) {
			// An earlier handler still counts as running for a moment after its reply.
			for _, open, _ = watch.now(); open > 1 && ctx.Err() == nil; _, open, _ = watch.now() {
				runtime.Gosched()
			}
			return &report{}, nil
		}
		twice := func(ctx context.Context, call *rpc.Call, next rpc.Invoker) error {
			if err := next(ctx, call); err != nil {
				return err
			}
			return next(ctx, call)
		}
		plain := l.start("a")
		l.edit = func(cfg *Config) { cfg.Interceptors.Client = []rpc.ClientInterceptor{twice} }
		intercepted := l.start("b")
		agree(t, plain, intercepted)
		for _, n := range []*Node{plain, intercepted} {
			err := n.Register(&rpc.Handler{Spec: keeps.Spec(), Effect: execution.Transactional, Serve: func(ctx context.Context, req any) (any, error) {
				return l.serve(ctx, n, req.(*job))
			}})
			if err != nil {
				t.Fatal(err)
			}
		}
		for _, c := range []struct {
			what         string
			by           *Node
			m            rpc.Method[job, report]
			to           string
			began, while int
		}{
			{"a plain handler here", plain, work, "a", 1, 1},
			{"one that keeps what it does", plain, keeps, "a", 0, 0},
			{"a handler elsewhere", plain, work, "b", 0, 0},
			{"interceptors, and a handler elsewhere", intercepted, work, "a", 3, 0},
			{"interceptors, and one here", intercepted, work, "b", 5, 1},
		} {
			watch = &crashRecorder{}
			if err := call(c.by, c.m, c.to, watch); err != nil {
				t.Errorf("%s: %v", c.what, err)
			}
			if open != c.while {
				t.Errorf("%s: %d run while the handler does, want %d", c.what, open, c.while)
			}
			eventually(t, c.what+" has ended", func() error {
				if began, open, lost := watch.now(); began != c.began || open != 0 || lost != nil {
					return rpc.Errorf(rpc.Internal, "%d began, %d run, %v lost; want %d", began, open, lost, c.began)
				}
				return nil
			})
		}
	})
}

func TestClientWithInterceptorsAndCrashWatch(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		pass := func(ctx context.Context, call *rpc.Call, next rpc.Invoker) error { return next(ctx, call) }
		c := dial(t, newHarness(t).start("a"), client.Config{Interceptors: []rpc.ClientInterceptor{pass}})
		call := &rpc.Call{Spec: work.Spec(), Req: &job{}, Crashes: new(crashRecorder)}
		if err := c.Invoke(t.Context(), call); err != nil || call.Peer != "a" {
			t.Errorf("answered by %q: %v", call.Peer, err)
		}
	})
}
