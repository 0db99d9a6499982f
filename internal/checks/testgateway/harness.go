// Package testgateway runs gateways on a test cluster, for the tests of both modules.
package testgateway

import (
	"bytes"
	"context"
	"net"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/gateway"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
)

// Timeout limits how long a test waits for an expected event.
const Timeout = 20 * time.Second

// Limits of the gateway's internal packages, which the tests pin.
const (
	MaxHeader       = 80 << 10
	MaxTrace        = 8 << 10
	ShutdownTimeout = 5 * time.Second

	ConnectPath   = "/v1/connect"
	CloseTimeout  = 5 * time.Second
	FrameSize     = 64 << 10
	MaxFraming    = 16 << 10
	MaxHello      = 20 << 10
	MaxLineRate   = 1000
	MaxOperations = 1024
)

// The requests and replies of the service cart.
type (
	Item struct {
		Item string `json:"item"`
		N    int64  `json:"n"`
	}
	Basket struct {
		Node   string            `json:"node"`
		Key    string            `json:"key"`
		Item   string            `json:"item"`
		N      int64             `json:"n"`
		Meta   map[string]string `json:"meta"`
		Caller rpc.Identity      `json:"caller"`
	}
	Failure struct {
		Code   uint64 `json:"code"`
		Detail any    `json:"detail"`
	}
)

// The methods of the service cart.
var (
	AddMethod  = rpc.NewMethod[Item, Basket]("cart.Add")
	FailMethod = rpc.NewMethod[Failure, Item]("cart.Fail")
	RawMethod  = rpc.NewMethod[[]byte, []byte]("cart.Raw")
	HangMethod = rpc.NewMethod[Item, Item]("cart.Hang")
	Sums       = rpc.NewStream[Item, Item]("cart.Sums")
)

// Idle returns the gateway of a node that has not started.
func Idle(t *testing.T) *gateway.Gateway {
	t.Helper()
	n, err := node.New(node.Config{Name: "a"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(n.Close)
	return gateway.New(n, gateway.Config{})
}

// Harness is a test cluster with a gateway on each node.
type Harness struct {
	*testcluster.Cluster[node.Config, *node.Node]

	T           testing.TB
	Members     []*node.Node
	URLs        []string
	HangStarted chan string // receives a value when a cart.Hang handler starts
	HangDone    chan string // receives a value when it returns
	Client      *http.Client
	Frozen      atomic.Value // name of the node whose handlers all block
}

// New starts count nodes, each with a gateway configured by cfg.
func New(t testing.TB, count int, cfg gateway.Config) *Harness {
	t.Helper()
	l := &Harness{T: t, HangStarted: make(chan string, 100), HangDone: make(chan string, 100)}
	l.Cluster = testcluster.New(t, node.New, l.defaults)
	l.Setup = l.HandleCart
	l.Client = &http.Client{Transport: &http.Transport{DialContext: l.Dial}}
	t.Cleanup(l.Client.CloseIdleConnections)
	for range count {
		l.Add(cfg)
	}
	return l
}

func (l *Harness) defaults(h testcluster.Host) node.Config {
	freeze := func(ctx context.Context, _ *rpc.Info, req any, next rpc.ServerHandler) (any, error) {
		if l.Frozen.Load() == h.Name {
			<-ctx.Done()
			return nil, ctx.Err() // a reply could race with the caller's timeout
		}
		return next(ctx, req)
	}
	return node.Config{
		Name: h.Name, Cluster: node.DefaultCluster, Bind: h.Bind, Seeds: h.Seeds, Network: h.Network, Logger: h.Logger,
		Profile: membership.Local, Table: router.Params{Partitions: 1 << 8},
		Limits:       node.Limits{ProbeTimeout: Timeout}, // do not fail over from a node that is only slow
		Interceptors: node.Interceptors{Server: []rpc.ServerInterceptor{freeze}},
	}
}

// Add starts one more node, with its gateway.
func (l *Harness) Add(cfg gateway.Config) {
	l.T.Helper()
	n := l.Start(string(rune('a' + len(l.Members))))
	l.Members = append(l.Members, n)
	l.URLs = append(l.URLs, l.Serve(gateway.New(n, cfg)))
	l.Agree()
}

// Serve serves a gateway on a free port and returns its URL.
func (l *Harness) Serve(g *gateway.Gateway) string {
	l.T.Helper()
	return l.ServeWith(g, nil)
}

// ServeWith is like Serve, with a custom handler.
func (l *Harness) ServeWith(g *gateway.Gateway, handler http.Handler) string {
	l.T.Helper()
	return l.ServeOn(func(ctx context.Context, at net.Listener) error { return g.Serve(ctx, at, handler, nil) })
}

// ServeOn runs serve on a free port until the test ends, and returns its URL. Its clients seem to be on its machine.
func (l *Harness) ServeOn(serve func(context.Context, net.Listener) error) string {
	l.T.Helper()
	return l.serveAt(OnLoopback(l.Listen("gateway")), serve)
}

// ServeRemote is like Serve, but in virtual time the gateway sees that its clients are on another machine.
func (l *Harness) ServeRemote(g *gateway.Gateway) string {
	l.T.Helper()
	return l.serveAt(l.Listen("gateway"), func(ctx context.Context, at net.Listener) error { return g.Serve(ctx, at, nil, nil) })
}

func (l *Harness) serveAt(at net.Listener, serve func(context.Context, net.Listener) error) string {
	l.T.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- serve(ctx, at) }()
	l.T.Cleanup(func() {
		cancel()
		if err := testkit.Await(l.T, Timeout, "end of Serve", ended); err != nil {
			l.T.Errorf("Serve: %v", err)
		}
	})
	return "http://" + at.Addr().String()
}

// HandleCart registers the methods of the service cart. It is the default Setup.
func (l *Harness) HandleCart(n *node.Node) {
	AddMethod.Handle(n, func(ctx context.Context, req *Item) (*Basket, error) {
		info, _ := rpc.InfoFrom(ctx)
		return &Basket{Node: n.Name(), Key: info.Key(), Item: req.Item, N: req.N, Meta: info.Metadata, Caller: info.Caller}, nil
	})
	FailMethod.Handle(n, func(_ context.Context, req *Failure) (*Item, error) {
		e := rpc.Errorf(rpc.Code(req.Code), "as you wish").After(1500 * time.Millisecond)
		if req.Detail != nil {
			e.Detail, _ = rpc.Encode(nil, req.Detail)
		}
		return nil, e
	})
	RawMethod.Handle(n, func(_ context.Context, req *[]byte) (*[]byte, error) {
		reply := append(bytes.Clone(*req), 0xc1)
		return &reply, nil
	})
	HangMethod.Handle(n, func(ctx context.Context, req *Item) (*Item, error) {
		l.HangStarted <- req.Item
		<-ctx.Done()
		l.HangDone <- req.Item
		return nil, ctx.Err()
	})
	Sums.Handle(n, func(_ context.Context, s *rpc.ServerStream[Item, Item]) error {
		var sum Item
		for msg, err := range s.All() {
			if err != nil {
				return err
			}
			if msg.Item == "fail" {
				return rpc.Errorf(rpc.NotFound, "no such item")
			}
			sum.N += msg.N
			if err := s.Send(&sum); err != nil {
				return err
			}
		}
		return s.Send(&Item{Item: "all", N: sum.N})
	})
}

// Must panics on an error.
func Must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}
