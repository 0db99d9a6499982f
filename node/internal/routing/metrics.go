package routing

import (
	"github.com/meshnode/meshnode/internal/metrics"
)

// CollectGossip writes the gossip metrics to s.
func (r *Router) CollectGossip(s *metrics.Sink) {
	cluster := r.cluster.Load()
	if cluster == nil {
		return
	}
	stats := cluster.Stats()
	const sent, received = "sent", "received"
	s.Family("meshnode_gossip_packets_total", "Packets of gossip, by direction. A fall of those received to 0 means that UDP does not get through.", "direction")
	s.Counter(stats.PacketsSent, sent)
	s.Counter(stats.PacketsReceived, received)
	s.Family("meshnode_gossip_bytes_total", "Bytes in packets of gossip, by direction. A rise for a moment goes with every change of the members.", "direction")
	s.Counter(stats.BytesSent, sent)
	s.Counter(stats.BytesReceived, received)
	s.Family("meshnode_gossip_strain", "0 while this node's probes are answered in time and nobody suspects it. A higher value for long means that this node or its network is too slow for gossip.")
	s.Gauge(float64(stats.HealthScore))
	s.Family("meshnode_gossip_blocked_members", "Live members that connections reach and packets do not. A value above 0 means a firewall that lets TCP through and not UDP.")
	s.Gauge(float64(stats.Blocked))
}

// CollectAttempts writes the number of call attempts, by peer and code, to s.
func (r *Router) CollectAttempts(s *metrics.Sink) {
	peers := r.View().Peers
	s.Family("meshnode_attempts_total", "Attempts at calls of this node, by peer and code. A rise of Unavailable means a peer that is down or out of reach.", "peer", "code")
	for name, p := range peers {
		p.link.attempts.Each(func(code string, count uint64) { s.Counter(count, name, code) })
	}
}
