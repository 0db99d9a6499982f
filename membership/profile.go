package membership

import (
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/hashicorp/memberlist"
)

// Profile is a set of timings for one kind of network. All nodes of a cluster should use the same
// one. The zero value is LAN.
type Profile uint8

// The profiles. DetectionTime returns how fast each detects a crash.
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
	return LAN, fmt.Errorf("%w %q, want lan, wan or local", ErrProfile, text)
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

// tuning holds the timings of a profile.
type tuning struct {
	probeInterval  time.Duration // one member is probed per interval
	probeTimeout   time.Duration // for a direct answer; then come indirect probes
	gossipInterval time.Duration
	pushPull       time.Duration // between two push/pulls with a random member
	streamTimeout  time.Duration // for one push/pull
	deadTime       time.Duration // how long the dead are remembered and still sent gossip
	gossipNodes    int
	indirectChecks int
	suspicionMult  int
	suspicionMax   int // factor of the suspicion timeout if nobody confirms the suspicion
	retransmitMult int // each node sends a message this often per decimal digit of the cluster size
	awarenessMax   int // maximum factor by which a struggling node stretches its probe interval

	listen     time.Duration // how long a node without addresses to try listens for its cluster
	rejoin     time.Duration // between attempts to heal
	contact    time.Duration // to ask one process for its identity
	backoffMin time.Duration // between rounds over the seeds
	backoffMax time.Duration
	leave      time.Duration // for the leave message to go out
}

// tuning returns the profile's timings. A message is sent twice as often as with memberlist's
// default for RetransmitMult, 4. With 4, in clusters of 5 to 9 nodes, one join in a hundred stayed
// unknown to some node until the next push/pull. With 8, that did not happen in thousands of joins.
func (p Profile) tuning() tuning {
	t := tuning{
		probeInterval: time.Second, probeTimeout: 500 * time.Millisecond,
		gossipInterval: 200 * time.Millisecond, gossipNodes: 6,
		pushPull: 30 * time.Second, streamTimeout: 10 * time.Second, deadTime: 30 * time.Second,
		indirectChecks: 3, suspicionMult: 4, suspicionMax: 6, retransmitMult: 8, awarenessMax: 8,
		listen: 3 * time.Second, rejoin: 15 * time.Second, contact: 3 * time.Second, leave: 5 * time.Second,
		backoffMin: 250 * time.Millisecond, backoffMax: 10 * time.Second,
	}
	switch p {
	case WAN:
		t.probeInterval, t.probeTimeout = 5*time.Second, 3*time.Second
		t.gossipInterval, t.gossipNodes = 500*time.Millisecond, 4
		t.pushPull, t.streamTimeout, t.deadTime = time.Minute, 30*time.Second, 3*time.Minute
		t.suspicionMult = 6
		t.listen = 10 * time.Second
		t.rejoin, t.contact, t.leave = time.Minute, 10*time.Second, 10*time.Second
		t.backoffMin, t.backoffMax = time.Second, 30*time.Second
	case Local:
		t.probeInterval, t.probeTimeout = 250*time.Millisecond, 150*time.Millisecond
		t.gossipInterval = 50 * time.Millisecond
		t.pushPull, t.streamTimeout, t.deadTime = 5*time.Second, 2*time.Second, 20*time.Second
		t.indirectChecks, t.suspicionMax = 2, 4
		t.listen = 750 * time.Millisecond
		t.rejoin, t.contact, t.leave = 2*time.Second, time.Second, 2*time.Second
		t.backoffMin, t.backoffMax = 100*time.Millisecond, 2*time.Second
	}
	return t
}

// DetectionTime returns an upper estimate of the time from a crash in a cluster of n nodes until
// the member is removed from every snapshot. It adds up the time until another node probes the
// member, until the suspicion times out although nobody confirms it, and until the news has spread.
// With others to confirm the suspicion, it usually takes a third of that. For five nodes it is 32 s
// (LAN), 67 s (WAN) or 6 s (Local). It grows with the logarithm of n.
func (p Profile) DetectionTime(n int) time.Duration {
	t := p.tuning()
	n = max(n, 2)
	// Each of the others probes one random member per interval. The chance that all of them miss
	// the dead one five times in a row is under 1 %.
	rounds := min(5, 2*(n-1)-1)
	// A probe lasts one interval, or two on a node whose previous probe failed.
	probing := time.Duration(rounds+2) * t.probeInterval

	spread := time.Duration(math.Ceil(math.Log2(float64(n+1)))) * t.gossipInterval
	return probing + t.longestSuspicion(n) + spread
}

// longestSuspicion returns how long a member of a cluster of n nodes is suspect if nobody confirms
// it.
func (t *tuning) longestSuspicion(n int) time.Duration {
	suspicion := time.Duration(float64(t.suspicionMult) * math.Max(1, math.Log10(float64(n))) * float64(t.probeInterval))
	if n >= t.suspicionMult { // enough others to confirm, so it starts with the longer timeout
		suspicion *= time.Duration(t.suspicionMax)
	}
	return suspicion
}

// config returns memberlist's settings: its defaults for a LAN, with the profile's timings.
func (t *tuning) config() *memberlist.Config {
	conf := memberlist.DefaultLANConfig()
	conf.ProbeInterval, conf.ProbeTimeout = t.probeInterval, t.probeTimeout
	conf.GossipInterval, conf.GossipNodes = t.gossipInterval, t.gossipNodes
	conf.PushPullInterval, conf.TCPTimeout = t.pushPull, t.streamTimeout
	conf.GossipToTheDeadTime = t.deadTime
	conf.IndirectChecks, conf.RetransmitMult = t.indirectChecks, t.retransmitMult
	conf.SuspicionMult, conf.SuspicionMaxTimeoutMult = t.suspicionMult, t.suspicionMax
	conf.AwarenessMaxMultiplier = t.awarenessMax
	// A name is free for another address as soon as its member is dead. A process that comes back
	// has checked that its former process does not answer. If memberlist waited here, nodes that
	// heard of the death at different times would disagree.
	conf.DeadNodeReclaimTime = time.Millisecond
	// Compression costs more time than it saves for a few small messages.
	conf.EnableCompression = false
	conf.HandoffQueueDepth = 4096
	conf.DelegateProtocolMin, conf.DelegateProtocolMax, conf.DelegateProtocolVersion = metaFormat, metaFormat, metaFormat
	return conf
}
