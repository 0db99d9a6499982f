package routing

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/transport/wire"
)

// TestPlacements compares the placements of all services with a naive model, over random histories
// of joins, leaves and service changes. A service's table depends only on its current members.
// Services with the same members share a table, and a service whose members are unchanged keeps its
// table.
func TestPlacements(t *testing.T) {
	t.Parallel()
	names := []string{"cart", "chat", "sessions", "limits"}
	params := router.Params{Partitions: 1 << 6}
	rapid.Check(t, func(t *rapid.T) {
		r, err := New(context.Background(), Config{Name: "n0", Table: params})
		if err != nil {
			t.Fatal(err)
		}
		now := r.View().placements
		serves := map[int][]string{} // by member
		down := map[int][]string{}   // those of them that it cannot serve now
		for range rapid.IntRange(1, 12).Draw(t, "steps") {
			before := map[string][]router.Member{}
			for _, service := range names {
				before[service] = now.Announced(wire.ServiceID(service)).Members()
			}
			i := rapid.IntRange(0, 6).Draw(t, "member")
			if rapid.Bool().Draw(t, "stays") {
				serves[i] = rapid.SliceOfDistinct(rapid.SampledFrom(names), rapid.ID).Draw(t, "services")
				down[i] = rapid.SliceOfDistinct(rapid.SampledFrom(names), rapid.ID).Draw(t, "down")
			} else {
				delete(serves, i)
			}
			last := now
			var owners []serviceMember
			want, idle := map[string][]router.Member{}, map[string][]router.Member{}
			for i := range 7 {
				if services, there := serves[i]; there {
					m := router.Member{Name: fmt.Sprint("n", i), Weight: 1}
					owners = append(owners, serviceMember{Member: m, offer: offer{services: member.NewServices(services...).WithDown(down[i]...)}})
					want["mesh"] = append(want["mesh"], m)
					for _, s := range services {
						if idle[s] = append(idle[s], m); !slices.Contains(down[i], s) {
							want[s] = append(want[s], m)
						}
					}
				}
			}
			for s, all := range idle { // if none can serve it, all keep it
				if want[s] == nil {
					want[s] = all
				}
			}
			now = r.placer.place(&last, owners, nil)
			for _, service := range append([]string{"mesh"}, names...) {
				id := wire.ServiceID(service)
				model, err := router.New(want[service], params)
				if err != nil {
					t.Fatal(err)
				}
				got := now.Announced(id)
				if got.Fingerprint() != model.Fingerprint() || !slices.Equal(got.Members(), model.Members()) {
					t.Fatalf("%s is served by %v, want %v", service, got.Members(), model.Members())
				}
				for p := range params.Partitions {
					if a, b := got.Owners(p, 3, nil), model.Owners(p, 3, nil); !slices.Equal(a, b) {
						t.Fatalf("%s: partition %d belongs to %v, want %v", service, p, a, b)
					}
				}
				if len(want[service]) > 0 && slices.Equal(before[service], got.Members()) && !sameTable(last.Of(id).Table, now.Of(id).Table) {
					t.Fatalf("%s has another table of the same members", service)
				}
				for _, other := range names {
					if o := now.services[wire.ServiceID(other)]; o != nil && slices.Equal(want[other], want[service]) && o != now.Of(id) {
						t.Fatalf("%s and %s have the same members and two placements", service, other)
					}
				}
			}
		}
	})
}
