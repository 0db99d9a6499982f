package route

import (
	"cmp"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/gateway/internal/auth"
	"github.com/meshnode/meshnode/gateway/internal/httpserver"
	"github.com/meshnode/meshnode/gateway/internal/problem"
	"github.com/meshnode/meshnode/gateway/internal/quota"
	"github.com/meshnode/meshnode/gateway/internal/respond"
	"github.com/meshnode/meshnode/internal/observability/metrics"
	"github.com/meshnode/meshnode/internal/observability/ratelog"
	"github.com/meshnode/meshnode/rpc"
)

// Config configures a Router.
type Config struct {
	// Routes are all that the router serves. One with the path "/" also gets the requests that match no other.
	Routes []Route
	// Assets may answer a request that matches no route but "/", before any check. It may be nil.
	Assets func(w http.ResponseWriter, r *http.Request) (served bool)
	// Explain may replace a handler's error, before it is redacted and written.
	Explain func(error) error

	Auth          *auth.Authenticator
	Conns         *quota.Conns
	ClientTimeout time.Duration
	Logger        zerolog.Logger
	Responses     *metrics.ByStatus // 0: the connection was hijacked or broke
}

// Router is the http.Handler of one listener.
//
// Invariant: it has no handlers but those of Config.Routes and Config.Assets.
type Router struct {
	cfg   Config
	mux   http.ServeMux
	root  *Route // the route "/", or nil
	audit zerolog.Logger
}

const auditLinesPerSecond = 1000

func NewRouter(cfg Config) *Router {
	router := &Router{cfg: cfg, audit: ratelog.Limit(cfg.Logger, auditLinesPerSecond)}
	for _, rt := range cfg.Routes {
		if rt.Path == "/" {
			router.root = &rt
			continue
		}
		router.mux.HandleFunc(rt.Path, func(w http.ResponseWriter, r *http.Request) { router.serve(w, r, &rt) })
	}
	router.mux.HandleFunc("/", router.serveUnmatched)
	return router
}

// Routes returns the table that the router serves. The caller must not modify it.
func (router *Router) Routes() []Route { return router.cfg.Routes }

func (router *Router) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	rw := respond.NewWriter(w, router.cfg.ClientTimeout)
	defer func() { router.cfg.Responses.Add(rw.Status()) }()
	if r.ContentLength != 0 { // net/http drains a body that the handler does not read, before it responds
		_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(router.cfg.ClientTimeout))
	}
	router.mux.ServeHTTP(rw, r)
}

func (router *Router) serveUnmatched(w http.ResponseWriter, r *http.Request) {
	if router.cfg.Assets != nil && router.cfg.Assets(w, r) {
		return
	}
	rt := cmp.Or(router.matchSlashSegment(r), router.root)
	if rt == nil {
		problem.Write(w, problem.New(http.StatusNotFound, "there is nothing at this path"))
		return
	}
	router.serve(w, r, rt)
}

// maxSegments is more than the path of any route has.
const maxSegments = 10

// matchSlashSegment returns the route of a path with a segment "%2F", such as that of the key "/",
// and sets its path values. http.ServeMux mistakes that segment for a trailing slash, which no
// wildcard matches. The result is nil for any other path.
func (router *Router) matchSlashSegment(r *http.Request) *Route {
	segments := strings.SplitN(r.URL.EscapedPath(), "/", maxSegments)
	for i := range segments {
		segments[i], _ = url.PathUnescape(segments[i]) // EscapedPath is valid
	}
	if !slices.Contains(segments, "/") {
		return nil
	}
	for _, rt := range router.cfg.Routes {
		if !rt.matches(segments) {
			continue
		}
		for i, pattern := range strings.Split(rt.Path, "/") {
			if name, ok := Wildcard(pattern); ok {
				r.SetPathValue(name, segments[i])
			}
		}
		return &rt
	}
	return nil
}

func (router *Router) serve(w http.ResponseWriter, r *http.Request, rt *Route) {
	req := &Request{Request: r}
	if err := router.dispatch(w, req, rt); err != nil {
		problem.Write(w, req.Who.Redact(router.cfg.Explain(err)))
	}
}

// dispatch checks and serves a request. It fills in r as it goes.
func (router *Router) dispatch(w http.ResponseWriter, r *Request, rt *Route) (err error) {
	if err := router.cfg.Auth.CheckOrigin(r.Request); err != nil {
		return err
	}
	if router.cfg.Auth.HandleCORS(w, r.Request) { // browsers send no credentials with a preflight request
		return nil
	}
	if rt.Audience != Anyone {
		if r.Who, err = router.cfg.Auth.Authenticate(r.Context(), auth.CredentialsOf(r.Request)); err != nil {
			return err
		}
		if err := rt.checkAudience(&r.Who); err != nil {
			return err
		}
	}
	if conn := chargedConn(r, rt); conn != nil {
		if err := router.cfg.Conns.Begin(r.Who.Owner, conn); err != nil {
			return err
		}
		defer router.cfg.Conns.End(r.Who.Owner, conn)
	}
	if err := rt.checkMethod(r.Request); err != nil {
		return err
	}
	if r.Query, err = rt.parseQuery(r.URL.RawQuery); err != nil {
		return err
	}
	if rt.Events {
		ctx, stop := r.Who.WhileValid(r.Context())
		defer stop()
		r.Request = r.WithContext(ctx)
	}
	return rt.Serve(w, r)
}

// chargedConn returns the connection of r if it counts against the quota, or nil. Health checks do not.
func chargedConn(r *Request, rt *Route) net.Conn {
	if rt.Audience == Anyone {
		return nil
	}
	if willBeHijacked := rt.Upgrades && r.ProtoMajor == 1 && r.IsWebSocket(); willBeHijacked {
		return nil
	}
	return httpserver.ConnOf(r.Request)
}

// Protect wraps a handler outside the table, so that it requires rpc.RoleAdmin. It logs each request that it admits.
func (router *Router) Protect(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		who, err := router.cfg.Auth.Authenticate(r.Context(), auth.CredentialsOf(r))
		err = cmp.Or(router.cfg.Auth.CheckOrigin(r), err, who.Require(rpc.RoleAdmin, "this path"))
		if err != nil {
			rw := respond.NewWriter(w, router.cfg.ClientTimeout)
			problem.Write(rw, err)
			router.cfg.Responses.Add(rw.Status())
			return
		}
		router.audit.Info().Str("path", r.URL.Path).Str("caller", who.Name).Stringer("role", who.Role).Msg("admin request")
		next.ServeHTTP(w, r)
	})
}
