package mprpc

import "sync/atomic"

type counter int

const (
	conns counter = iota
	connsRefused
	calls
	failures
	overLimit
	malformed
	tooLarge
	timeouts
	displaced
	counterCount
)

var counters = [counterCount]struct{ name, help string }{
	conns:        {"mprpc_conns", "Connections of MessagePack-RPC clients accepted."},
	connsRefused: {"mprpc_conns_refused", "MessagePack-RPC connections rejected at the connection limit or during shutdown."},
	calls:        {"mprpc_calls", "MessagePack-RPC requests and notifications accepted."},
	failures:     {"mprpc_errors", "MessagePack-RPC requests and notifications that failed or were rejected."},
	overLimit:    {"mprpc_over_limit", "MessagePack-RPC requests, responses and connections rejected by a limit. An increase indicates overload."},
	malformed:    {"mprpc_malformed", "MessagePack-RPC connections closed for malformed input. An increase indicates a broken client or another protocol on the port."},
	tooLarge:     {"mprpc_too_large", "MessagePack-RPC connections closed because a message exceeded the size limit."},
	timeouts:     {"mprpc_timeouts", "MessagePack-RPC connections closed because reading a message or writing a response timed out."},
	displaced:    {"mprpc_conns_displaced", "Idle MessagePack-RPC connections evicted at the limit of 1,024. An increase indicates too many clients or a flood; the log names the address."},
}

// Help returns the help text of each counter in Stats, by name. The caller owns the map.
func Help() map[string]string {
	all := make(map[string]string, counterCount)
	for _, c := range counters {
		all[c.name] = c.help
	}
	return all
}

type stats struct{ counts [counterCount]atomic.Uint64 }

func (s *stats) add(c counter) { s.counts[c].Add(1) }

// Stats returns the value of every counter since the start, by name. The caller owns the map.
func (g *Gateway) Stats() map[string]uint64 {
	all := make(map[string]uint64, counterCount)
	for c := range counterCount {
		all[counters[c].name] = g.stats.counts[c].Load()
	}
	return all
}
