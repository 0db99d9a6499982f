package roster

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/meshnode/meshnode/membership/member"
)

// The roster's members are the live ones, sorted, after any sequence of changes.
func TestRosterSorted(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		r, now := New(), time.Now()
		live := map[string]member.Info{}
		for range rapid.IntRange(0, 60).Draw(t, "steps") {
			name := rapid.StringMatching(`[a-e]{0,2}`).Draw(t, "name")
			now = now.Add(time.Duration(rapid.IntRange(0, 3600*30).Draw(t, "pause")) * time.Second)
			switch rapid.IntRange(0, 4).Draw(t, "step") {
			case 0, 1:
				m := member.Info{Name: name, Boot: uint64(rapid.Uint8().Draw(t, "boot"))}
				r.Set(m, now)
				live[name] = m
			case 2:
				r.Remove(name, now)
				delete(live, name)
			case 3:
				r.Prune(now)
			case 4:
				r.Forget(name)
			}
			checkRoster(t, r, live)
		}
	})
}

func checkRoster(t *rapid.T, r *Roster, live map[string]member.Info) {
	got := r.Members()
	names := make([]string, len(got))
	for i, m := range got {
		names[i] = m.Name
	}
	if len(got) != len(live) || len(r.live) != len(live) || !slices.IsSorted(names) {
		t.Fatalf("names %q, %d live; want %d", names, len(r.live), len(live))
	}
	var digest uint64
	for i, m := range got {
		digest += memberDigest(&m)
		if known, ok := r.Get(m.Name); !ok || known != m || r.sorted[i] != r.live[m.Name] || m.Boot != live[m.Name].Boot {
			t.Fatalf("%q at %d: %+v, want %+v", m.Name, i, m, live[m.Name])
		}
		if _, gone := r.departed[m.Name]; gone {
			t.Fatalf("%q is live and gone", m.Name)
		}
	}
	if digest != r.digest {
		t.Fatalf("digest %x, the members have %x", r.digest, digest)
	}
	if n := r.Others("a"); n != len(live)-min(1, countOf(live, "a")) {
		t.Fatalf("%d others of %d", n, len(live))
	}
}

func countOf(live map[string]member.Info, name string) int {
	if _, ok := live[name]; ok {
		return 1
	}
	return 0
}

// Digests differ if anything that a member publishes differs, above all its boot id.
func TestDigest(t *testing.T) {
	m := member.Info{Name: "a", Zone: "b", Weight: 1, Boot: 1 << 40, Addr: netip.MustParseAddrPort("10.0.0.1:7101"), Protocol: 1}
	seen := map[uint64]string{memberDigest(&m): "the member itself"}
	for name, change := range map[string]func(*member.Info){
		"boot":          func(m *member.Info) { m.Boot++ },
		"boot's start":  func(m *member.Info) { m.Boot += 1 << 20 },
		"state":         func(m *member.Info) { m.State = member.StateJoining },
		"name and zone": func(m *member.Info) { m.Name, m.Zone = "ab", "" },
		"zone":          func(m *member.Info) { m.Zone = "" },
		"weight":        func(m *member.Info) { m.Weight = 2 },
		"address":       func(m *member.Info) { m.Addr = netip.MustParseAddrPort("10.0.0.2:7101") },
		"port":          func(m *member.Info) { m.Addr = netip.MustParseAddrPort("10.0.0.1:7102") },
		"services":      func(m *member.Info) { m.Services = member.NewServices("greeter") },
		"partitions":    func(m *member.Info) { m.Params.Partitions = 1 << 14 },
		"slack":         func(m *member.Info) { m.Params.SlackPermille = 50 },
		"protocol":      func(m *member.Info) { m.Protocol = 2 },
	} {
		changed := m
		change(&changed)
		if other, ok := seen[memberDigest(&changed)]; ok {
			t.Errorf("another %s has the digest of another %s", name, other)
		}
		seen[memberDigest(&changed)] = name
	}
	observed := m
	observed.Health, observed.Incarnation, observed.Since = member.HealthSuspect, 7, time.Now()
	if memberDigest(&observed) != memberDigest(&m) {
		t.Error("the digest depends on what the node that asks thinks of the member")
	}
}
