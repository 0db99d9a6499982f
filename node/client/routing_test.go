package client_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport"
	"github.com/meshnode/meshnode/transport/wire"
)

// A client calls owners and peers itself, and streams with them.
func TestClientCallsOwnersDirectly(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		l.do["from"] = func(ctx context.Context, n *node.Node, _ *job) (*report, error) {
			about, _ := rpc.InfoFrom(ctx)
			if about.Peer != "" {
				return nil, errors.New("forwarded by " + about.Peer)
			}
			return &report{Node: n.Name()}, nil
		}
		nodes := l.cluster("a", "b", "c")
		c := l.dial(nodes[0].Addr().String(), client.Config{Cluster: l.Name()})
		awaitClientView(t, c, 3)
		for i := range 50 {
			key := fmt.Sprint(i)
			_, owner := nodes[1].TableOf("lab").Lookup(key)
			got, err := work.Call(t.Context(), c, &job{Do: "from"}, rpc.Key(key))
			if err != nil || got.Node != owner {
				t.Errorf("%s: %+v, %v; want %s", key, got, err, owner)
			}
			var by string
			s, err := feed.Open(t.Context(), c, rpc.Key(key), rpc.AnsweredBy(&by))
			if err != nil {
				t.Fatal(err)
			}
			if _, owner := nodes[1].TableOf(wire.ServiceOf(feed.Spec().Name())).Lookup(key); by != owner {
				t.Errorf("stream to %s: %s; want %s", key, by, owner)
			}
			s.Close()
		}
		if got, err := work.Call(t.Context(), c, &job{Do: "from"}, rpc.Peer("b")); err != nil || got.Node != "b" {
			t.Errorf("to b: %+v, %v", got, err)
		}
		if _, err := feed.Open(t.Context(), c, rpc.Peer("nobody"), rpc.Timeout(time.Second)); rpc.CodeOf(err) != rpc.Unavailable {
			t.Errorf("to nobody: %v", err)
		}
	})
}

// If a client can reach only its contact node, its calls and streams go through that node.
func TestClientForwardsThroughContactNode(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		nodes := l.cluster("a", "b")
		outside := firewall{l.Network("client"), nodes[0].Addr().String()}
		c := l.dial(nodes[0].Addr().String(), client.Config{Network: outside})
		awaitClientView(t, c, 2)
		for _, to := range []rpc.CallOption{rpc.Key(keysOf(nodes[0], "b", 1)[0]), rpc.Peer("b")} {
			time.Sleep(11 * time.Second) // the client then tries the direct route again
			stream, err := feed.Open(t.Context(), c, to)
			if err != nil {
				t.Fatalf("a stream: %v", err)
			}
			stream.Close()
			for range 2 {
				if got, err := work.Call(t.Context(), c, &job{}, to); err != nil || got == nil || got.Node != "b" {
					t.Errorf("%+v, %v", got, err)
				}
			}
		}
	})
}

// firewall refuses connections to all addresses but one.
type firewall struct {
	transport.Network
	allowed string
}

func (f firewall) Dial(ctx context.Context, addr string) (net.Conn, error) {
	if addr != f.allowed {
		return nil, syscall.ECONNREFUSED
	}
	return f.Network.Dial(ctx, addr)
}

// With ContactOnly, calls are forwarded and streams reach only the contact node.
func TestContactOnly(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		nodes := l.cluster("a", "b")
		c := l.dial(nodes[0].Addr().String(), client.Config{ContactOnly: true})
		awaitClientView(t, c, 2)
		l.Cut("client", "b")
		if got, err := work.Call(t.Context(), c, &job{}, rpc.Peer("b")); err != nil || got.Node != "b" {
			t.Errorf("call to b: %+v, %v", got, err)
		}
		_, err := feed.Open(t.Context(), c, rpc.Peer("b"))
		wantCode(t, err, rpc.InvalidArgument)
		var by string
		s, err := feed.Open(t.Context(), c, rpc.AnsweredBy(&by))
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		if by != "a" {
			t.Errorf("a stream to any node went to %s", by)
		}
	})
}

func TestFollowWithoutWatch(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		l.deny(adminrpc.Watch.Spec().Name())
		c := l.dial(l.Start("a").Addr().String(), client.Config{})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		var last error
		for _, last = range feed.Follow(ctx, c, "k", func(*int) *int { return nil }) {
		}
		if e := wantCode(t, last, rpc.PermissionDenied); !strings.Contains(e.Message, adminrpc.Watch.Spec().Name()) {
			t.Error(e)
		}
	})
}

// deny makes the nodes that start from now on reject a method.
func (l *harness) deny(method string) {
	l.edit = func(cfg *node.Config) {
		cfg.Interceptors.Server = []rpc.ServerInterceptor{func(ctx context.Context, info *rpc.Info, req any, next rpc.ServerHandler) (any, error) {
			if info.Method == method {
				return nil, rpc.Errorf(rpc.PermissionDenied, "not here")
			}
			return next(ctx, req)
		}}
	}
}
