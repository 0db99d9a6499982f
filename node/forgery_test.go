package node

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/meshnode/meshnode/internal/call/forward"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/mux"
	"github.com/meshnode/meshnode/transport/wire"
)

// Only members can name the original caller of a forwarded call.
func TestCallerCannotBeForged(t *testing.T) {
	withAndWithoutTLS(t, func(t *testing.T, l *callerHarness) {
		secure := l.pki != nil
		const all = wire.CallerForwarded | wire.CallerMember | wire.CallerVerified
		cli, x := rpc.Identity{Role: rpc.RoleAdmin}, rpc.Identity{Name: "x", Role: rpc.RoleAdmin}
		if secure {
			cli = rpc.Identity{Name: "cli", Verified: true, Role: rpc.RoleCall}
			x.Verified, x.Role = true, rpc.RoleCall
		}
		client, named := l.rawPeer(t, "", 0, l.a), l.rawPeer(t, "x", 7, l.a)
		meta := func(m wire.Meta) wire.Meta { m.Partition = wire.NoPartition; return m }
		user := func(keys ...string) (pairs []wire.Pair) {
			for _, k := range keys {
				pairs = append(pairs, wire.Pair{Key: []byte(k), Value: []byte("a")})
			}
			return pairs
		}
		for i, c := range []struct {
			what string
			conn *mux.Conn
			meta wire.Meta
			code rpc.Code
			want rpc.Identity // if it is executed
		}{
			{"a client for a member", client, meta(wire.Meta{Caller: all, CallerName: []byte("b")}), rpc.PermissionDenied, x},
			{"a client for a client", client, meta(wire.Meta{Caller: wire.CallerForwarded, CallerName: []byte("cli")}), rpc.PermissionDenied, x},
			{"a client for nobody", client, meta(wire.Meta{Caller: wire.CallerForwarded}), rpc.PermissionDenied, x},
			{"a client, without the bit", client, meta(wire.Meta{Caller: wire.CallerMember, CallerName: []byte("b")}), rpc.InvalidArgument, x},
			{"a client, all bits", client, meta(wire.Meta{Caller: 255, CallerName: []byte("b")}), rpc.PermissionDenied, x},
			{"a client, claims alone", client, meta(wire.Meta{Session: []byte(`c {"sub":"b"}`)}), rpc.OK, cli},
			{"a client, the name alone", client, meta(wire.Meta{CallerName: []byte("b")}), rpc.OK, cli},
			{"a client, by metadata", client, meta(wire.Meta{User: user("caller", "caller-name", "mesh-caller", "\x11", "17", "Caller")}), rpc.OK, cli},
			{"a client with a message", client, meta(wire.Meta{User: user("mesh-message")}), rpc.PermissionDenied, x},
			{"a stranger with a message", named, meta(wire.Meta{User: user("mesh-message")}), rpc.NotOwner, x},
			{"a client", client, meta(wire.Meta{}), rpc.OK, cli},
			{"a node that is no member", named, meta(wire.Meta{Caller: all, CallerName: []byte("b")}), rpc.NotOwner, x},
			{"such a node, for itself", named, meta(wire.Meta{}), rpc.OK, x},
		} {
			id := fmt.Sprint(c.what, i)
			body, err := who.Spec().Request().Encode(nil, &whoRequest{ID: id}, 0)
			if err != nil {
				t.Fatal(err)
			}
			before := l.a.Stats()["callers_refused"]
			req := mux.Request{Method: who.Name(), Body: body, Meta: c.meta, Deadline: time.Now().Add(waitTimeout)}
			reply, err := c.conn.Call(t.Context(), &req)
			if err != nil {
				t.Fatal(err)
			}
			if rpc.Code(reply.Code) != c.code || c.code != rpc.OK && reply.Meta.Fingerprint == 0 {
				t.Errorf("%s: %v %s", c.what, rpc.Code(reply.Code), reply.Meta.Message)
			}
			reply.Release()
			if c.code == rpc.OK {
				if got := l.awaitRecords(t, id, 1); got[0].Caller != c.want {
					t.Errorf("%s is taken for %+v, want %+v", c.what, got[0].Caller, c.want)
				}
				continue
			}
			req.Method, req.Body = whoStream.Spec().Name(), nil
			if _, refusal, err := c.conn.Open(t.Context(), &req); err != nil || rpc.Code(refusal.Code) != c.code {
				t.Errorf("a stream of %s: %+v, %v", c.what, refusal, err)
			} else {
				refusal.Release()
			}
			req.Method, req.Body = whoInline.Name(), body
			if err := c.conn.Notify(&req); err != nil {
				t.Error(err)
			}
			testkit.EventuallyNoError(t, waitTimeout, "three refusals", func() error {
				if got := l.a.Stats()["callers_refused"]; got != before+3 {
					return fmt.Errorf("%d", got-before)
				}
				return nil
			})
			l.seenMu.Lock()
			if got := l.seen[id]; len(got) > 0 {
				t.Errorf("%s was executed: %+v", c.what, got)
			}
			l.seenMu.Unlock()
		}
		if got := strings.Count(l.log("a").String(), "forwarded on behalf of another caller"); got != 2 {
			t.Errorf("%d lines for two connections", got)
		}
		c := l.client(t, l.a, "")
		for _, to := range []rpc.CallOption{rpc.Any(""), rpc.Peer("b"), rpc.Key("k")} {
			_, err := who.Call(t.Context(), c, &whoRequest{}, to, rpc.OnBehalf(rpc.Identity{Name: "b", Member: true}))
			wantCode(t, err, rpc.PermissionDenied)
		}
		_, err := whoStream.Open(t.Context(), c, rpc.OnBehalf(rpc.Identity{Name: "b", Member: true}))
		wantCode(t, err, rpc.PermissionDenied)
		f := l.msgpackRPC(t, l.a)
		for _, option := range []string{"caller", "for", "metadata", "peer_name"} {
			if code, _ := f.ask("who.Calls", nil, map[string]any{option: "b"}); code != "InvalidArgument" {
				t.Errorf("the option %s: %s", option, code)
			}
		}
		code, _ := f.ask(forward.Method.Name(), map[string]any{ // as JSON would have it, and as the wire has
			"method": who.Name(), "body": mustMarshal(t, whoRequest{ID: "foreign"}), "peer": "b", "for": "a", "caller": 7, "Caller": map[string]any{"Member": true},
			"metadata": map[string]any{"caller": "b"},
		})
		if got := l.awaitRecords(t, "foreign", 1); code != "OK" || got[0].Caller != cli || got[0].Peer != "a" {
			t.Errorf("a forwarded call of a foreign client: %s, %+v", code, got)
		}
		if secure { // the certificate of a node makes no member of a client
			node := l.client(t, l.a, "b")
			if err := errOf(who.Call(t.Context(), node, &whoRequest{ID: "node"})); err != nil {
				t.Fatal(err)
			}
			if got, want := l.awaitRecords(t, "node", 1)[0].Caller, (rpc.Identity{Name: "b", Verified: true, Role: rpc.RoleCall}); got != want {
				t.Errorf("a client with the certificate of a node is %+v, want %+v", got, want)
			}
		}
	})
}

func mustMarshal(t *testing.T, v any) []byte {
	t.Helper()
	b, err := msgpack.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// One small request must not become ever more calls.
func TestForwardDoesNotAmplify(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		a := newHarness(t).start("a")
		wrap := func(inner *forward.Request, all bool) *forward.Request {
			body, err := rpc.Encode(nil, inner)
			if err != nil {
				t.Fatal(err)
			}
			return &forward.Request{Method: forward.Method.Name(), Body: body, All: all}
		}
		ping := &forward.Request{Method: adminrpc.Ping.Name(), All: true}
		deepest := wrap(wrap(wrap(ping, false), false), false)
		for req, want := range map[*forward.Request]rpc.Code{
			deepest: rpc.OK, wrap(wrap(ping, true), false): rpc.InvalidArgument, wrap(deepest, false): rpc.InvalidArgument,
		} {
			if reply, err := forward.Method.Call(t.Context(), a, req); err != nil || reply.Answers[0].Code != want {
				t.Errorf("%+v, %v; want %v", reply, err, want)
			}
		}
	})
}
