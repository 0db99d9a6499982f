package routing

import (
	"testing"

	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/mux"
)

// A member whose certificate has expired is not verified, though its connections stay. Those of
// others do not, and a newer certificate counts for those that a member has opened before.
func TestIdentityFollowsCertificateExpiry(t *testing.T) {
	for _, c := range []struct {
		identity                  identityState
		boot                      uint64
		member, verified, vouched bool
	}{
		{identityVerified, 7, true, true, true},
		{identityExpired, 7, false, false, true},
		{identityPending, 7, false, true, false},
		{identityRejected, 7, false, true, false},
		{identityVerified, 8, false, true, false}, // another life of the name
		{identityExpired, 8, false, true, false},
	} {
		r := new(Router)
		r.view.Store(&View{Peers: map[string]*Peer{"x": {boot: 7, identity: c.identity}}})
		id := mux.Identity{Name: "x", Subject: "x", Boot: c.boot, Verified: true}
		want := rpc.Identity{Name: "x", Member: c.member, Verified: c.verified, Role: rpc.RoleCall}
		if c.member {
			want.Role = rpc.RoleAdmin
		}
		if got, vouched := r.View().IdentityOf(id), r.Vouches(id); got != want || vouched != c.vouched {
			t.Errorf("%v, boot id %d: %+v, vouched for: %v", c.identity, c.boot, got, vouched)
		}
		if r.Vouches(mux.Identity{Subject: "x", Boot: 7, Verified: true}) {
			t.Error("a client is vouched for by its name")
		}
	}
}
