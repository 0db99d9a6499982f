package proxy

import (
	"crypto/sha256"
	"encoding/hex"
	"strings"
	"time"

	"github.com/meshnode/meshnode/internal/metrics"
)

// stats counts what clients ask for and get.
type stats struct {
	responses metrics.ByStatus
	problems  metrics.ByStatus // responses of the proxy itself
	keyless   metrics.Counter
}

// statusClientGone is logged and counted for a client that disconnected before its response.
const statusClientGone = 499

// collect adds the proxy's metrics.
func (p *Proxy) collect(s *metrics.Sink) {
	s.Family("meshnode_proxy_responses_total", "Responses to clients of the sharding proxy, by status; 101 is a WebSocket or the like, and 499 a client that did not wait.", "status")
	s.Counters(&p.stats.responses)
	s.Family("meshnode_proxy_problems_total", "Responses that the sharding proxy gave instead of an app, by status. A rise of 5xx means apps that fail, time out or do not run; a rise of 4xx means invalid requests.", "status")
	s.Counters(&p.stats.problems)
	s.Family("meshnode_proxy_keyless_requests_total", "Requests in which no route found a key. An unexpected rise means that a route does not match what clients send.")
	s.Counter(p.stats.keyless.Load())
}

// record counts a response and writes it to the access log.
func (p *Proxy) record(x *exchange, status int, written int64) {
	p.stats.responses.Add(status)
	if p.cfg.Access == nil {
		return
	}
	key, target := x.key, x.req.Target
	if key != "" && x.route.secret {
		key = redact(key)
	}
	for _, route := range p.cfg.Routes {
		if value := parameter(target, route.query); route.secret && route.query != "" && value != "" {
			target = strings.ReplaceAll(target, "="+value, "="+redact(unescapeQuery(value)))
		}
	}
	p.cfg.Access.Log().Timestamp().Stringer("client", x.client).Str("method", x.req.Method).Str("target", target).
		Int("status", status).Int64("bytes", written).Dur("took_ms", time.Since(x.began)).Str("key", key).Str("node", x.node).Send()
}

// redact returns a digest that identifies a credential in the log without revealing it.
func redact(secret string) string {
	sum := sha256.Sum256([]byte(secret))
	return "sha256:" + hex.EncodeToString(sum[:8])
}
