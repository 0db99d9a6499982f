package routing

import (
	"net/netip"
	"testing"

	"github.com/meshnode/meshnode/internal/traffic/placement"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/transport/wire"
)

// A client computes its tables like a node at member.DemotionLevel, which is that of the previous release.
func TestRolloutDeniesDemotionsOnlyIfAllMembersDo(t *testing.T) {
	cart := wire.ServiceID("cart")
	serverOf := func(version string) member.Info {
		return member.Info{
			Name: version, Addr: netip.MustParseAddrPort("10.0.0.1:1"), Weight: 1, Services: member.NewServices("cart"),
			Placement: member.Placement{Version: placement.VersionID(version)}, Level: member.RolloutLevel,
		}
	}
	for level, wantDemoted := range map[member.Level]bool{member.DemotionLevel: true, member.RolloutLevel: false} {
		old := serverOf("v1")
		old.Level = level
		old.Demoted = old.Services
		old.Reasons = old.Reasons.With(member.PacketLoss)

		contact, client := newClientRouter(t), newClientRouter(t)
		contact.inject(func(v *View) { v.Joined = true })
		contact.Update(&member.Snapshot{Members: []member.Info{old, serverOf("v2")}})
		before := contact.View()
		rollout := placement.Record{Kind: placement.KindRollout, Service: "cart", Counter: 1, Author: "v1", Rollout: placement.Rollout{Version: "v2"}}
		if err := contact.MergeRecords([]placement.Record{rollout}); err != nil {
			t.Fatal(err)
		}
		want := contact.TableOf(cart)
		if want.IsDemoted("v1") != wantDemoted {
			t.Errorf("at level %d, the demoted members are those of %v", level, want.Members())
		}

		if err := client.Apply(before.Changes("contact", nil)); err != nil {
			t.Fatal(err)
		}
		if err := client.Apply(contact.View().Changes("contact", before)); err != nil || client.TableOf(cart).Fingerprint() != want.Fingerprint() {
			t.Errorf("at level %d, the client has %v, %v; want %v", level, client.TableOf(cart).Members(), err, want.Members())
		}
	}
}
