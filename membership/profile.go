package membership

import (
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/meshnode/meshnode/membership/internal/timing"
)

// Profile is a set of timings for one kind of network. All nodes of a cluster should use the same
// one. The zero value is LAN.
type Profile uint8

// The profiles. See DetectionTime for how fast each detects a crash.
const (
	// LAN suits one data centre: one probe per second.
	LAN Profile = iota
	// WAN suits links between data centres: one probe every five seconds.
	WAN
	// Local suits one machine, for development and tests: four probes per second, and timeouts that
	// a busy laptop can meet.
	Local
)

var profileNames = [...]string{LAN: "lan", WAN: "wan", Local: "local"}

// ParseProfile reads "lan", "wan" or "local", in any case.
func ParseProfile(text string) (Profile, error) {
	for p, name := range profileNames {
		if strings.EqualFold(text, name) {
			return Profile(p), nil
		}
	}
	return LAN, fmt.Errorf("membership: unknown profile %q, want lan, wan or local", text)
}

// String returns the text that ParseProfile reads.
func (p Profile) String() string {
	if int(p) < len(profileNames) {
		return profileNames[p]
	}
	return fmt.Sprintf("profile(%d)", uint8(p))
}

// MarshalText implements encoding.TextMarshaler.
func (p Profile) MarshalText() ([]byte, error) { return []byte(p.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler with ParseProfile.
func (p *Profile) UnmarshalText(text []byte) (err error) {
	*p, err = ParseProfile(string(text))
	return err
}

// DetectionTime returns an upper estimate of the time from a crash in a cluster of n nodes until
// the member is removed from every snapshot. It is the sum of the time until the member is probed,
// the timeout of an unconfirmed suspicion, and the time for gossip to spread. If other members
// confirm the suspicion, detection usually takes a third of that. For five nodes it is 32 s (LAN),
// 67 s (WAN) or 6 s (Local). It grows with log n.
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
