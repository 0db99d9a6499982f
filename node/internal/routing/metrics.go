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
	s.Family("meshnode_gossip_packets_total", "Gossip packets, by direction. A receive rate of 0 means that UDP is blocked.", "direction")
	s.Counter(stats.PacketsSent, sent)
	s.Counter(stats.PacketsReceived, received)
	s.Family("meshnode_gossip_bytes_total", "Bytes in gossip packets, by direction. A brief increase follows every membership change.", "direction")
	s.Counter(stats.BytesSent, sent)
	s.Counter(stats.BytesReceived, received)
	s.Family("meshnode_gossip_strain", "Local health score of the failure detector: 0 while this node's probes are acknowledged in time and no member suspects it. A sustained higher value means that this node or its network is too slow for gossip.")
	s.Gauge(float64(stats.HealthScore))
	s.Family("meshnode_gossip_blocked_members", "Live members that are reachable over TCP but not UDP. A value above 0 means that a firewall blocks UDP.")
	s.Gauge(float64(stats.Blocked))
}

// CollectAttempts writes the number of call attempts, by peer and code, to s.
func (r *Router) CollectAttempts(s *metrics.Sink) {
	peers := r.View().Peers
	s.Family("meshnode_attempts_total", "Outgoing call attempts, by peer and code. An increase of Unavailable means that the peer is down or unreachable.", "peer", "code")
	for name, p := range peers {
		p.link.attempts.Each(func(code string, count uint64) { s.Counter(count, name, code) })
	}
}
