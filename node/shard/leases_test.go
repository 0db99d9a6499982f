package shard

import (
	"net/netip"
	"testing"
	"time"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/membership/member"
)

func TestLeaseBindsUntilItsHolderHasStoppedForCertain(t *testing.T) {
	holder := membership.Member{Name: "a", Boot: 1, Addr: netip.MustParseAddrPort("10.0.0.1:1"), Services: member.NewServices("jobs")}
	draining, successor, namesake := holder, holder, holder
	draining.State = membership.StateDraining
	successor.Boot = 2
	namesake.Boot = 2
	namesake.Addr = netip.MustParseAddrPort("10.0.0.2:1")
	for name, tc := range map[string]struct {
		group          string
		peers, members []membership.Member
		binds          bool
	}{
		"still a peer":            {"jobs", []membership.Member{holder}, []membership.Member{holder}, false},
		"declared dead":           {"jobs", nil, nil, true},
		"listed, but no peer":     {"jobs", nil, []membership.Member{holder}, true},
		"replaced elsewhere":      {"jobs", nil, []membership.Member{namesake}, true},
		"replaced at its address": {"jobs", nil, []membership.Member{successor}, false},
		"leaving":                 {"jobs", nil, []membership.Member{draining}, false},
		"of another group":        {"other", nil, nil, false},
	} {
		now := time.Now()
		l := newLeases(4 * time.Second)
		if l.grant(now, process{"a", 1}, time.Second, &membership.Snapshot{Members: []membership.Member{successor}}) {
			t.Fatal("a process that is not listed has got a lease")
		}
		l.grant(now, process{"a", 1}, time.Second, &membership.Snapshot{Members: []membership.Member{holder}})
		if expiry := l.latestExpiry(tc.group, tc.peers, &membership.Snapshot{Members: tc.members}); expiry.After(now.Add(4*time.Second)) != tc.binds {
			t.Errorf("%s: the lease ends after %v", name, expiry.Sub(now))
		}
	}
}
