package node

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/mux"
	"github.com/meshnode/meshnode/transport/wire"
)

// For every caller, the keys of a service belong to the members that serve it. A member that serves
// the service but not the method returns an error that explains the fix.
func TestKeysBelongToServersOfService(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		nodes := l.cluster("a", "b")
		a, b := nodes[0], nodes[1]
		some, other := rpc.NewMethod[job, report]("some.Method"), rpc.NewMethod[job, report]("some.Other")
		serve := func(m rpc.Method[job, report], n *Node) {
			m.Handle(n, func(context.Context, *job) (*report, error) { return &report{Node: n.Name()}, nil })
		}
		serve(some, a)
		serve(other, a)
		agree(t, nodes...)
		key := keysOf(a, "b", 1)[0]
		callers := map[string]rpc.Caller{"a": a, "b": b, "a client of a": dial(t, a, client.Config{}), "a client of b": dial(t, b, client.Config{})}
		for name, from := range callers {
			if got, err := some.Call(t.Context(), from, &job{}, rpc.Key(key)); err != nil || got.Node != "a" {
				t.Errorf("from %s: %+v, %v", name, got, err)
			}
			if got, err := work.Call(t.Context(), from, &job{}, rpc.Key(key)); err != nil || got.Node != "b" {
				t.Errorf("another service, from %s: %+v, %v", name, got, err)
			}
		}
		if code, _ := dialMsgpackRPC(t, b).ask(some.Name(), map[string]any{}, map[string]any{"key": key}); code != "OK" {
			t.Errorf("MessagePack-RPC: %s", code)
		}
		serve(some, b)
		agree(t, nodes...)
		for name, from := range callers {
			if got, err := some.Call(t.Context(), from, &job{}, rpc.Key(key)); err != nil || got.Node != "b" {
				t.Errorf("once both serve it, from %s: %+v, %v", name, got, err)
			}
			e := wantCode(t, errOf(other.Call(t.Context(), from, &job{}, rpc.Key(key))), rpc.Unimplemented)
			if !strings.Contains(e.Message, `node b owns the key`) || !strings.Contains(e.Message, `every member that serves "some"`) {
				t.Errorf("a method that the owner lacks, from %s: %v", name, e)
			}
			nobody := rpc.NewMethod[job, report]("none.Method")
			if e := wantCode(t, errOf(nobody.Call(t.Context(), from, &job{}, rpc.Key(key))), rpc.Unimplemented); !strings.Contains(e.Message, `no member serves "none"`) {
				t.Errorf("a service that nobody serves, from %s: %v", name, e)
			}
		}
		if got := b.Stats()["keyed_unserved"]; got != uint64(2*len(callers)) {
			t.Errorf("%d calls are counted", got)
		}
		if got := strings.Count(l.log("b").String(), "has no handler for the method"); got != 1 {
			t.Errorf("%d lines for one method", got)
		}
	})
}

// A node that neither owns a key nor serves the method refers the caller to the owner. The tables
// may differ for a moment, and the owner may serve the method.
func TestNonOwnerRedirectsUnservedMethod(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		nodes := l.cluster("a", "b", "c")
		a, b, c := nodes[0], nodes[1], nodes[2]
		some := rpc.NewMethod[job, report]("some.Method", rpc.Idempotent())
		some.Handle(c, func(context.Context, *job) (*report, error) { return &report{Node: "c"}, nil })
		for _, key := range keysOf(b, "c", 20) {
			injectOwners(t, a, "b", "a")
			if _, believed := a.ClusterTable().Lookup(key); believed != "b" {
				continue
			}
			if got, err := some.Call(t.Context(), a, &job{}, rpc.Key(key)); err != nil || got.Node != "c" {
				t.Fatalf("%+v, %v", got, err)
			}
			conn, err := coreOf(a).router.View().Peers["b"].Conn(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			for _, way := range []wire.Takeover{wire.ServedByOwner, wire.ForFailover, wire.ForSpill} {
				reply, err := conn.Call(t.Context(), &mux.Request{Method: some.Name(), Meta: wire.Meta{
					Partition: int64(b.ClusterTable().Partition(key)), Key: []byte(key), Takeover: way,
				}})
				if err != nil {
					t.Fatal(err)
				}
				if rpc.Code(reply.Code) != rpc.NotOwner || string(reply.Meta.Owner) != "c" {
					t.Errorf("as %d: %v, owner %q", way, rpc.Code(reply.Code), reply.Meta.Owner)
				}
				reply.Release()
			}
			if got := b.Stats()["keyed_unserved"]; got != 0 {
				t.Errorf("%d are counted", got)
			}
			return
		}
		t.Fatal("no key is believed to be of b")
	})
}

// A request for a service's table returns that table and its changes, or an error if no member
// serves it.
func TestTableLookupByService(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		nodes := l.cluster("a", "b", "c")
		one, two := rpc.NewMethod[job, report]("one.Method"), rpc.NewMethod[job, report]("two.Method")
		serve := func(m rpc.Method[job, report], n *Node) {
			m.Handle(n, func(context.Context, *job) (*report, error) { return &report{Node: n.Name()}, nil })
		}
		serve(one, nodes[0])
		serve(two, nodes[1])
		serve(two, nodes[2])
		agree(t, nodes...)
		testkit.EventuallyNoError(t, waitTimeout, "each knows whose the keys are", func() error {
			for _, asked := range []string{"a", "b"} {
				for service, owners := range map[string]string{"one": "a", "two": "b,c", "two.*": "b,c", "": "a,b,c", "mesh": "a,b,c"} {
					ring, err := adminrpc.Ring.Call(t.Context(), nodes[0], &adminrpc.RingRequest{Service: service}, rpc.Peer(asked))
					if err != nil {
						return err
					}
					var names []string
					for _, s := range ring.Shares {
						names = append(names, s.Name)
					}
					if got := strings.Join(names, ","); got != owners {
						return fmt.Errorf("%s says that %q belongs to %s, want %s", asked, service, got, owners)
					}
					serves := owners == "a,b,c" || strings.Contains(owners, asked)
					if n := len(ring.Changes); serves != (n > 0) || n > 0 && ring.Changes[n-1].New != ring.Fingerprint {
						return fmt.Errorf("%s on %q: changes %+v of table %s", asked, service, ring.Changes, ring.Fingerprint)
					}
				}
			}
			return nil
		})
		none := "nosuch"
		for what, err := range map[string]error{
			"ring":    errOf(adminrpc.Ring.Call(t.Context(), nodes[0], &adminrpc.RingRequest{Service: none})),
			"owner":   errOf(adminrpc.Owner.Call(t.Context(), nodes[0], &adminrpc.OwnerRequest{Keys: []string{"k"}, Service: none})),
			"explain": errOf(adminrpc.Explain.Call(t.Context(), nodes[0], &adminrpc.ExplainRequest{Key: "k", Service: none})),
		} {
			if e := wantCode(t, err, rpc.NotFound); !strings.Contains(e.Message, `no member serves "nosuch"`) {
				t.Errorf("%s: %v", what, e)
			}
		}
	})
}
