package proxy

import (
	"net/http"
	"time"

	"github.com/meshnode/meshnode/internal/metrics"
)

// stats counts the responses that clients get, by status.
type stats struct {
	all metrics.ByStatus
	own metrics.ByStatus // no program has given them
}

// statusClientGone stands in the log and the metrics for a client that did not wait for its
// response.
const statusClientGone = 499

// collect adds the proxy's own metrics.
func (p *Proxy) collect(s *metrics.Sink) {
	s.Family("meshnode_proxy_responses_total", "Responses to clients of the sharding proxy, by status; 101 is a WebSocket or the like, and 499 a client that did not wait.", "status")
	s.Counters(&p.stats.all)
	s.Family("meshnode_proxy_problems_total", "Responses that the sharding proxy gave in the place of a program, by status. A rise of 502 or 503 means programs that break off or do not run, one of 400 or 408 means clients that send what nobody can pass on.", "status")
	s.Counters(&p.stats.own)
}

// entry is one response, for the access log.
type entry struct {
	client, method, target, key, node string
	status                            int
	bytes                             int64 // of the body, or with the head where the proxy has both in one piece
	began                             time.Time
}

// log writes a line of the access log, if there is one.
func (p *Proxy) log(a entry) {
	if p.cfg.Access == nil {
		return
	}
	p.cfg.Access.Log().Timestamp().Str("client", a.client).Str("method", a.method).Str("target", a.target).
		Int("status", a.status).Int64("bytes", a.bytes).Dur("took_ms", time.Since(a.began)).Str("key", a.key).Str("node", a.node).Send()
}

// observed notes what is written to a client.
type observed struct {
	http.ResponseWriter
	status int
	bytes  int64
}

// WriteHeader implements http.ResponseWriter.
func (o *observed) WriteHeader(status int) {
	if o.status < 200 { // others come before the response, such as 103
		o.status = status
	}
	o.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (o *observed) Write(b []byte) (int, error) {
	if o.status < 200 {
		o.status = http.StatusOK
	}
	n, err := o.ResponseWriter.Write(b)
	o.bytes += int64(n)
	return n, err
}

// Unwrap lets http.ResponseController find the methods of the server's own writer.
func (o *observed) Unwrap() http.ResponseWriter { return o.ResponseWriter }
