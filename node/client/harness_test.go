package client_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/internal/control/extension"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
)

func TestMain(m *testing.M) { os.Exit(testkit.Run(m, waitTimeout)) }

// waitTimeout is how long a test waits for an expected event.
const waitTimeout = 20 * time.Second

type (
	job struct {
		Do   string // a key of harness.do; empty: reply with a report
		Data []byte
	}
	report struct {
		Node      string
		Keyed     bool
		Partition uint32
		Data      []byte
	}
	workFunc func(ctx context.Context, n *node.Node, req *job) (*report, error)
)

var (
	work = rpc.NewMethod[job, report]("lab.Work")
	safe = rpc.NewMethod[job, report]("lab.Safe", rpc.Idempotent())
	feed = rpc.NewStream[int, int]("lab.Feed")
)

// harness is a simulated cluster whose nodes serve work, safe and feed.
type harness struct {
	*testcluster.Cluster[node.Config, *node.Node]
	t    testing.TB
	do   map[string]workFunc
	edit func(*node.Config) // applied to nodes that start later
}

func newHarness(t testing.TB) *harness {
	l := &harness{t: t, do: map[string]workFunc{}, edit: func(*node.Config) {}}
	l.Cluster = testcluster.New(t, node.New, func(h testcluster.Host) node.Config {
		cfg := node.Config{
			Name: h.Name, Cluster: h.Cluster, Bind: h.Bind, Seeds: h.Seeds, Network: h.Network, Logger: h.Logger,
			Profile: membership.Local, Table: router.Params{Partitions: 1 << 8},
		}
		l.edit(&cfg)
		return cfg
	})
	l.Setup = func(n *node.Node) {
		serve := func(ctx context.Context, req *job) (*report, error) {
			if act := l.do[req.Do]; act != nil {
				return act(ctx, n, req)
			}
			info, _ := rpc.InfoFrom(ctx)
			return &report{Node: n.Name(), Keyed: info.Keyed, Partition: info.Partition, Data: req.Data}, nil
		}
		work.Handle(n, serve)
		safe.Handle(n, serve)
		feed.Handle(n, func(ctx context.Context, _ *rpc.ServerStream[int, int]) error {
			<-ctx.Done()
			return ctx.Err()
		})
	}
	return l
}

// cluster starts the named nodes and waits until they agree.
func (l *harness) cluster(names ...string) []*node.Node {
	l.t.Helper()
	for _, name := range names {
		l.Start(name)
	}
	l.Agree()
	return l.Nodes()
}

// addr returns an address with a fixed port on a simulated machine.
func (l *harness) addr(machine string) string {
	return netip.AddrPortFrom(l.Machine(machine).Addr(), 7101).String()
}

// dial connects a client, by default from the machine "client".
func (l *harness) dial(addr string, cfg client.Config) *client.Client {
	l.t.Helper()
	cfg.Network = cmp.Or(cfg.Network, l.Network("client"))
	c, err := client.Dial(l.t.Context(), addr, cfg)
	if err != nil {
		l.t.Fatal(err)
	}
	l.t.Cleanup(c.Close)
	return c
}

// awaitClientView waits until a client has learned the members, and routes by itself.
func awaitClientView(t testing.TB, c *client.Client, members int) {
	t.Helper()
	testkit.EventuallyNoError(t, waitTimeout, "the client knows the members", func() error {
		if _, err := adminrpc.Ping.Call(t.Context(), c, &adminrpc.PingRequest{}, rpc.Key("k")); err != nil {
			return err
		}
		if known := extension.Of(c).TableOf(routing.MeshService()).Len(); known != members {
			return fmt.Errorf("%d members", known)
		}
		return nil
	})
}

// await waits until a channel is closed or has a value.
func await[T any](t testing.TB, what string, ch <-chan T) T {
	t.Helper()
	return testkit.Await(t, waitTimeout, what, ch)
}

// wantCode fails unless err is an *rpc.Error with that code.
func wantCode(t testing.TB, err error, want rpc.Code) *rpc.Error {
	t.Helper()
	var e *rpc.Error
	if !errors.As(err, &e) || e.Code != want {
		t.Fatalf("error is %T %v, want an *rpc.Error with code %v", err, err, want)
	}
	return e
}

// keysOf returns so many keys that owner owns by n's table.
func keysOf(n *node.Node, owner string, count int) (keys []string) {
	for i := 0; len(keys) < count; i++ {
		key := fmt.Sprintf("key-%d", i)
		if _, name := n.ClusterTable().Lookup(key); name == owner {
			keys = append(keys, key)
		}
	}
	return keys
}
