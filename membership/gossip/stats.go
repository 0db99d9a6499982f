package membership

import "sync/atomic"

// Stats describes the gossip of a Cluster.
type Stats struct {
	// PacketsSent and PacketsReceived count packets of this cluster since Start, and the others
	// their bytes. Streams are not included.
	PacketsSent, PacketsReceived uint64
	BytesSent, BytesReceived     uint64
	// Strain is 0 while the probes of this node are answered in time and nobody suspects it.
	// Otherwise it grows, and the node waits so many times longer before it suspects others.
	Strain int
	// Blocked is the number of live members that packets do not reach. Streams do.
	Blocked int
}

// packetStats holds the counters behind Stats.
type packetStats struct{ sent, received, sentBytes, receivedBytes atomic.Uint64 }

// Stats returns the current statistics, which are zero unless the Cluster is running.
func (c *Cluster) Stats() Stats {
	g, list, err := c.running()
	if err != nil {
		return Stats{}
	}
	return Stats{
		PacketsSent: g.stats.sent.Load(), PacketsReceived: g.stats.received.Load(),
		BytesSent: g.stats.sentBytes.Load(), BytesReceived: g.stats.receivedBytes.Load(),
		Strain: list.GetHealthScore(), Blocked: len(c.updates.packetLoss.members(c.roster)),
	}
}
