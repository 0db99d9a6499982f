package gateway

import (
	"log"
	"net/http"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/node/extension"
	"github.com/meshnode/meshnode/internal/observability/metrics"
	"github.com/meshnode/meshnode/prom"
)

type stats struct {
	byStatus  metrics.ByStatus // 0: the connection was hijacked or broke
	conns     metrics.Counter  // accepted
	displaced metrics.Counter  // evicted at the connection limit

	socketAnswers, socketsClosed metrics.ByStatus

	tokensRejected, usersLimited metrics.Counter
}

func (g *Gateway) collect(s *metrics.Sink) {
	s.Family("meshnode_http_responses_total", "HTTP gateway responses by status; 0 means a hijacked or broken connection. A rise in 5xx means failing calls, a rise in 4xx invalid requests.", "status")
	s.Counters(&g.stats.byStatus)
	s.Family("meshnode_http_connections_total", "Connections accepted by the HTTP gateway. A rate close to the response rate means that clients do not reuse connections.")
	s.Counter(g.stats.conns.Load())
	s.Family("meshnode_http_connections_displaced_total", "HTTP connections closed at the connection limit, longest idle first. Any increase means that the limit was reached.")
	s.Counter(g.stats.displaced.Load())
	s.Family("meshnode_http_streams", "Open HTTP streams, including event subscriptions. A steady rise means that clients leak streams.")
	s.Gauge(float64(g.streams.used.Load() + g.public.streams.used.Load()))
	s.Family("meshnode_http_sockets", "Open sockets of /v1/connect. At the limit, new ones are closed with 4503.")
	s.Gauge(float64(g.sockets.used.Load() + g.public.sockets.used.Load()))
	s.Family("meshnode_http_socket_answers_total", "Replies and errors on sockets, by HTTP status. A rise in 5xx means failing calls.", "status")
	s.Counters(&g.stats.socketAnswers)
	s.Family("meshnode_http_sockets_closed_total", "Closed sockets by the status of their error; 0 means that either side left. A rise in 408 or 429 means slow or abusive clients.", "status")
	s.Counters(&g.stats.socketsClosed)
	s.Family("meshnode_http_body_bytes", "Memory held by request bodies in the HTTP gateway. At the limit, new requests are rejected with 503.")
	s.Gauge(float64(g.bodies.used.Load() + g.public.bodies.used.Load()))
	s.Family("meshnode_http_tokens_rejected_total", "Bearer tokens that were unknown, invalid or expired. The log has the reasons.")
	s.Counter(g.stats.tokensRejected.Load())
	s.Family("meshnode_http_user_limited_total", "Calls, connections, subscriptions and buffers refused by a limit per user. A rise means an abusive or faulty page.")
	s.Counter(g.stats.usersLimited.Load())
	s.Family("meshnode_jwt_keys_failing", "1 while the latest load of the keys for users' tokens has failed. Alert on it: tokens with a new key get 503.")
	failing := 0.0
	if g.access.users.Failing() {
		failing = 1
	}
	s.Gauge(failing)
}

// scraper returns the handler that serves the node's and the gateway's metrics, in the format that
// the client negotiates.
func (g *Gateway) scraper() http.Handler {
	registry := prometheus.NewRegistry()
	own := metricsSource(metrics.NewRegistry(g.collect, nil, g.cfg.Logger))
	registry.MustRegister(prom.Collector(g.node), prom.Collector(own))
	return promhttp.HandlerFor(registry, promhttp.HandlerOpts{
		EnableOpenMetrics: true,
		ErrorHandling:     promhttp.ContinueOnError, ErrorLog: log.New(scrapeLog{g.cfg.Logger}, "", 0),
	})
}

type scrapeLog struct{ zerolog.Logger }

func (s scrapeLog) Write(line []byte) (int, error) {
	s.Warn().Str("problem", string(line)).Msg("some metrics are missing")
	return len(line), nil
}

// metricsSource lets prom.Collector export the gateway's metrics. They are not added to the node's
// registry, because a node can have several gateways.
func metricsSource(registry *metrics.Registry) extension.Extensible {
	source := new(extension.Holder)
	extension.Of(source).Metrics = registry
	return source
}
