package node

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/meshnode/meshnode/internal/call/forward"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/rpc"
)

// Interceptors run for every call: on the caller before the call is routed, and on the serving node
// after it is admitted, even if both are the same node.
func TestInterceptors(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		var mu sync.Mutex
		var steps []string
		note := func(step string) {
			mu.Lock()
			defer mu.Unlock()
			steps = append(steps, step)
		}
		l.edit = func(cfg *Config) {
			name := cfg.Name
			for _, which := range []string{"1", "2"} {
				cfg.Interceptors.Client = append(cfg.Interceptors.Client, func(ctx context.Context, call *rpc.Call, next rpc.Invoker) error {
					if call.Spec.Name() == work.Name() {
						call.SetMetadata("by", name)
						note(name + " client " + which)
					}
					return next(ctx, call)
				})
				cfg.Interceptors.Server = append(cfg.Interceptors.Server, func(ctx context.Context, info *rpc.Info, req any, next rpc.ServerHandler) (any, error) {
					if info.Method == work.Name() {
						note(name + " server " + which + " for " + info.Metadata["by"])
					}
					return next(ctx, req)
				})
			}
		}
		localAndRemote(t, l, func(t *testing.T, from *Node, to rpc.CallOption) {
			mu.Lock()
			steps = nil
			mu.Unlock()
			got, err := work.Call(t.Context(), from, &job{}, to)
			if err != nil {
				t.Fatal(err)
			}
			mu.Lock()
			defer mu.Unlock()
			want := []string{"a client 1", "a client 2", got.Node + " server 1 for a", got.Node + " server 2 for a"}
			if !slices.Equal(steps, want) {
				t.Errorf("%q, want %q", steps, want)
			}
		})
	})
}

// A server interceptor may return something that is no reply. That is an error of this call only.
func TestServerInterceptorReturnsWrongType(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		l.edit = func(cfg *Config) {
			cfg.Interceptors.Server = append(cfg.Interceptors.Server, func(ctx context.Context, info *rpc.Info, req any, next rpc.ServerHandler) (any, error) {
				switch info.Metadata["give"] {
				case "nil":
					return nil, nil
				case "text":
					return "text", nil
				case "panic":
					panic("interceptor")
				}
				return next(ctx, req)
			})
		}
		raw := rpc.NewMethod[[]byte, []byte]("lab.Raw")
		localAndRemote(t, l, func(t *testing.T, from *Node, to rpc.CallOption) {
			for _, n := range l.nodes {
				_ = n.Register(&rpc.Handler{Spec: raw.Spec(), Serve: func(context.Context, any) (any, error) { return new([]byte), nil }})
			}
			for give, want := range map[string]rpc.Code{"nil": rpc.OK, "text": rpc.Internal, "panic": rpc.Internal, "": rpc.OK} {
				if _, err := work.Call(t.Context(), from, &job{}, to, rpc.WithMetadata("give", give)); rpc.CodeOf(err) != want {
					t.Errorf("%q: %v, want %v", give, err, want)
				}
				if _, err := raw.Call(t.Context(), from, &[]byte{1}, to, rpc.WithMetadata("give", give)); rpc.CodeOf(err) != want {
					t.Errorf("%q of a raw method: %v, want %v", give, err, want)
				}
			}
		})
	})
}

// A handler runs within its call, on whatever goroutine an interceptor starts it.
func TestInterceptorRunsHandlerOnOtherGoroutine(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		began, late := make(chan struct{}), make(chan func() error, 1)
		var running atomic.Int32
		l.do["linger"] = func(ctx context.Context, n *Node, _ *job) (*report, error) {
			running.Add(1)
			defer running.Add(-1)
			began <- struct{}{}
			<-ctx.Done()
			for range 10 { // an answer that did not wait would be there by now
				_, _ = adminrpc.Ping.Call(t.Context(), l.nodes[0], nil, rpc.Peer("b"))
			}
			return nil, ctx.Err()
		}
		l.edit = func(cfg *Config) {
			cfg.Interceptors.Server = append(cfg.Interceptors.Server, func(ctx context.Context, info *rpc.Info, req any, next rpc.ServerHandler) (any, error) {
				if info.Method != work.Name() {
					return next(ctx, req)
				}
				go func() { _, _ = next(ctx, req) }()
				<-began
				again := func() error { return errOf(next(ctx, &job{})) }
				if again() == nil {
					t.Error("the handler has run twice at once")
				}
				late <- again
				return nil, rpc.Errorf(rpc.NotFound, "too slow")
			})
		}
		localAndRemote(t, l, func(t *testing.T, from *Node, to rpc.CallOption) {
			wantCode(t, errOf(work.Call(t.Context(), from, &job{Do: "linger"}, to)), rpc.NotFound)
			if running.Load() != 0 {
				t.Error("the handler has outlived its call")
			}
			wantCode(t, await(t, "the interceptor", late)(), rpc.Internal)
		})
	})
}

// A client interceptor may report success without a result, or drop a stream that it has opened.
func TestClientInterceptorReturnsNoResult(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		l.edit = func(cfg *Config) {
			cfg.Interceptors.Client = append(cfg.Interceptors.Client, func(ctx context.Context, call *rpc.Call, next rpc.Invoker) error {
				if call.Metadata["give"] == "nothing" {
					call.Reply = (*[]byte)(nil)
					return nil
				}
				err := next(ctx, call)
				switch call.Metadata["give"] {
				case "error":
					return rpc.Internal
				case "panic":
					panic("interceptor")
				}
				return err
			})
		}
		nodes := l.cluster("a", "b")
		feed, ended := rpc.NewStream[int, int]("lab.Dropped"), make(chan struct{}, 1)
		for _, n := range nodes {
			feed.Handle(n, func(ctx context.Context, _ *rpc.ServerStream[int, int]) error {
				<-ctx.Done()
				ended <- struct{}{}
				return nil
			})
			for _, give := range []string{"nothing", "error", "panic"} {
				wantCode(t, errOf(feed.Open(t.Context(), nodes[0], rpc.Peer(n.Name()), rpc.WithMetadata("give", give))), rpc.Internal)
				if give != "nothing" {
					await(t, "the end of the handler", ended)
				}
			}
		}
		reply, err := forward.Method.Call(t.Context(), nodes[0], &forward.Request{Method: work.Name(), All: true, Metadata: map[string]string{"give": "nothing"}})
		if err != nil || len(reply.Answers) != 2 {
			t.Errorf("%+v, %v", reply, err)
		}
	})
}

// Inline calls of a connection share a context. A next that comes late must not run as the next
// call, with its key and its caller.
func TestLateNextOfInlineCall(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		quick, kept := rpc.NewMethod[int, int]("lab.Quick", rpc.Inline()), make(chan func() error, 1)
		l.edit = func(cfg *Config) {
			cfg.Interceptors.Server = append(cfg.Interceptors.Server, func(ctx context.Context, info *rpc.Info, req any, next rpc.ServerHandler) (any, error) {
				switch info.Metadata["next"] {
				case "keep":
					kept <- func() error { return errOf(next(ctx, req)) }
					return nil, nil
				case "use":
					if (<-kept)() == nil {
						t.Error("a handler has run after its call")
					}
				}
				return next(ctx, req)
			})
		}
		nodes := l.cluster("a", "b")
		quick.Handle(nodes[1], func(_ context.Context, n *int) (*int, error) { return n, nil })
		for _, what := range []string{"keep", "use"} {
			if _, err := quick.Call(t.Context(), nodes[0], nil, rpc.Peer("b"), rpc.WithMetadata("next", what)); err != nil {
				t.Fatal(err)
			}
		}
	})
}
