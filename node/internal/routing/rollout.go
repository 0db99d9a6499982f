package routing

import (
	"github.com/meshnode/meshnode/internal/traffic/placement"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/transport/wire"
)

// limitedVersions has, by wire.ServiceID, the placement.VersionID that a rollout limits to less than all keys.
type limitedVersions map[uint64]uint32

// limitedVersions returns nil below member.RolloutLevel. A client's view is always below that level, because its contact
// node sends only the demotions that apply.
func (v *View) limitedVersions() limitedVersions {
	if v.Records.Digest() == 0 || v.Members.Level() < member.RolloutLevel {
		return nil
	}
	limited := limitedVersions{}
	for _, r := range v.Records.All() {
		if r.Kind == placement.KindRollout && r.Rollout.Percent < 100 {
			limited[wire.ServiceID(r.Service)] = placement.VersionID(r.Rollout.Version)
		}
	}
	return limited
}

// denyUnsafeDemotions denies the demotions of the servers that lack the limited version, if that could make a canary the owner or a
// fallback owner of their keys. Canaries follow the other servers in those lists of owners, but precede all demoted ones.
// versions has the version of each server.
func denyUnsafeDemotions(servers []router.Member, versions []uint32, limited uint32) {
	hasCanary := false
	undemoted := 0
	for i, m := range servers {
		if versions[i] == limited {
			hasCanary = true
		} else if m.Demotion == router.NotDemoted {
			undemoted++
		}
	}
	if limited == 0 || !hasCanary || undemoted >= MaxOwners {
		return
	}
	for i := range servers {
		if versions[i] != limited {
			servers[i].Demotion = router.NotDemoted
		}
	}
}
