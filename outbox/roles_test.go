package outbox

import (
	"maps"
	"testing"

	"github.com/meshnode/meshnode/admin"
	"github.com/meshnode/meshnode/internal/rpcspec"
	"github.com/meshnode/meshnode/rpc"
)

func TestRolesOfMethods(t *testing.T) {
	t.Parallel()
	a := newHarness(t).start("a")
	want := map[string]rpc.Role{
		"outbox.Await": rpc.RoleRead, "outbox.List": rpc.RoleRead, "outbox.Show": rpc.RoleRead, "outbox.Status": rpc.RoleRead,
		"outbox.Enqueue": rpc.RoleCall,
		"outbox.Decide":  rpc.RoleAdmin, "outbox.Fetch": rpc.RoleAdmin, "outbox.Refuse": rpc.RoleAdmin, "outbox.Where": rpc.RoleAdmin,
	}
	served, err := admin.Methods.Call(t.Context(), a.n, nil)
	if err != nil {
		t.Fatal(err)
	}
	got := map[string]rpc.Role{}
	for _, method := range served.Methods {
		if rpcspec.ServiceOf(method) != "outbox" {
			continue
		}
		spec, _ := rpc.Untyped(method)
		for role := rpc.RoleAdmin; role >= rpc.RoleRead; role-- {
			before := a.n.Stats()["calls_denied"]
			_ = a.n.Invoke(t.Context(), &rpc.Call{Spec: spec, Req: &[]byte{0x80}, Dest: rpc.Dest{Kind: rpc.ToPeer, Peer: "a"}, For: &rpc.Identity{Role: role}})
			if a.n.Stats()["calls_denied"] == before {
				got[method] = role
			}
		}
	}
	if !maps.Equal(got, want) {
		t.Errorf("the methods require %v, want %v", got, want)
	}
}

func TestEnqueuedLeaveKeepsRole(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	a, b := h.start("a"), h.start("b")
	h.allHeld(a, b)
	for _, key := range []string{"k0", "k1", "k2", "k3"} {
		req := &EnqueueRequest{Method: admin.Leave.Name(), Key: key, Body: []byte{0x80}}
		reply, err := EnqueueMethod.Call(t.Context(), b.n, req, rpc.Peer("a"), rpc.OnBehalf(rpc.Identity{Role: rpc.RoleCall}))
		if err != nil {
			t.Fatal(err)
		}
		if end, err := a.box.Await(h.within(), reply.ID); err != nil || rpc.CodeOf(end.Err) != rpc.PermissionDenied {
			t.Errorf("%s: %v, %v; want PermissionDenied", key, end.Err, err)
		}
	}
}
