package membership

import (
	"fmt"
	"strings"
	"time"

	"github.com/meshnode/meshnode/membership/gossip"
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

// ParseProfile reads "lan", "wan" or "local", in any case.
func ParseProfile(text string) (Profile, error) {
	for p := range Local + 1 {
		if strings.EqualFold(text, p.String()) {
			return p, nil
		}
	}
	return LAN, fmt.Errorf("membership: unknown profile %q, want lan, wan or local", text)
}

// String returns the text that ParseProfile reads.
func (p Profile) String() string { return gossip.Profile(p).String() }

// MarshalText implements encoding.TextMarshaler.
func (p Profile) MarshalText() ([]byte, error) { return []byte(p.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler with [ParseProfile].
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
	return gossip.Profile(p).DetectionTime(n)
}
