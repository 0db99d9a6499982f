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
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/console"
	"github.com/meshnode/meshnode/internal/ratelog"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/rs/zerolog"
)

// Config says what a Gateway offers, and to whom. The zero value offers everything but durable
// calls, to everybody.
type Config struct {
	// Access says who may make requests.
	Access Access
	// Queue takes durable calls. Nil: they are refused.
	Queue rpc.Queue
	// Limits bound what clients can cost.
	Limits Limits
	// Logger receives errors and admin requests. Zero: nothing is logged.
	Logger zerolog.Logger
}

// Limits bound what clients can cost. Zero fields mean the defaults.
type Limits struct {
	MaxBody    int           // longest request, in bytes; default 8 MiB
	MaxBodies  int64         // requests held in memory at a time, in bytes; default 256 MiB
	MaxConns   int           // connections of Serve; default 4,096
	MaxStreams int           // open streams and followers of events; default 10,000
	Patience   time.Duration // how long a client may neither send nor read; default 20 s
}

func (l Limits) withDefaults() Limits {
	orDefault(&l.MaxBody, 8<<20)
	orDefault(&l.MaxBodies, 256<<20)
	orDefault(&l.MaxConns, 4096)
	orDefault(&l.MaxStreams, 10_000)
	orDefault(&l.Patience, 20*time.Second)
	return l
}

func orDefault[T int | int64 | time.Duration](field *T, value T) {
	if *field <= 0 {
		*field = value
	}
}

// Gateway makes the calls of HTTP clients. It is an http.Handler.
type Gateway struct {
	node   *node.Node
	cfg    Config
	access *access
	audit  zerolog.Logger // for admin requests
	mux    http.ServeMux
	stats  stats
	scrape http.Handler // of the metrics

	page    func() (*console.Page, error) // made when first asked for
	surveys surveys

	bodies  atomic.Int64 // bytes of requests in memory
	streams atomic.Int64 // open streams and followers of events
	ctx     context.Context
	end     context.CancelFunc // ends streams, which would otherwise outlive Serve
}

// New returns a gateway to the mesh of n. It serves requests before n has started: they fail until
// then, and /readyz says why.
func New(n *node.Node, cfg Config) *Gateway {
	cfg.Limits = cfg.Limits.withDefaults()
	g := &Gateway{node: n, cfg: cfg, access: newAccess(cfg.Access), page: sync.OnceValues(console.New)}
	g.scrape, g.audit = g.scraper(), ratelog.Limit(cfg.Logger, 1000)
	g.ctx, g.end = context.WithCancel(context.Background())
	for _, r := range g.routes() {
		g.mux.HandleFunc(r.path, func(w http.ResponseWriter, req *http.Request) { g.serve(w, req, &r) })
	}
	return g
}

// route is one thing that the gateway offers.
type route struct {
	id      string   // operationId in the OpenAPI document
	path    string   // pattern of http.ServeMux, without a method
	methods []string // of HTTP
	open    bool     // needs no token
	events  bool     // responds with a stream, and accepts tickets
	reply   object   // schema of the JSON response; nil if it has none
	what    string   // for people
	query   []string // names of the query parameters
	serve   func(w http.ResponseWriter, r *http.Request, q url.Values) error
}

// ServeHTTP implements http.Handler.
func (g *Gateway) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	seen := &observed{ResponseWriter: w, patience: g.cfg.Limits.Patience}
	defer func() { g.stats.byStatus.Add(seen.status) }()
	g.expectBody(w, r)
	g.mux.ServeHTTP(seen, r)
}

// Protect returns a handler that only clients with rpc.RoleAdmin may use, and that logs each
// request. It is for what you serve beside the gateway, such as profiles.
func (g *Gateway) Protect(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c, err := g.access.authenticate(r, false)
		if err = cmp.Or(g.access.checkPage(r), err, requireRole(c.Identity, rpc.RoleAdmin, "this path")); err != nil {
			seen := &observed{ResponseWriter: w, patience: g.cfg.Limits.Patience}
			writeProblem(seen, err)
			g.stats.byStatus.Add(seen.status)
			return
		}
		g.audit.Info().Str("path", r.URL.Path).Str("caller", c.Name).Stringer("role", c.Role).Msg("admin request")
		next.ServeHTTP(w, r)
	})
}

// serve answers a request for one route.
func (g *Gateway) serve(w http.ResponseWriter, r *http.Request, to *route) {
	if to.path == "/" {
		// The page has no data of its own, so nobody needs a token to load it.
		if page, err := g.page(); err == nil && page.Wants(r) {
			page.ServeHTTP(w, r)
			return
		}
	}
	if err := g.answer(w, r, to); err != nil {
		writeProblem(w, err)
	}
}

func (g *Gateway) answer(w http.ResponseWriter, r *http.Request, to *route) error {
	if err := g.access.checkPage(r); err != nil {
		return err
	}
	if g.access.welcome(w, r) { // browsers send no credentials with a preflight request
		return nil
	}
	if !to.open {
		c, err := g.access.authenticate(r, to.events)
		if err != nil {
			return err
		}
		ctx := context.WithValue(r.Context(), identityKey{}, c.Identity)
		if to.events && c.token != nil { // a stream closes when its token is revoked
			var cancel context.CancelFunc
			ctx, cancel = context.WithCancel(ctx)
			defer cancel()
			defer context.AfterFunc(c.token.ctx, cancel)()
		}
		r = r.WithContext(ctx)
	}
	if err := to.accepts(r); err != nil {
		return err
	}
	q, err := to.parse(r)
	if err != nil {
		return err
	}
	return to.serve(w, r, q)
}

// accepts checks the method of a request.
func (to *route) accepts(r *http.Request) error {
	method := r.Method
	if method == http.MethodHead {
		method = http.MethodGet
	}
	if !slices.Contains(to.methods, method) {
		return &refusal{status: http.StatusMethodNotAllowed, allow: strings.Join(to.methods, ", "), text: "want " + strings.Join(to.methods, " or ")}
	}
	if method == http.MethodGet && r.ContentLength != 0 { // only after a body does net/http notice that a client is gone
		return &refusal{status: http.StatusBadRequest, text: "a GET has no body here"}
	}
	return nil
}

// parse returns the query of a request. It refuses names that the route does not know, because a
// misspelt one would otherwise go unnoticed.
func (to *route) parse(r *http.Request) (url.Values, error) {
	if r.URL.RawQuery == "" {
		return nil, nil
	}
	q, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return nil, badRequest("the query cannot be read: " + err.Error())
	}
	for name, values := range q {
		if !slices.Contains(to.query, name) {
			return nil, badRequest(fmt.Sprintf("no query parameter is called %.64q; %s", name, known("there are", "there is none", to.query)))
		}
		if len(values) > 1 && to.path != "/v1/owner" {
			return nil, badRequest(fmt.Sprintf("the query has %s %d times; want it once", name, len(values)))
		}
	}
	return q, nil
}

// known lists names in the text of an error.
func known(some, none string, names []string) string {
	if len(names) == 0 {
		return none
	}
	return some + " " + strings.Join(names, ", ")
}

// observed notes the status of a response, and bounds how slowly the client may read it.
type observed struct {
	http.ResponseWriter
	patience time.Duration
	status   int
}

// WriteHeader implements http.ResponseWriter.
func (o *observed) WriteHeader(status int) {
	if o.status == 0 || o.status < 200 {
		o.status = status
	}
	o.expect(0)
	o.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (o *observed) Write(b []byte) (int, error) {
	if o.status == 0 {
		o.status = http.StatusOK
	}
	o.expect(len(b))
	return o.ResponseWriter.Write(b)
}

// slowest is how many bytes a client must at least send or read in a second, once its patience is
// used up.
const slowest = 16 << 10

// allowance returns how long n bytes may take.
func allowance(patience time.Duration, n int) time.Duration {
	return patience + time.Duration(n)*time.Second/slowest
}

// expect sets the time by which the client must have read the next n bytes.
func (o *observed) expect(n int) {
	// Writers that are no connections know no deadlines, and need none.
	_ = http.NewResponseController(o.ResponseWriter).SetWriteDeadline(time.Now().Add(allowance(o.patience, n)))
}

// Unwrap lets http.ResponseController find the methods of the server's own writer.
func (o *observed) Unwrap() http.ResponseWriter { return o.ResponseWriter }
