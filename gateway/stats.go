package gateway

import (
	"log"
	"net/http"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/metrics"
	"github.com/meshnode/meshnode/internal/plumbing"
	"github.com/meshnode/meshnode/prom"
)

// stats counts what the gateway answers.
type stats struct {
	byStatus  metrics.ByStatus // 0: the connection was taken over or broke
	conns     metrics.Counter  // accepted
	displaced metrics.Counter  // closed to make room for others
}

// collect adds the gateway's own metrics.
func (g *Gateway) collect(s *metrics.Sink) {
	s.Family("meshnode_http_responses_total", "Responses of the HTTP gateway, by status; 0 is a connection that was taken over or broke. A rise of 5xx means calls that fail in the mesh, one of 4xx clients that ask for what there is not.", "status")
	s.Counters(&g.stats.byStatus)
	s.Family("meshnode_http_connections_total", "Connections that HTTP clients have opened. A rise without more responses means clients that do not keep theirs open.")
	s.Counter(g.stats.conns.Load())
	s.Family("meshnode_http_connections_displaced_total", "Idle connections of HTTP clients closed to make room for others. Any rise means more clients than the gateway takes.")
	s.Counter(g.stats.displaced.Load())
	s.Family("meshnode_http_streams", "Open streams of HTTP clients, and followers of events. A steady rise means clients that do not close theirs.")
	s.Gauge(float64(g.streams.Load()))
	s.Family("meshnode_http_body_bytes", "Memory of the requests that the HTTP gateway is reading or serving. It refuses more with 503 when they reach their limit.")
	s.Gauge(float64(g.bodies.Load()))
}

// scraper serves the metrics of the node and of the gateway, in the best format that both sides
// know. Scrapes that come at once share one look.
func (g *Gateway) scraper() http.Handler {
	registry := prometheus.NewRegistry()
	own := metricsSource{metrics.NewRegistry(g.collect, nil, g.cfg.Logger)}
	registry.MustRegister(prom.Collector(g.node), prom.Collector(own))
	return promhttp.HandlerFor(registry, promhttp.HandlerOpts{
		EnableOpenMetrics: true,
		ErrorHandling:     promhttp.ContinueOnError, ErrorLog: log.New(scrapeLog{g.cfg.Logger}, "", 0),
	})
}

// scrapeLog writes to the log which metrics could not be collected.
type scrapeLog struct{ zerolog.Logger }

func (s scrapeLog) Write(line []byte) (int, error) {
	s.Warn().Str("problem", string(line)).Msg("some metrics are missing")
	return len(line), nil
}

// metricsSource lets prom.Collector export the gateway's metrics. They are not added to the node's
// registry, because a node can have several gateways.
type metricsSource struct{ registry *metrics.Registry }

// Internal returns the registry in the form that prom.Collector expects.
func (m metricsSource) Internal() *plumbing.Node { return &plumbing.Node{Metrics: m.registry} }
