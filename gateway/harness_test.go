package gateway

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
)

func TestMain(m *testing.M) { os.Exit(testkit.Run(m, testTimeout)) }

// testTimeout limits how long a test waits for an expected event.
const testTimeout = 20 * time.Second

// Limits of the internal packages, which the tests pin.
const (
	maxHeader       = 80 << 10
	maxTrace        = 8 << 10
	shutdownTimeout = 5 * time.Second

	connectPath   = "/v1/connect"
	closeTimeout  = 5 * time.Second
	frameSize     = 64 << 10
	maxFraming    = 16 << 10
	maxHello      = 16 << 10
	maxLineRate   = 1000
	maxOperations = 1024
)

type object = map[string]any

type (
	item struct {
		Item string `json:"item"`
		N    int64  `json:"n"`
	}
	basket struct {
		Node   string            `json:"node"`
		Key    string            `json:"key"`
		Item   string            `json:"item"`
		N      int64             `json:"n"`
		Meta   map[string]string `json:"meta"`
		Caller rpc.Identity      `json:"caller"`
	}
	failure struct {
		Code   uint64 `json:"code"`
		Detail any    `json:"detail"`
	}
)

var (
	addMethod  = rpc.NewMethod[item, basket]("cart.Add")
	failMethod = rpc.NewMethod[failure, item]("cart.Fail")
	rawMethod  = rpc.NewMethod[[]byte, []byte]("cart.Raw")
	hangMethod = rpc.NewMethod[item, item]("cart.Hang")
	sums       = rpc.NewStream[item, item]("cart.Sums")
)

// newIdleGateway returns the gateway of a node that has not started.
func newIdleGateway(t *testing.T) *Gateway {
	t.Helper()
	n, err := node.New(node.Config{Name: "a"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(n.Close)
	return New(n, Config{})
}

// harness is a test cluster with a gateway on each node.
type harness struct {
	*testcluster.Cluster[node.Config, *node.Node]

	t           testing.TB
	nodes       []*node.Node
	urls        []string
	hangStarted chan string // receives a value when a cart.Hang handler starts
	hangDone    chan string // receives a value when it returns
	client      *http.Client
	frozen      atomic.Value // name of the node whose handlers all block
}

// newHarness starts count nodes, each with a gateway configured by cfg.
func newHarness(t testing.TB, count int, cfg Config) *harness {
	t.Helper()
	l := &harness{t: t, hangStarted: make(chan string, 100), hangDone: make(chan string, 100)}
	l.Cluster = testcluster.New(t, node.New, l.defaults)
	l.Setup = l.serve
	l.client = &http.Client{Transport: &http.Transport{DialContext: l.Dial}}
	t.Cleanup(l.client.CloseIdleConnections)
	for range count {
		l.add(cfg)
	}
	return l
}

func (l *harness) defaults(h testcluster.Host) node.Config {
	freeze := func(ctx context.Context, _ *rpc.Info, req any, next rpc.ServerHandler) (any, error) {
		if l.frozen.Load() == h.Name {
			<-ctx.Done()
			return nil, ctx.Err() // a reply could race with the caller's timeout
		}
		return next(ctx, req)
	}
	return node.Config{
		Name: h.Name, Bind: h.Bind, Seeds: h.Seeds, Network: h.Network, Logger: h.Logger,
		Profile: membership.Local, Table: router.Params{Partitions: 1 << 8},
		Limits:       node.Limits{ProbeTimeout: testTimeout}, // do not fail over from a node that is only slow
		Interceptors: node.Interceptors{Server: []rpc.ServerInterceptor{freeze}},
	}
}

// add starts one more node, with its gateway.
func (l *harness) add(cfg Config) {
	l.t.Helper()
	n := l.Start(string(rune('a' + len(l.nodes))))
	l.nodes = append(l.nodes, n)
	l.urls = append(l.urls, l.listen(New(n, cfg)))
	l.Agree()
}

// listen serves a gateway on a free port and returns its URL.
func (l *harness) listen(g *Gateway) string {
	l.t.Helper()
	return l.listenWith(g, nil)
}

// listenWith is like listen, with a custom handler.
func (l *harness) listenWith(g *Gateway, handler http.Handler) string {
	l.t.Helper()
	return l.listenOn(func(ctx context.Context, at net.Listener) error { return g.Serve(ctx, at, handler, nil) })
}

// listenOn runs serve on a free port until the test ends, and returns its URL.
func (l *harness) listenOn(serve func(context.Context, net.Listener) error) string {
	l.t.Helper()
	at := l.Listen("gateway")
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- serve(ctx, at) }()
	l.t.Cleanup(func() {
		cancel()
		if err := testkit.Await(l.t, testTimeout, "end of Serve", ended); err != nil {
			l.t.Errorf("Serve: %v", err)
		}
	})
	return "http://" + at.Addr().String()
}

func (l *harness) serve(n *node.Node) {
	addMethod.Handle(n, func(ctx context.Context, req *item) (*basket, error) {
		info, _ := rpc.InfoFrom(ctx)
		return &basket{Node: n.Name(), Key: info.Key(), Item: req.Item, N: req.N, Meta: info.Metadata, Caller: info.Caller}, nil
	})
	failMethod.Handle(n, func(_ context.Context, req *failure) (*item, error) {
		e := rpc.Errorf(rpc.Code(req.Code), "as you wish").After(1500 * time.Millisecond)
		if req.Detail != nil {
			e.Detail, _ = rpc.Encode(nil, req.Detail)
		}
		return nil, e
	})
	rawMethod.Handle(n, func(_ context.Context, req *[]byte) (*[]byte, error) {
		reply := append(bytes.Clone(*req), 0xc1)
		return &reply, nil
	})
	hangMethod.Handle(n, func(ctx context.Context, req *item) (*item, error) {
		l.hangStarted <- req.Item
		<-ctx.Done()
		l.hangDone <- req.Item
		return nil, ctx.Err()
	})
	sums.Handle(n, func(_ context.Context, s *rpc.ServerStream[item, item]) error {
		var sum item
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
		return s.Send(&item{Item: "all", N: sum.N})
	})
}

// response is an HTTP response with its body read.
type response struct {
	*http.Response
	body string
}

// send makes a request. headers alternates names and values.
func (l *harness) send(method, url, body string, headers ...string) response {
	l.t.Helper()
	r, err := http.NewRequestWithContext(l.t.Context(), method, url, strings.NewReader(body))
	if err != nil {
		l.t.Fatal(err)
	}
	for i := 0; i+1 < len(headers); i += 2 {
		if headers[i] == "Host" {
			r.Host = headers[i+1]
		}
		r.Header.Add(headers[i], headers[i+1])
	}
	resp, err := l.client.Do(r)
	if err != nil {
		l.t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		l.t.Fatal(err)
	}
	return response{resp, string(text)}
}

// decoded unmarshals the JSON body of a response.
func decoded[T any](t *testing.T, a response) (v T) {
	t.Helper()
	if err := json.Unmarshal([]byte(a.body), &v); err != nil {
		t.Fatalf("status %d, %v: %s", a.StatusCode, err, a.body)
	}
	return v
}
