package gateway

import (
	"log"
	"net/http"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/gateway/internal/usertoken"
	"github.com/meshnode/meshnode/internal/observability/metrics"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/prom"
)

// stats has the counters that both listeners add to.
type stats struct {
	responses       metrics.ByStatus // 0: the connection was hijacked or broke
	conns           metrics.Counter  // accepted
	displaced       metrics.Counter  // evicted at the connection limit
	socketAnswers   metrics.ByStatus
	socketsClosed   metrics.ByStatus
	tokensRejected  metrics.Counter
	usersLimited    metrics.Counter
	servicesLimited metrics.Counter
}

func (g *Gateway) collect(s *metrics.Sink, users usertoken.Issuers) {
	private := g.private.quotas
	public := g.public.quotas
	s.Family("meshnode_http_responses_total",
		"HTTP gateway responses by status; 0 means a hijacked or broken connection. A rise in 5xx means failing calls, a rise in 4xx invalid requests.", "status")
	s.Counters(&g.stats.responses)
	s.Family("meshnode_http_connections_total",
		"Connections accepted by the HTTP gateway. A rate close to the response rate means that clients do not reuse connections.")
	s.Counter(g.stats.conns.Load())
	s.Family("meshnode_http_connections_displaced_total",
		"HTTP connections closed at the connection limit, longest idle first. Any increase means that the limit was reached.")
	s.Counter(g.stats.displaced.Load())
	s.Family("meshnode_http_streams",
		"Open HTTP streams, including event subscriptions. A steady rise means that clients leak streams.")
	s.Gauge(float64(private.Streams.Used() + public.Streams.Used()))
	s.Family("meshnode_http_watches", "Open watches of queries and pages, on sockets and as server-sent events.")
	s.Gauge(float64(private.Watches.Used() + public.Watches.Used()))
	s.Family("meshnode_http_sockets",
		"Open sockets of /v1/connect. At the limit, new ones are closed with 4503.")
	s.Gauge(float64(private.Sockets.Used() + public.Sockets.Used()))
	s.Family("meshnode_http_socket_answers_total",
		"Replies and errors on sockets, by HTTP status. A rise in 5xx means failing calls.", "status")
	s.Counters(&g.stats.socketAnswers)
	s.Family("meshnode_http_sockets_closed_total",
		"Closed sockets by the status of their error; 0 means that either side left. A rise in 408 or 429 means slow or abusive clients.", "status")
	s.Counters(&g.stats.socketsClosed)
	s.Family("meshnode_http_body_bytes",
		"Memory held by request bodies in the HTTP gateway. At the limit, new requests are rejected with 503.")
	s.Gauge(float64(private.Bodies.Used() + public.Bodies.Used()))
	s.Family("meshnode_http_tokens_rejected_total",
		"Bearer tokens that were unknown, invalid or expired. The log has the reasons.")
	s.Counter(g.stats.tokensRejected.Load())
	s.Family("meshnode_http_user_limited_total",
		"Calls, connections, subscriptions and buffers refused by a limit per user. A rise means an abusive or faulty page.")
	s.Counter(g.stats.usersLimited.Load())
	s.Family("meshnode_http_service_limited_total",
		"Calls refused because those in flight to their kind or service hold its share of the connections, the memory or a socket. A rise means that it is overloaded or slow.")
	s.Counter(g.stats.servicesLimited.Load())
	s.Family("meshnode_jwt_keys_failing",
		"1 while the latest load of the keys for users' tokens has failed. Alert on it: tokens with a new key get 503.")
	failing := 0.0
	if users.Failing() {
		failing = 1
	}
	s.Gauge(failing)
}

// scraper returns the handler that serves the node's and the gateway's metrics, in the format that
// the client negotiates.
func (g *Gateway) scraper(n *node.Node, users usertoken.Issuers, logger zerolog.Logger) http.Handler {
	own := metrics.NewRegistry(func(s *metrics.Sink) { g.collect(s, users) }, nil, logger)
	registry := prometheus.NewRegistry()
	registry.MustRegister(prom.Collector(n), prom.Collector(metricsSource(own)))
	return promhttp.HandlerFor(registry, promhttp.HandlerOpts{
		EnableOpenMetrics: true,
		ErrorHandling:     promhttp.ContinueOnError,
		ErrorLog:          log.New(scrapeLog{logger}, "", 0),
	})
}

type scrapeLog struct{ zerolog.Logger }

func (s scrapeLog) Write(line []byte) (int, error) {
	s.Warn().Str("problem", string(line)).Msg("some metrics are missing")
	return len(line), nil
}
