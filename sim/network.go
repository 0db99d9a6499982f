package sim

import (
	"time"

	"github.com/meshnode/meshnode/sim/simnet"
)

// Link describes one direction between two hosts of the simulated network. The zero value is a
// perfect link.
type Link struct {
	Latency   Dist    // one way
	Loss      float64 // of packets, 0 to 1; on streams each loss costs a retransmission, and 1 is a cut
	Duplicate float64 // of packets, 0 to 1
	Reorder   float64 // of packets, 0 to 1; they are delayed by up to Jitter
	Jitter    time.Duration
	Bandwidth int64 // bytes per second; 0 means unlimited
	Cut       bool  // blocks all traffic
	NoPackets bool  // blocks UDP
	NoStreams bool  // blocks TCP
	NoDials   bool  // blocks new connections, as a stateful firewall does
	// RefuseDials refuses new connections, as a dead sidecar or a firewall with REJECT does.
	RefuseDials bool
	// CloseDials accepts new connections and closes them at once, as a proxy without its upstream does.
	CloseDials bool
	// ResetStreams answers data on an open connection with a reset, as a firewall with REJECT does. The other end is not told.
	ResetStreams bool
}

// DefaultLink returns a link within a data centre.
func DefaultLink() Link {
	return Link{Latency: Uniform(200*time.Microsecond, 600*time.Microsecond)}
}

func fromSimnet(l *simnet.Link) Link {
	return Link{
		Dist{l.Latency},
		l.Loss, l.Duplicate, l.Reorder, l.Jitter, l.Bandwidth,
		l.Cut, l.NoPackets, l.NoStreams, l.NoDials, l.RefuseDials, l.CloseDials, l.ResetStreams,
	}
}

func (l *Link) toSimnet() simnet.Link {
	return simnet.Link{
		Latency: l.Latency.d, Loss: l.Loss, Duplicate: l.Duplicate, Reorder: l.Reorder, Jitter: l.Jitter, Bandwidth: l.Bandwidth,
		Cut: l.Cut, NoPackets: l.NoPackets, NoStreams: l.NoStreams, NoDials: l.NoDials,
		RefuseDials: l.RefuseDials, CloseDials: l.CloseDials, ResetStreams: l.ResetStreams,
	}
}

// Event is something that happened on the simulated network.
type Event struct {
	At time.Time
	// Kind is one of these:
	//
	//	packet   a datagram was sent
	//	lost     a datagram was lost
	//	full     a datagram was dropped by a full queue
	//	segment  bytes were written to a stream
	//	dial     a connection was attempted
	//	refused  a connection was refused, because nothing listens there or by Link.RefuseDials
	//	reset    a stream was reset
	//	host     a host changed state; To names the transition
	Kind     string
	From, To string // names of hosts
	Seq      uint64 // of the packet on its link, or of the segment in its direction of the stream
	Size     int    // bytes
	Sum      uint32 // CRC-32 of the bytes; 0 if there are none
}

// Traffic counts the packets, bytes and streams that a host has sent.
type Traffic struct {
	Packets, PacketBytes uint64 // datagrams
	GossipBytes          uint64 // on streams of the membership protocol
	MeshBytes            uint64 // on other streams
	GossipStreams        uint64 // streams of the membership protocol that the host opened
}

// Dist is a probability distribution of durations. Samples are clamped to between zero and one
// minute; the zero Dist always yields zero. Its text form is "2ms" (constant), "uniform 1ms 5ms",
// "normal 10ms 2ms" (mean, standard deviation) or "pareto 1ms 1.5" (minimum, tail exponent).
type Dist struct{ d simnet.Dist }

// Constant returns a distribution that always yields d.
func Constant(d time.Duration) Dist { return Dist{simnet.Constant(d)} }

// Uniform returns a uniform distribution from low to high.
func Uniform(low, high time.Duration) Dist { return Dist{simnet.Uniform(low, high)} }

// Normal returns a normal distribution, cut off at 0.
func Normal(mean, deviation time.Duration) Dist { return Dist{simnet.Normal(mean, deviation)} }

// Pareto returns a distribution of values from low upwards with a long tail: P(X > x) =
// (low/x)^alpha.
func Pareto(low time.Duration, alpha float64) Dist { return Dist{simnet.Pareto(low, alpha)} }

// Draw maps a uniformly random number to a sample of the distribution.
func (d Dist) Draw(random uint64) time.Duration { return d.d.Draw(random) }

// IsZero reports whether the distribution is the zero value.
func (d Dist) IsZero() bool { return d.d.IsZero() }

// String returns the text that UnmarshalText reads.
func (d Dist) String() string { return d.d.String() }

// MarshalText implements encoding.TextMarshaler.
func (d Dist) MarshalText() ([]byte, error) { return d.d.MarshalText() }

// UnmarshalText implements encoding.TextUnmarshaler.
func (d *Dist) UnmarshalText(text []byte) error { return d.d.UnmarshalText(text) }
