package routing

import (
	"net/netip"
	"testing"

	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/node/internal/stats"
	"github.com/meshnode/meshnode/transport/mux"
	"github.com/meshnode/meshnode/transport/wire"
)

func newClientRouter(t *testing.T) *Router {
	r, err := New(t.Context(), Config{Name: "a client", Weight: 1, External: true, Stats: stats.New()})
	if err == nil {
		r.Endpoint, err = mux.NewEndpoint(mux.Config{})
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(r.Endpoint.Close)
	return r
}

func TestClientsOfBothReleasesFindTheSamePrimaries(t *testing.T) {
	first := &adminrpc.WatchEvent{All: true, Partitions: 64}
	for _, name := range []string{"a", "b", "c"} {
		m := member.Info{Name: name, Addr: netip.MustParseAddrPort("10.0.0.1:1"), Weight: 1, Services: member.NewServices("cart")}
		if name != "a" { // Only one of the two is demoted.
			m.Demoted = m.Services
			m.Reasons = m.Reasons.With(member.Flapping)
		}
		first.Changed = append(first.Changed, watchMemberOf(&m))
	}
	contact, client, stripped := newClientRouter(t), newClientRouter(t), newClientRouter(t)
	if err := contact.Apply(first); err != nil {
		t.Fatal(err)
	}
	cart := wire.ServiceID("cart")
	want := contact.TableOf(cart)
	event := contact.View().Changes("contact", nil)
	event.All = false // so that the fingerprint is checked
	if err := client.Apply(event); err != nil || !want.IsDemoted("b") || client.TableOf(cart).Fingerprint() != want.Fingerprint() {
		t.Errorf("the client has %v, %v; want %v", client.TableOf(cart).Members(), err, want.Members())
	}
	for i := range event.Changed {
		event.Changed[i].Demoted = nil
		event.Changed[i].Flapping = false
	}
	err := stripped.Apply(event)
	if moves, _ := stripped.TableOf(cart).Diff(want); err != nil || len(moves) > 0 || stripped.View().Table.Fingerprint().String() != event.Fingerprint {
		t.Errorf("the event without its demotions gives %v, %v", stripped.TableOf(cart).Members(), err)
	}
}
