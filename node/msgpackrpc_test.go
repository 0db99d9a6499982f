package node

import (
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/rpc"
)

// mprpcClient is a plain MessagePack-RPC client.
type mprpcClient struct {
	net.Conn
	t   *testing.T
	dec *msgpack.Decoder
}

func dialMsgpackRPC(t *testing.T, n *Node) *mprpcClient {
	t.Helper()
	return newMsgpackRPCClient(t, connect(t, n))
}

func newMsgpackRPCClient(t *testing.T, nc net.Conn) *mprpcClient {
	t.Helper()
	t.Cleanup(func() { _ = nc.Close() })
	if err := nc.SetDeadline(time.Now().Add(waitTimeout)); err != nil {
		t.Fatal(err)
	}
	c := &mprpcClient{Conn: nc, t: t, dec: msgpack.NewDecoder(nc)}
	c.dec.UseLooseInterfaceDecoding(true)
	return c
}

func (c *mprpcClient) send(message ...any) {
	c.t.Helper()
	b, err := msgpack.Marshal(message)
	if err == nil {
		_ = c.SetDeadline(time.Now().Add(waitTimeout)) // for each request, however long the test takes
		_, err = c.Write(b)
	}
	if err != nil {
		c.t.Fatal(err)
	}
}

// ask returns the code of the error, or OK and the result.
func (c *mprpcClient) ask(method string, params ...any) (code string, result map[string]any) {
	c.t.Helper()
	if params == nil {
		params = []any{}
	}
	c.send(0, 1, method, params)
	return c.answer()
}

func (c *mprpcClient) answer() (code string, result map[string]any) {
	c.t.Helper()
	v, err := c.dec.DecodeSlice()
	if err != nil {
		c.t.Fatalf("no answer: %v", err)
	}
	if e, ok := v[2].([]any); ok {
		code, _, _ = strings.Cut(e[1].(string), ": ")
		return code, nil
	}
	result, _ = v[3].(map[string]any)
	return "OK", result
}

// A MessagePack-RPC client reaches owners, peers and any node through one node.
func TestMsgpackRPCCalls(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		type m = map[string]any
		l := newHarness(t)
		nodes := l.cluster("a", "b", "c")
		a := nodes[0]
		solo := rpc.NewMethod[[]byte, []byte]("lab.Solo")
		solo.Handle(nodes[2], func(_ context.Context, req *[]byte) (*[]byte, error) { return req, nil })
		c := dialMsgpackRPC(t, a)
		for _, owner := range []string{"a", "b", "c"} {
			for _, key := range keysOf(a, owner, 3) {
				code, got := c.ask("lab.Work", m{"Key": key, "Data": []byte("x")}, m{"key": key})
				if code != "OK" || got["Node"] != owner || got["Keyed"] != true || got["Data"] != "x" {
					t.Errorf("key %q of %s: %s, %v", key, owner, code, got)
				}
				if ran := l.executed(key); len(ran) != 1 {
					t.Errorf("key %q ran on %v", key, ran)
				}
			}
			code, got := c.ask("lab.Work", nil, m{"peer": owner})
			if code != "OK" || got["Node"] != owner || got["Keyed"] != false {
				t.Errorf("peer %s: %s, %v", owner, code, got)
			}
			if code, got := c.ask("lab.Work"); code != "OK" || got["Node"] != "a" {
				t.Errorf("served here: %s, %v", code, got)
			}
		}
		if code, _ := c.ask("lab.Solo", []byte("x")); code != "OK" {
			t.Errorf("served by one other: %s", code)
		}
		for what, code := range map[string]string{
			"lab.Nope": "Unimplemented", "lab Work": "InvalidArgument", "lab.Safe": "OK",
		} {
			if got, _ := c.ask(what); got != code {
				t.Errorf("%s: %s, want %s", what, got, code)
			}
		}
		if code, _ := c.ask("lab.Work", nil, m{"peer": "z"}); code != "Unavailable" {
			t.Errorf("unknown peer: %s", code)
		}
		stats := a.Stats()
		if stats["mprpc_conns"] != 1 || stats["mprpc_calls"] != 20 || stats["mprpc_errors"] != 3 {
			t.Errorf("counters %v", stats)
		}
	})
}

// A leaving node answers the calls that its MessagePack-RPC clients have already sent.
func TestMsgpackRPCDrain(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		running, release := make(chan struct{}, 8), make(chan struct{})
		l.do["block"] = func(_ context.Context, n *Node, _ *job) (*report, error) {
			running <- struct{}{}
			<-release
			return &report{Node: n.Name()}, nil
		}
		nodes := l.cluster("a", "b")
		a := nodes[0]
		c := dialMsgpackRPC(t, a)
		for i, peer := range []string{"a", "b"} {
			c.send(0, i, "lab.Work", []any{map[string]any{"Do": "block"}, map[string]any{"peer": peer}})
		}
		await(t, "one call runs", running)
		await(t, "both calls run", running)
		stopped := make(chan error, 1)
		go func() { stopped <- a.Stop(t.Context()) }()
		testkit.EventuallyNoError(t, waitTimeout, "it drains", func() error {
			if nodes[1].ClusterTable().Has("a") {
				return fmt.Errorf("b still routes to a")
			}
			return nil
		})
		close(release)
		for range 2 {
			if code, _ := c.answer(); code != "OK" {
				t.Errorf("a call that was under way: %s", code)
			}
		}
		if _, err := c.Read(make([]byte, 1)); err != io.EOF {
			t.Errorf("then the client sees %v", err)
		}
		_ = c.Close()
		if err := await(t, "Stop", stopped); err != nil {
			t.Errorf("Stop: %v", err)
		}
	})
}

// A node that is configured without such clients hangs up on them.
func TestMsgpackRPCDisabled(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		l.edit = func(cfg *Config) { cfg.NoMsgpackRPC = true }
		a := l.start("a")
		wantCountedOnce(t, a, "a client", "\x94\x00\x01\xa5hello\x90", "streams_refused")
	})
}
