package node_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/rpc"
)

// keptSizes has a size in bytes for each kind of buffer: a small frame, a pooled one, a read buffer, and parts.
var keptSizes = []int{20, 6 << 10, 60 << 10, 300 << 10}

// keeper keeps bodies without copying them. Each body repeats one byte, and no other body has that byte.
type keeper struct {
	mu   sync.Mutex
	kept [][]byte
}

const keptBodies = 8

func bodiesOf(size int) (bodies [][]byte) {
	for fill := range byte(keptBodies) {
		bodies = append(bodies, bytes.Repeat([]byte{fill}, size))
	}
	return bodies
}

func (k *keeper) keep(body []byte) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.kept = append(k.kept, body)
}

func (k *keeper) await(t *testing.T, count int) {
	t.Helper()
	testkit.Eventually(t, time.Minute, fmt.Sprint(count, " kept bodies"), func() bool {
		k.mu.Lock()
		defer k.mu.Unlock()
		return len(k.kept) == count
	})
}

// check fails the test unless the keeper still has bodiesOf(size), and then empties the keeper.
func (k *keeper) check(t *testing.T, path string, size int) {
	t.Helper()
	k.await(t, keptBodies)
	k.mu.Lock()
	defer k.mu.Unlock()
	if !slices.EqualFunc(k.kept, bodiesOf(size), bytes.Equal) {
		t.Errorf("%s: kept bodies of %d bytes have changed", path, size)
	}
	k.kept = nil
}

// startKeepers starts the nodes a and b.
func startKeepers(t *testing.T, interceptors node.Interceptors, setup func(*node.Node)) *testcluster.Cluster[node.Config, *node.Node] {
	cluster := testcluster.New(t, node.New, func(h testcluster.Host) node.Config {
		return node.Config{Name: h.Name, Cluster: h.Cluster, Bind: h.Bind, Seeds: h.Seeds, Network: h.Network, Logger: h.Logger, Interceptors: interceptors}
	})
	cluster.Setup = setup
	cluster.Agree(cluster.Start("a"), cluster.Start("b"))
	return cluster
}

// keepsInput is a type whose unmarshaller does not copy.
type keepsInput struct{ data []byte }

func (k keepsInput) MarshalBinary() ([]byte, error) { return k.data, nil }

func (k *keepsInput) UnmarshalBinary(data []byte) error {
	k.data = data
	return nil
}

func TestHandlersMayKeepRequests(t *testing.T) {
	raw := rpc.NewMethod[[]byte, struct{}]("keep.Raw")
	inline := rpc.NewMethod[[]byte, struct{}]("keep.Inline", rpc.Inline())
	custom := rpc.NewMethod[keepsInput, struct{}]("keep.Custom")
	wildcard := rpc.NewMethod[[]byte, struct{}]("any.Method")
	batch := rpc.NewBatchMethod[[]byte, struct{}]("keep.Batch", func(*[]byte) string { return "key" })
	testcluster.Run(t, func(t *testing.T) {
		var k keeper
		cluster := startKeepers(t, node.Interceptors{}, func(n *node.Node) {
			keepRaw := func(_ context.Context, req *[]byte) (*struct{}, error) {
				k.keep(*req)
				return nil, nil
			}
			raw.Handle(n, keepRaw)
			inline.Handle(n, keepRaw)
			custom.Handle(n, func(ctx context.Context, req *keepsInput) (*struct{}, error) { return keepRaw(ctx, &req.data) })
			batch.Handle(n, func(_ context.Context, items []rpc.Item[[]byte]) []rpc.Result[struct{}] {
				k.keep(*items[0].Req)
				return make([]rpc.Result[struct{}], len(items))
			})
			err := n.HandleService("any", func(_ context.Context, _ string, req []byte) ([]byte, error) {
				k.keep(req)
				return nil, nil
			})
			if err != nil {
				t.Fatal(err)
			}
		})
		ctx, a := t.Context(), cluster.Node("a")
		outsider, err := client.Dial(ctx, a.Addr().String(), client.Config{Network: cluster.Network("outsider"), ContactOnly: true})
		if err != nil {
			t.Fatal(err)
		}
		defer outsider.Close()
		errorOf := func(_ *struct{}, err error) error { return err }
		for _, peer := range []string{"a", "b"} {
			to := rpc.Peer(peer)
			for path, send := range map[string]func(body []byte) error{
				"raw":       func(body []byte) error { return errorOf(raw.Call(ctx, a, &body, to)) },
				"inline":    func(body []byte) error { return errorOf(inline.Call(ctx, a, &body, to)) },
				"custom":    func(body []byte) error { return errorOf(custom.Call(ctx, a, &keepsInput{body}, to)) },
				"wildcard":  func(body []byte) error { return errorOf(wildcard.Call(ctx, a, &body, to)) },
				"forwarded": func(body []byte) error { return errorOf(raw.Call(ctx, outsider, &body, to)) },
				"one-way":   func(body []byte) error { return raw.Notify(ctx, a, &body, to) },
				"batch":     func(body []byte) error { return batch.Call(ctx, cluster.Node(peer), [][]byte{body})[0].Err },
			} {
				for _, size := range keptSizes {
					if path == "one-way" && size > 60<<10 { // it must fit into a frame
						continue
					}
					for i, body := range bodiesOf(size) {
						if err := send(body); err != nil {
							t.Fatalf("%s to %s: %v", path, peer, err)
						}
						clear(body)
						k.await(t, i+1)
					}
					k.check(t, path+" to "+peer, size)
				}
			}
		}
	})
}

func TestInterceptorsAndCallersMayKeepBodies(t *testing.T) {
	raw := rpc.NewMethod[[]byte, []byte]("keep.Raw")
	custom := rpc.NewMethod[[]byte, keepsInput]("keep.Custom")
	testcluster.Run(t, func(t *testing.T) {
		var requests, rawReplies, customReplies keeper
		intercept := func(ctx context.Context, info *rpc.Info, req any, next rpc.ServerHandler) (any, error) {
			if info.Method == raw.Name() {
				requests.keep(*req.(*[]byte))
			}
			return next(ctx, req)
		}
		a := startKeepers(t, node.Interceptors{Server: []rpc.ServerInterceptor{intercept}}, func(n *node.Node) {
			raw.Handle(n, func(_ context.Context, req *[]byte) (*[]byte, error) { return req, nil })
			custom.Handle(n, func(_ context.Context, req *[]byte) (*keepsInput, error) { return &keepsInput{*req}, nil })
		}).Node("a")
		for _, peer := range []string{"a", "b"} {
			for _, size := range keptSizes {
				for _, body := range bodiesOf(size) {
					rawReply, err := raw.Call(t.Context(), a, &body, rpc.Peer(peer))
					if err != nil {
						t.Fatal(err)
					}
					rawReplies.keep(*rawReply)
					customReply, err := custom.Call(t.Context(), a, &body, rpc.Peer(peer))
					if err != nil {
						t.Fatal(err)
					}
					customReplies.keep(customReply.data)
				}
				requests.check(t, "the interceptor of "+peer, size)
				rawReplies.check(t, "raw replies of "+peer, size)
				customReplies.check(t, "custom replies of "+peer, size)
			}
		}
	})
}

// keepingStream is an interceptor's wrapper.
type keepingStream struct {
	rpc.RawStream
	keeper *keeper
}

func (s keepingStream) Recv() ([]byte, error) {
	msg, err := s.RawStream.Recv()
	if err == nil {
		s.keeper.keep(msg)
	}
	return msg, err
}

func TestStreamMessagesMayBeKept(t *testing.T) {
	echo := rpc.NewStream[[]byte, []byte]("keep.Echo")
	for _, intercepted := range []bool{false, true} {
		testcluster.Run(t, func(t *testing.T) {
			var atHandler, atCaller, atServerInterceptor, atClientInterceptor keeper
			keepers := map[string]*keeper{"the handler": &atHandler, "the caller": &atCaller}
			var interceptors node.Interceptors
			if intercepted {
				keepers["the server interceptor"] = &atServerInterceptor
				keepers["the client interceptor"] = &atClientInterceptor
				interceptors = streamKeepers(echo.Spec().Name(), &atServerInterceptor, &atClientInterceptor)
			}
			a := startKeepers(t, interceptors, func(n *node.Node) {
				echo.Handle(n, func(_ context.Context, s *rpc.ServerStream[[]byte, []byte]) error {
					for msg, err := range s.All() {
						if err != nil {
							return err
						}
						atHandler.keep(*msg)
						if err := s.Send(msg); err != nil {
							return err
						}
					}
					return nil
				})
			}).Node("a")
			for _, peer := range []string{"a", "b"} {
				stream, err := echo.Open(t.Context(), a, rpc.Peer(peer))
				if err != nil {
					t.Fatal(err)
				}
				for _, size := range keptSizes {
					for _, body := range bodiesOf(size) {
						sendErr := stream.Send(&body)
						msg, err := stream.Recv()
						if err = errors.Join(sendErr, err); err != nil {
							t.Fatal(err)
						}
						atCaller.keep(*msg)
					}
					for who, k := range keepers {
						k.check(t, who+" of a stream to "+peer, size)
					}
				}
				stream.Close()
			}
		})
	}
}

// streamKeepers returns interceptors that keep the messages that each side of a stream receives.
func streamKeepers(method string, atServer, atClient *keeper) node.Interceptors {
	return node.Interceptors{
		Server: []rpc.ServerInterceptor{func(ctx context.Context, info *rpc.Info, req any, next rpc.ServerHandler) (any, error) {
			if info.Method == method {
				req = keepingStream{req.(rpc.RawStream), atServer}
			}
			return next(ctx, req)
		}},
		Client: []rpc.ClientInterceptor{func(ctx context.Context, call *rpc.Call, next rpc.Invoker) error {
			err := next(ctx, call)
			if err == nil && call.Spec.Name() == method {
				call.Stream = keepingStream{call.Stream, atClient}
			}
			return err
		}},
	}
}

func TestInlineHandlerKeepsItsContext(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		inline := rpc.NewMethod[int, int]("keep.Inline", rpc.Inline())
		kept := make(chan context.Context, keptBodies)
		cluster := startKeepers(t, node.Interceptors{}, func(n *node.Node) {
			if n.Name() == "b" {
				inline.Handle(n, func(ctx context.Context, _ *int) (*int, error) {
					kept <- ctx
					return nil, nil
				})
			}
		})
		for i := range keptBodies {
			if _, err := inline.Call(t.Context(), cluster.Node("a"), nil, rpc.Key(fmt.Sprint("user-", i))); err != nil {
				t.Fatal(err)
			}
		}
		for i := range keptBodies {
			ctx := <-kept
			if info, _ := rpc.InfoFrom(ctx); info.Key() != fmt.Sprint("user-", i) || ctx.Err() == nil {
				t.Errorf("the context of call %d has the key %q, and the error %v", i, info.Key(), ctx.Err())
			}
		}
	})
}
