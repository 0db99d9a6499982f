package gossip

import (
	"fmt"
	"math"
	"time"

	"github.com/meshnode/meshnode/membership/internal/timing"
)

// Profile is membership.Profile.
type Profile uint8

const (
	LAN Profile = iota
	WAN
	Local
)

var profileNames = [...]string{LAN: "lan", WAN: "wan", Local: "local"}

func (p Profile) String() string {
	if int(p) < len(profileNames) {
		return profileNames[p]
	}
	return fmt.Sprintf("profile(%d)", uint8(p))
}

// MaxPause returns the shortest time from a member's last answer until another member can declare it dead.
func (p Profile) MaxPause() time.Duration {
	t := timing.Of(p.String())
	return t.MaxPause()
}

func (p Profile) DetectionTime(n int) time.Duration {
	t := timing.Of(p.String())
	n = max(n, 2)
	// Each of the others probes one random member per interval. The chance that all of them miss
	// the dead one five times in a row is under 1 %.
	rounds := min(5, 2*(n-1)-1)
	// A probe lasts one interval, or two on a node whose previous probe failed.
	probing := time.Duration(rounds+2) * t.ProbeInterval

	spread := time.Duration(math.Ceil(math.Log2(float64(n+1)))) * t.GossipInterval
	return probing + t.MaxSuspicion(n) + spread
}
