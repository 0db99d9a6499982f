package mux

import (
	"sync/atomic"

	"github.com/meshnode/meshnode/transport/mtls"
)

type counter int

// The counters; see their help texts below. Every kind of rejection or violation has one, so that
// no failure caused by a peer goes unnoticed.
const (
	connsAccepted counter = iota
	connsDialled
	dialsFailed
	connsClosed
	connsRefused
	streamsRefused
	protocolErrors
	framesTooLarge
	bodiesTooLarge
	callsSent
	callsReceived
	callsCanceled
	callsExpired
	callsOverLimit
	repliesUnexpected
	writeQueueFull
	streamsOpened
	streamsStalled
	pingFloods
	windowOverflows
	keepaliveTimeouts
	connsIdled
	peersUnresponsive
	httpRefused
	unauthenticatedEvicted
	connsEvicted
	connsExpired
	oneWayDropped
	callsLate
	callsAbandoned
	relays
	relaysRefused
	counterCount
)

// counters holds the metric name and help text of each counter.
var counters = [counterCount]struct{ name, help string }{
	connsAccepted:          {"conns_accepted", "Inbound connections from peers and clients, including rejected ones. A high rate without new members indicates reconnecting peers."},
	connsDialled:           {"conns_dialled", "Outbound connections established. A high rate indicates connections that break or time out while idle."},
	dialsFailed:            {"dials_failed", "Failed dials. A member or seed is down, unreachable, or rejects this node."},
	connsClosed:            {"conns_closed", "Connections closed for any reason, inbound and outbound."},
	connsRefused:           {"conns_refused", "Inbound connections rejected in the handshake, for example for a wrong cluster, gossip key, version or name."},
	streamsRefused:         {"streams_refused", "TCP connections rejected before the handshake: no data, an unsupported protocol, or a TLS failure."},
	protocolErrors:         {"protocol_errors", "Connections closed for a protocol violation. Any increase indicates a faulty or malicious peer; the log names it."},
	framesTooLarge:         {"frames_too_large", "Connections closed for an oversized frame. Any increase indicates a faulty or malicious peer."},
	bodiesTooLarge:         {"bodies_too_large", "Requests, replies and messages that exceeded MaxBody, sent or received. Check payload sizes, and that all nodes have the same limit."},
	callsSent:              {"calls_sent", "Calls and streams sent to peers. Each attempt counts."},
	callsReceived:          {"calls_received", "Calls and streams accepted from peers and clients."},
	callsCanceled:          {"calls_canceled", "Outbound calls that were canceled or timed out. An increase indicates short timeouts or slow peers."},
	callsExpired:           {"calls_expired", "Inbound calls whose deadline passed before they could start. An increase indicates that this node is overloaded."},
	callsOverLimit:         {"calls_over_limit", "Inbound calls rejected because too many calls or request bytes were in flight. An increase indicates overload or blocked handlers."},
	repliesUnexpected:      {"replies_unexpected", "Replies that arrived after their call was canceled or timed out."},
	writeQueueFull:         {"write_queue_full", "Outbound calls rejected because the write queue was full. An increase indicates a slow peer or network."},
	streamsOpened:          {"streams_opened", "Streams opened by this node, its peers and its clients."},
	streamsStalled:         {"streams_stalled", "Streams and large bodies aborted after making no progress for StallTimeout. An increase indicates blocked receivers or senders."},
	pingFloods:             {"ping_floods", "Connections closed for too many pings. Any increase indicates a faulty or malicious peer."},
	windowOverflows:        {"window_overflows", "Connections closed for a flow-control violation. Any increase indicates a faulty or malicious peer."},
	keepaliveTimeouts:      {"keepalive_timeouts", "Connections closed because a keepalive ping timed out. An increase indicates frozen peers or a network partition."},
	connsIdled:             {"conns_idled", "Connections closed after IdleTimeout without calls. This is harmless: the next call reconnects."},
	peersUnresponsive:      {"peers_silent", "Connections marked unresponsive after a liveness probe timed out. An increase indicates frozen peers or a network partition."},
	httpRefused:            {"http_refused", "HTTP requests rejected on the mesh port. A browser, health check or load balancer is using the wrong port."},
	unauthenticatedEvicted: {"strangers_displaced", "Unauthenticated connections evicted to admit new ones. An increase indicates a connection flood; the log names its source."},
	connsEvicted:           {"conns_displaced", "Inbound connections evicted at MaxConns. An increase indicates too many clients or a flood; the log names its source."},
	connsExpired:           {"conns_expired", "Inbound connections closed because the peer's certificate expired. The log names the peer."},
	oneWayDropped:          {"one_way_dropped", "One-way calls that could not be sent, or were rejected before their handler ran. Any increase means lost calls; the log names the method and the reason."},
	callsLate:              {"calls_late", "Inbound retriable calls that had to ask whether their caller still waits, because they were delayed. An increase indicates a slow link, a pause or a queue."},
	callsAbandoned:         {"calls_abandoned", "Inbound retriable calls that were not started, because their caller had given up or may have retried elsewhere. An increase follows a pause or a network fault."},
	relays:                 {"relays", "Connections that this node has offered to relay between two others. An increase means that those could not connect directly."},
	relaysRefused:          {"relays_refused", "Connections that this node could not relay, usually because it cannot reach their target either. An increase follows the failure of a member."},
}

// CounterHelp returns the help text of each counter in Endpoint.Stats and transport.TLS.Stats.
func CounterHelp() map[string]string {
	all := mtls.CounterHelp()
	for _, c := range counters {
		all[c.name] = c.help
	}
	return all
}

// stats holds an endpoint's counters. The zero value is ready to use.
type stats struct{ counts [counterCount]atomic.Uint64 }

func (s *stats) add(c counter, n uint64) { s.counts[c].Add(n) }

func (s *stats) snapshot() map[string]uint64 {
	all := make(map[string]uint64, counterCount)
	for i, c := range counters {
		all[c.name] = s.counts[i].Load()
	}
	return all
}
