package gossip

// Stats describes the gossip of a Cluster.
type Stats struct {
	// These count the UDP packets of this cluster since Start, and their bytes. TCP is not
	// included.
	PacketsSent, PacketsReceived uint64
	BytesSent, BytesReceived     uint64
	// HealthScore is memberlist's local health score; 0 is healthy. It rises when this node's
	// probes fail or it is suspected, and the probe interval is multiplied by HealthScore+1.
	HealthScore int
	// Blocked is the number of live members that are reachable by TCP but not by UDP.
	Blocked int
}

// Stats returns the current statistics, which are zero unless the Cluster is running.
func (c *Cluster) Stats() Stats {
	if !c.running() {
		return Stats{}
	}
	s := c.list.Stats()
	return Stats{
		PacketsSent: s.PacketsSent, PacketsReceived: s.PacketsReceived,
		BytesSent: s.BytesSent, BytesReceived: s.BytesReceived,
		HealthScore: s.HealthScore, Blocked: len(c.updates.packetLoss.members(c.roster)),
	}
}
