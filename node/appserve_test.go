package node

import (
	"context"
	"fmt"
	"net"
	"path/filepath"
	"testing"

	"github.com/meshnode/meshnode/internal/testcluster"
	"github.com/meshnode/meshnode/rpc"
)

// runApp replies to the calls of a service with the app's name until the connection closes.
func (c *mprpcClient) runApp(name, service string) {
	c.t.Helper()
	if code, got := c.ask("mesh.Serve", map[string]any{"services": []string{service}}); code != "OK" {
		c.t.Fatalf("%s may not serve: %s, %v", name, code, got)
	}
	go func() {
		for {
			call, err := c.dec.DecodeSlice()
			if err != nil {
				return
			}
			about := call[3].([]any)[1].(map[string]any)
			c.send(1, call[1], nil, map[string]any{"by": name, "key": about["key"], "method": call[2]})
		}
	}()
}

type served struct {
	By     string `msgpack:"by"`
	Key    string `msgpack:"key"`
	Method string `msgpack:"method"`
}

var addToCart = rpc.NewMethod[map[string]any, served]("cart.Add")

// Apps serve the keys of their nodes. When one is gone, the other takes its keys, and gives
// them back when it returns.
func TestAppsServeKeys(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		nodes := l.cluster("a", "b", "c")
		a, b, c := nodes[0], nodes[1], nodes[2]
		served := func(want map[string]string) func() error { // app by owner of the key in the mesh
			return func() error {
				for owner, program := range want {
					for _, key := range keysOf(a, owner, 3) {
						for _, from := range nodes {
							got, err := addToCart.Call(t.Context(), from, &map[string]any{}, rpc.Key(key))
							if err != nil || program != "" && got.By != program || got.Key != key || got.Method != "cart.Add" {
								return fmt.Errorf("key %s of %s from %s: %+v, %v", key, owner, from.Name(), got, err)
							}
						}
					}
				}
				return nil
			}
		}
		first := dialMsgpackRPC(t, a)
		first.runApp("one", "cart")
		eventually(t, "the only program serves every key", served(map[string]string{"a": "one", "b": "one", "c": "one"}))
		if code, _ := dialMsgpackRPC(t, a).ask("mesh.Serve", map[string]any{"services": []string{"cart"}}); code != "AlreadyExists" {
			t.Errorf("a second program at the same node: %s", code)
		}
		if code, _ := dialMsgpackRPC(t, a).ask("mesh.Serve", map[string]any{"services": []string{"new", "mesh"}}); code != "FailedPrecondition" {
			t.Errorf("the mesh's own service: %s", code)
		}
		if got := a.TableOf("new").Len(); got != 0 {
			t.Errorf("%d nodes serve what was refused", got)
		}
		dialMsgpackRPC(t, b).runApp("two", "cart")
		dialMsgpackRPC(t, c).runApp("three", "cart")
		eventually(t, "each serves its keys", served(map[string]string{"a": "one", "b": "two", "c": "three"}))
		_ = first.Close()
		eventually(t, "the others take over", served(map[string]string{"a": "", "b": "two", "c": "three"}))
		dialMsgpackRPC(t, a).runApp("four", "cart")
		eventually(t, "another takes its place", served(map[string]string{"a": "four", "b": "two", "c": "three"}))
	})
}

// Interceptors authorize an app's registration. An app cannot register a service of the node.
// Clients reach an app through any node.
func TestAppRegistrationIsAuthorized(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		l.edit = func(cfg *Config) {
			cfg.Interceptors.Server = append(cfg.Interceptors.Server, func(ctx context.Context, info *rpc.Info, req any, next rpc.ServerHandler) (any, error) {
				if info.Method == "mesh.Serve" && !info.Caller.Member && (*req.(*[]string))[0] == "bank" {
					return nil, rpc.PermissionDenied
				}
				return next(ctx, req)
			})
		}
		a := l.start("a")
		for service, want := range map[string]string{"bank": "PermissionDenied", work.Spec().Internal.Service: "FailedPrecondition"} {
			if code, _ := dialMsgpackRPC(t, a).ask("mesh.Serve", map[string]any{"services": []string{service}}); code != want {
				t.Errorf("%s: %s, want %s", service, code, want)
			}
		}
		dialMsgpackRPC(t, a).runApp("one", "cart")
		code, got := dialMsgpackRPC(t, a).ask("cart.Add", map[string]any{"item": "tea"})
		if code != "OK" || got["by"] != "one" {
			t.Errorf("%s, %v", code, got)
		}
	})
}

// A Unix socket is another way in.
func TestUnixSocket(t *testing.T) {
	t.Parallel()
	a := newHarness(t).cluster("a")[0]
	l, err := net.Listen("unix", filepath.Join(t.TempDir(), "s"))
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- a.ServeMsgpackRPC(l) }()
	nc, err := net.Dial("unix", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	newMsgpackRPCClient(t, nc).runApp("one", "cart")
	if got, err := addToCart.Call(t.Context(), a, &map[string]any{}, rpc.Key("k")); err != nil || got.By != "one" {
		t.Errorf("%+v, %v", got, err)
	}
	if err := a.Stop(context.Background()); err != nil {
		t.Error(err)
	}
	if err := await(t, "the socket", ended); err != nil {
		t.Errorf("it ended with %v", err)
	}
}
