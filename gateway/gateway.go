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
	"github.com/meshnode/meshnode/internal/entities/chunks"
	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/internal/node/extension"
	"github.com/meshnode/meshnode/internal/observability/console"
	"github.com/meshnode/meshnode/internal/observability/ratelog"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/connlimit"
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
// most three quarters of what is free of MaxBodies, MaxConns, MaxSockets and MaxStreams.
type Limits struct {
	MaxBody       int           // bytes in one request body or WebSocket message; default 8 MiB
	MaxBodies     int64         // total size of the bodies in memory, in bytes; default 256 MiB
	MaxConns      int           // open connections in Serve, except WebSockets; default 4,096
	MaxStreams    int           // open streams, including event subscriptions; default 50,000. Outside /v1/connect, at most a quarter of the limit on open files
	MaxSockets    int           // sockets of /v1/connect; default 20,000, or 9/16 of the limit on open files if that is less
	ClientTimeout time.Duration // how long a client may stall a read or write; default 20 s

	UserConns   int   // one user's sockets, and also their busy HTTP connections; default 32
	UserStreams int   // one user's share of MaxStreams; default 256
	UserRate    int   // one user's calls per second, with bursts of twice as many; default 100
	UserBytes   int64 // one user's share of MaxBodies; default 8 MiB
	UserBody    int   // MaxBody for users; default 1 MiB
}

func (l Limits) withDefaults() Limits {
	orDefault(&l.MaxBody, 8<<20)
	orDefault(&l.MaxBodies, 256<<20)
	orDefault(&l.MaxConns, 4096)
	orDefault(&l.MaxStreams, 50_000)
	orDefault(&l.MaxSockets, min(20_000, connlimit.MaxFiles()/16*9)) // within the node's connlimit.Budget
	orDefault(&l.UserConns, 32)
	orDefault(&l.UserStreams, 256)
	orDefault(&l.UserRate, 100)
	orDefault(&l.UserBytes, 8<<20)
	orDefault(&l.UserBody, 1<<20)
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
	stats   *stats       // shared with public
	public  *Gateway     // serves ServePublic; nil in that gateway itself
	scrape  http.Handler // serves /metrics

	page      func() (*console.Page, error) // loaded on first use
	pollers   pollers
	connected socketSet

	bodies  quota // bytes of request bodies in memory
	streams quota // open streams, including event subscriptions
	conns   quota // connections with requests in flight, if credentials are required
	sockets quota // of /v1/connect
	files   quota // file descriptors of the streams outside /v1/connect, whose connections are never evicted
	rates   userRates

	mu       sync.Mutex
	requests map[ownedConn]int // in flight

	ctx    context.Context
	cancel context.CancelFunc // closes streams, which would otherwise outlive Serve
}

// New returns a gateway that makes its calls through n. It can be served before n has started;
// until then calls fail and /readyz reports the reason.
func New(n *node.Node, cfg Config) *Gateway {
	cfg.Limits = cfg.Limits.withDefaults()
	g := newGateway(n, cfg, new(stats), connlimit.MaxFiles()/4)
	g.scrape, g.access.users = g.scraper(), cfg.Access.JWT.verifier(cfg.Logger)
	if cfg.Access.JWT.issuesTokens() {
		g.handle(route{path: "/v1/dev/token", methods: []string{http.MethodPost}, public: true, serve: issueDevToken})
	}
	// The public listener must leave file descriptors for the other listeners and the store.
	cfg.Access, cfg.Limits.MaxConns = Access{Origins: cfg.Access.Origins}, min(cfg.Limits.MaxConns, connlimit.MaxFiles()/8)
	g.public = newGateway(n, cfg, g.stats, connlimit.MaxFiles()/8)
	g.public.access.required, g.public.access.users = true, g.access.users
	return g
}

func newGateway(n *node.Node, cfg Config, s *stats, streamFiles int) *Gateway {
	g := &Gateway{node: n, cfg: cfg, stats: s, access: newAccess(cfg.Access), page: sync.OnceValues(console.New)}
	g.audit, g.denials = ratelog.Limit(cfg.Logger, 1000), ratelog.Limit(cfg.Logger, 10)
	l := cfg.Limits
	g.bodies = quota{what: "requests in memory", limit: l.MaxBodies, perUser: l.UserBytes, stats: s}
	g.streams = quota{what: "streams open", limit: int64(l.MaxStreams), perUser: int64(l.UserStreams), stats: s}
	g.files = quota{what: "streams open", limit: int64(streamFiles), perUser: int64(l.UserConns), stats: s}
	g.conns = quota{what: "connections in use", limit: int64(l.MaxConns), perUser: int64(l.UserConns), stats: s}
	g.sockets = quota{what: "sockets open", limit: int64(l.MaxSockets), perUser: int64(l.UserConns), stats: s}
	g.requests = make(map[ownedConn]int)
	extension.Of(n).Budget.Add(socketPool{&g.sockets})
	g.ctx, g.cancel = context.WithCancel(context.Background())
	for _, r := range g.routes() {
		g.handle(r)
	}
	return g
}

func (g *Gateway) handle(rt route) {
	g.mux.HandleFunc(rt.path, func(w http.ResponseWriter, r *http.Request) { g.serve(w, r, &rt) })
}

type route struct {
	id       string   // operationId in the OpenAPI document
	path     string   // pattern of http.ServeMux, without a method
	methods  []string // allowed HTTP methods
	public   bool     // needs no authentication; unrelated to ServePublic, for which see servesUsers
	events   bool     // responds with a stream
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
		c, err := g.authenticate(r, "")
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
		if page, err := g.page(); err == nil && !g.isPublic() && page.Matches(r) {
			page.ServeHTTP(w, r)
			return
		}
		rt = cmp.Or(g.matchSlashSegment(r), rt)
	}
	var c principal
	if err := g.dispatch(w, r, rt, &c); err != nil {
		writeProblem(w, c.redact(g.explainUnserved(err)))
	}
}

func (g *Gateway) explainUnserved(err error) error {
	if failed, ok := err.(*callError); ok && failed.err.Code == rpc.Unimplemented && rpc.NotExecuted(failed.err) {
		return g.unservedError(failed.err)
	}
	return err
}

// unservedError returns the error for an unknown kind or method. It is retryable while the node is
// not ready, because an app announces its kinds only after it has started.
func (g *Gateway) unservedError(err *rpc.Error) error {
	if ready, why := g.node.Healthy(); !ready {
		err = dispatch.MarkNotExecuted(rpc.Errorf(rpc.Unavailable, "%s; this node is not ready: %s", err.Message, why), true)
	}
	return &callError{err}
}

// dispatch checks and serves a request. It sets c once it knows the sender.
func (g *Gateway) dispatch(w http.ResponseWriter, r *http.Request, rt *route, c *principal) (err error) {
	if g.isPublic() && !rt.servesUsers() {
		return &httpError{status: http.StatusNotFound, text: "there is nothing at this path"}
	}
	if err := g.access.checkOrigin(r); err != nil {
		return err
	}
	if g.access.handleCORS(w, r) { // browsers send no credentials with a preflight request
		return nil
	}
	if !rt.public {
		if *c, err = g.authenticate(r, ""); err != nil {
			return err
		} else if c.isUser() && !rt.servesUsers() {
			return &httpError{status: http.StatusForbidden, text: "the role user does not allow this path"}
		} else if c.token != nil && c.token.MetricsOnly && rt.path != metricsPath {
			return errMetricsOnly()
		}
		release, err := g.acquireConn(r, rt, c.owner)
		if err != nil {
			return err
		}
		defer release()
		ctx := context.WithValue(r.Context(), principalKey{}, c)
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
	if err == nil && c.isUser() {
		err = g.admitUser(c, r, rt, q)
	}
	if err != nil {
		return err
	}
	return rt.serve(w, r, q)
}

// authenticate identifies the sender of a request, and logs a wrong credential. Unless token is empty,
// it replaces the request's bearer token.
func (g *Gateway) authenticate(r *http.Request, token string) (principal, error) {
	token = cmp.Or(token, bearer(r))
	c, err := g.access.authenticate(r, token)
	if err != nil && token != "" {
		g.stats.tokensRejected.Add(1)
		g.denials.Warn().Err(err).Str("client", r.RemoteAddr).Str("path", r.URL.Path[:min(len(r.URL.Path), 256)]).Msg("rejected an HTTP request with an invalid or unknown token")
	}
	if c.isUser() {
		c.owner = userOwnerPrefix + c.Name
	} else if g.access.required {
		c.owner = "credential " + c.Name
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

func catalogOf(n *node.Node) *entityrpc.Catalog {
	return extension.Attach(n, func() *entityrpc.Catalog { return entityrpc.NewCatalog(n) })
}

func sinksOf(n *node.Node) *chunks.Sinks {
	return extension.Attach(n, func() *chunks.Sinks { return chunks.NewSinks(n) })
}
