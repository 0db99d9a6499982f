package gateway

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/internal/observability/console"
	"github.com/meshnode/meshnode/internal/observability/ratelog"
	"github.com/meshnode/meshnode/internal/transport/connlimit"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// Config configures a Gateway. The zero value serves everything, without authentication.
type Config struct {
	// Access configures authentication and allowed origins.
	Access Access
	// Limits caps the resources that clients can use.
	Limits Limits
	// Logger receives errors and an audit line per request that Protect admits. Zero logs nothing.
	Logger zerolog.Logger
}

// Limits caps the resources that clients can use. Zero fields take the defaults. One credential can take at
// most three quarters of what is free of MaxBodies, MaxConns and MaxStreams. Its tickets count as another.
type Limits struct {
	MaxBody       int           // bytes in one request body or WebSocket message; default 8 MiB
	MaxBodies     int64         // total size of the bodies in memory, in bytes; default 256 MiB
	MaxConns      int           // open connections in Serve, except WebSockets; default 4,096
	MaxStreams    int           // open streams, including event subscriptions; default 10,000, or a quarter of the limit on open files if that is less
	ClientTimeout time.Duration // how long a client may stall a read or write; default 20 s
}

func (l Limits) withDefaults() Limits {
	orDefault(&l.MaxBody, 8<<20)
	orDefault(&l.MaxBodies, 256<<20)
	orDefault(&l.MaxConns, 4096)
	orDefault(&l.MaxStreams, min(10_000, connlimit.MaxFiles()/4)) // streams are never evicted
	orDefault(&l.ClientTimeout, 20*time.Second)
	return l
}

func orDefault[T int | int64 | time.Duration](field *T, value T) {
	if *field <= 0 {
		*field = value
	}
}

// Gateway is an http.Handler that translates HTTP requests into mesh calls.
type Gateway struct {
	node    *node.Node
	cfg     Config
	access  *access
	audit   zerolog.Logger // for admin requests
	denials zerolog.Logger // for wrong credentials
	mux     http.ServeMux
	stats   stats
	scrape  http.Handler // serves /metrics

	page    func() (*console.Page, error) // loaded on first use
	pollers pollers

	bodies  quota // bytes of request bodies in memory
	streams quota // open streams, including event subscriptions
	conns   quota // connections with requests in flight, if credentials are required

	mu       sync.Mutex
	tickets  map[string]int    // open streams
	requests map[ownedConn]int // in flight

	ctx    context.Context
	cancel context.CancelFunc // closes streams, which would otherwise outlive Serve
}

// New returns a gateway that makes its calls through n. It can be served before n has started;
// until then calls fail and /readyz reports the reason.
func New(n *node.Node, cfg Config) *Gateway {
	cfg.Limits = cfg.Limits.withDefaults()
	g := &Gateway{node: n, cfg: cfg, access: newAccess(cfg.Access), page: sync.OnceValues(console.New)}
	g.scrape, g.audit, g.denials = g.scraper(), ratelog.Limit(cfg.Logger, 1000), ratelog.Limit(cfg.Logger, 10)
	g.bodies = quota{what: "requests in memory", limit: cfg.Limits.MaxBodies}
	g.streams = quota{what: "streams open", limit: int64(cfg.Limits.MaxStreams)}
	g.conns = quota{what: "connections in use", limit: int64(cfg.Limits.MaxConns)}
	g.tickets, g.requests = make(map[string]int), make(map[ownedConn]int)
	g.ctx, g.cancel = context.WithCancel(context.Background())
	for _, r := range g.routes() {
		g.mux.HandleFunc(r.path, func(w http.ResponseWriter, req *http.Request) { g.serve(w, req, &r) })
	}
	return g
}

type route struct {
	id       string   // operationId in the OpenAPI document
	path     string   // pattern of http.ServeMux, without a method
	methods  []string // allowed HTTP methods
	public   bool     // needs no authentication
	events   bool     // responds with a stream, and accepts tickets
	upgrades bool     // accepts a WebSocket
	reply    object   // schema of the JSON response; nil if it has none
	summary  string   // shown in the index and the OpenAPI document
	query    []string // names of the query parameters
	serve    func(w http.ResponseWriter, r *http.Request, q url.Values) error
}

// ServeHTTP implements http.Handler.
func (g *Gateway) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	rw := &responseWriter{ResponseWriter: w, timeout: g.cfg.Limits.ClientTimeout}
	defer func() { g.stats.byStatus.Add(rw.status) }()
	g.setBodyDeadline(w, r)
	g.mux.ServeHTTP(rw, r)
}

// Protect wraps next so that it requires rpc.RoleAdmin and logs each request that it admits. Use it
// for handlers that you serve next to the gateway, such as pprof.
func (g *Gateway) Protect(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c, err := g.authenticate(r, false)
		if err = cmp.Or(g.access.checkOrigin(r), err, requireRole(c.Identity, rpc.RoleAdmin, "this path")); err != nil {
			rw := &responseWriter{ResponseWriter: w, timeout: g.cfg.Limits.ClientTimeout}
			writeProblem(rw, err)
			g.stats.byStatus.Add(rw.status)
			return
		}
		g.audit.Info().Str("path", r.URL.Path).Str("caller", c.Name).Stringer("role", c.Role).Msg("admin request")
		next.ServeHTTP(w, r)
	})
}

func (g *Gateway) serve(w http.ResponseWriter, r *http.Request, rt *route) {
	if rt.path == "/" {
		// The console's static files contain no cluster data, so they need no token.
		if page, err := g.page(); err == nil && page.Matches(r) {
			page.ServeHTTP(w, r)
			return
		}
		rt = cmp.Or(g.matchSlashSegment(r), rt)
	}
	if err := g.dispatch(w, r, rt); err != nil {
		if failed, ok := err.(*callError); ok && failed.err.Code == rpc.Unimplemented && rpc.NotExecuted(failed.err) {
			err = g.unservedError(failed.err)
		}
		writeProblem(w, err)
	}
}

// unservedError returns the error for an unknown kind or method. It is retryable while the node is
// not ready, because an app announces its kinds only after it has started.
func (g *Gateway) unservedError(err *rpc.Error) error {
	if ready, why := g.node.Healthy(); !ready {
		err = dispatch.MarkNotExecuted(rpc.Errorf(rpc.Unavailable, "%s; this node is not ready: %s", err.Message, why), true)
	}
	return &callError{err}
}

func (g *Gateway) dispatch(w http.ResponseWriter, r *http.Request, rt *route) error {
	if err := g.access.checkOrigin(r); err != nil {
		return err
	}
	if g.access.handleCORS(w, r) { // browsers send no credentials with a preflight request
		return nil
	}
	if !rt.public {
		c, err := g.authenticate(r, rt.events)
		if err != nil {
			return err
		} else if c.token != nil && c.token.MetricsOnly && rt.path != metricsPath {
			return &httpError{status: http.StatusForbidden, text: "the role metrics allows only " + metricsPath}
		}
		release, err := g.acquireConn(r, rt, c.owner)
		if err != nil {
			return err
		}
		defer release()
		ctx := context.WithValue(r.Context(), principalKey{}, &c)
		if rt.events {
			var stop func()
			ctx, stop = c.whileValid(ctx)
			defer stop()
		}
		r = r.WithContext(ctx)
	}
	if err := rt.checkMethod(r); err != nil {
		return err
	}
	q, err := rt.parseQuery(r)
	if err != nil {
		return err
	}
	return rt.serve(w, r, q)
}

// authenticate identifies the sender of a request, and logs a wrong credential.
func (g *Gateway) authenticate(r *http.Request, tickets bool) (principal, error) {
	c, err := g.access.authenticate(r, tickets)
	if err != nil && (r.Header.Get("Authorization") != "" || r.URL.Query().Has(ticketParameter)) {
		g.denials.Warn().Str("client", r.RemoteAddr).Str("path", r.URL.Path[:min(len(r.URL.Path), 256)]).Msg("rejected an HTTP request with an unknown token or ticket")
	}
	if g.access.required {
		c.owner = "credential " + c.Name
	}
	if c.ticket != "" { // pages must not lock out the backend that has issued their tickets
		c.owner = "tickets of " + c.Name
	}
	return c, err
}

// checkMethod rejects HTTP methods that the route does not support, and GETs with a body.
func (rt *route) checkMethod(r *http.Request) error {
	if rt.path == "/" && r.URL.Path != "/" {
		return nil // no route matched, which is 404 for any method
	}
	method := r.Method
	if method == http.MethodHead {
		method = http.MethodGet
	}
	if !slices.Contains(rt.methods, method) {
		return &httpError{status: http.StatusMethodNotAllowed, allow: strings.Join(rt.methods, ", "), text: "want " + strings.Join(rt.methods, " or ")}
	}
	if method == http.MethodGet && r.ContentLength != 0 { // net/http detects a disconnect only once the body is read
		return &httpError{status: http.StatusBadRequest, text: "a GET has no body here"}
	}
	return nil
}

// parseQuery returns the request's query parameters. It rejects unknown names, so that a typo is
// not silently ignored, and repeated ones except on /v1/owner.
func (rt *route) parseQuery(r *http.Request) (url.Values, error) {
	if r.URL.RawQuery == "" {
		return nil, nil
	}
	q, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return nil, badRequest("the query cannot be read: " + err.Error())
	}
	for name, values := range q {
		if !slices.Contains(rt.query, name) {
			known := "there is none"
			if len(rt.query) > 0 {
				known = "there are " + strings.Join(rt.query, ", ")
			}
			return nil, badRequest(fmt.Sprintf("no query parameter is called %.64q; %s", name, known))
		}
		if len(values) > 1 && rt.path != "/v1/owner" {
			return nil, badRequest(fmt.Sprintf("the query has %s %d times; want it once", name, len(values)))
		}
	}
	return q, nil
}

// responseWriter records the response status and sets write deadlines to time out slow readers.
type responseWriter struct {
	http.ResponseWriter
	timeout time.Duration
	status  int
}

func (w *responseWriter) WriteHeader(status int) {
	if w.status < 200 {
		w.status = status
	}
	w.extendDeadline(0)
	w.ResponseWriter.WriteHeader(status)
}

func (w *responseWriter) Write(b []byte) (int, error) {
	w.status = cmp.Or(w.status, http.StatusOK)
	w.extendDeadline(len(b))
	return w.ResponseWriter.Write(b)
}

// minTransferRate is the rate, in bytes per second, that a client must sustain beyond
// Limits.ClientTimeout.
const minTransferRate = 16 << 10

// transferTimeout returns how long a client may take to send or read n bytes.
func transferTimeout(timeout time.Duration, n int) time.Duration {
	return timeout + time.Duration(n)*time.Second/minTransferRate
}

// extendDeadline sets the write deadline for the next n bytes.
func (w *responseWriter) extendDeadline(n int) {
	// This fails only for writers without a connection, which need no deadline.
	_ = http.NewResponseController(w.ResponseWriter).SetWriteDeadline(time.Now().Add(transferTimeout(w.timeout, n)))
}

// Unwrap gives http.ResponseController access to the underlying writer.
func (w *responseWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
