package node

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/admin"
	"github.com/meshnode/meshnode/internal/forward"
	"github.com/meshnode/meshnode/internal/testcluster"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/rpc"
)

// dialSeeds connects a client from a machine of its own.
func (l *harness) dialSeeds(seeds string) *client.Client {
	l.t.Helper()
	c, err := client.Dial(l.t.Context(), seeds, client.Config{Network: l.Network("client")})
	if err != nil {
		l.t.Fatal(err)
	}
	l.t.Cleanup(c.Close)
	return c
}

// deny makes the nodes that start from now on reject a method.
func (l *harness) deny(method string) {
	l.edit = func(cfg *Config) {
		cfg.Interceptors.Server = []rpc.ServerInterceptor{func(ctx context.Context, info *rpc.Info, req any, next rpc.ServerHandler) (any, error) {
			if info.Method == method {
				return nil, rpc.Errorf(rpc.PermissionDenied, "not here")
			}
			return next(ctx, req)
		}}
	}
}

// Dials to addresses that drop packets outlast a call's timeout. The client still reaches a later
// address.
func TestClientSkipsUnresponsiveAddrs(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		nodes := l.cluster("a", "b")
		c := l.dialSeeds(nodes[0].Addr().String() + ",10.0.9.1:7101,10.0.9.2:7101,10.0.9.3:7101")
		awaitClientView(t, c, 2)
		nodes[0].Close()
		eventually(t, "b is the home", func() error { return errOf(work.Call(t.Context(), c, &job{})) })
	})
}

// All nodes are replaced by others at new addresses, under the same name.
func TestClientResolvesAgain(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		l.edit = func(cfg *Config) { cfg.Bind = l.addr(cfg.Name) }
		a := l.start("a")
		l.SetName("mesh", "a")
		c := l.dialSeeds("dns+mesh:7101")
		awaitClientView(t, c, 1)
		a.Close()
		l.start("b")
		l.SetName("mesh", "b")
		if _, err := work.Call(t.Context(), c, &job{}); err != nil {
			t.Error(err)
		}
	})
}

func TestFollowWithoutWatch(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		l.deny(admin.Watch.Name())
		c := l.dialSeeds(l.start("a").Addr().String())
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		var last error
		for _, last = range rpc.NewStream[int, int]("lab.Feed").Follow(ctx, c, "k", func(*int) *int { return nil }) {
		}
		if e := wantCode(t, last, rpc.PermissionDenied); !strings.Contains(e.Message, admin.Watch.Name()) {
			t.Error(e)
		}
	})
}

// Nodes and clients both look up a key's owners in the table of the method's service.
func TestOwnersArePerService(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		nodes, only := newHarness(t).cluster("a", "b"), rpc.NewMethod[int, int]("only.B")
		only.Handle(nodes[1], func(_ context.Context, i *int) (*int, error) { return i, nil })
		agree(t, nodes...)
		key, c := keysOf(nodes[0], "a", 1)[0], dial(t, nodes[0], client.Config{})
		for _, by := range []rpc.Caller{nodes[0], c} {
			if got, err := only.Gather(t.Context(), by, new(1), rpc.Owners(key, 1)); err != nil || got[0].Peer != "b" {
				t.Errorf("%T: %+v, %v", by, got, err)
			}
		}
		got, err := forward.Method.Call(t.Context(), c, &forward.Request{Method: only.Name(), Body: []byte{1}, Keyed: true, Key: key, Owners: 1})
		if err != nil || got.Answers[0].Node != "b" {
			t.Errorf("forwarded: %+v, %v", got, err)
		}
	})
}
