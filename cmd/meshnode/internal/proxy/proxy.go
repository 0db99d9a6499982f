package proxy

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log"
	"net/http"
	"net/http/httputil"
	"strings"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/cmd/meshnode/internal/sidecar"
	"github.com/meshnode/meshnode/internal/metrics"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
)

// Config describes a proxy.
type Config struct {
	Node    *node.Node
	App     *sidecar.App // the program beside the node
	Service string       // whose members share the keys
	Routes  []Route      // the first that finds a key counts
	Keep    bool         // long connections stay when their key moves
	// RetryIdempotent sends PUT and DELETE again too, as RFC 9110 allows, if their outcome is
	// unknown.
	RetryIdempotent bool
	// Trace returns a context within the trace that a request names in its header traceparent,
	// which may be empty. Nil: nothing is traced.
	Trace  func(ctx context.Context, parent string) context.Context
	Logger zerolog.Logger
	Access *zerolog.Logger // gets a line for each response; may be nil
}

// Proxy takes requests of HTTP clients. All methods are safe for concurrent use.
type Proxy struct {
	cfg      Config
	service  uint64 // id
	requests rpc.Stream[part, part]
	reverse  httputil.ReverseProxy

	// For plain requests, which take a shorter way:
	plain  plainMethods
	apps   appConns
	held   held
	lanes  lanes
	others *handoff // for connections with other requests
	wanted []string // names of the headers that the routes look at, in lower case
	stats  stats
	short  bool // the routes look at nothing that the short way leaves out
}

// New returns a proxy, and makes the node serve the requests that others hand to it. It panics if
// the node has a proxy for this service already.
func New(cfg Config) *Proxy {
	p := newProxy(cfg)
	p.requests.Handle(cfg.Node, p.serve)
	p.plain.safe.Handle(cfg.Node, p.servePlain)
	p.plain.other.Handle(cfg.Node, p.servePlain)
	cfg.Node.AddMetrics(metrics.Collect(p.collect))
	return p
}

// newProxy returns a proxy that serves no requests of others.
func newProxy(cfg Config) *Proxy {
	p := &Proxy{cfg: cfg, service: rpc.ServiceID(cfg.Service), requests: requestsOf(cfg.Service)}
	p.reverse = httputil.ReverseProxy{
		Rewrite: p.rewrite, Transport: p, ModifyResponse: keepSwitched, ErrorHandler: p.fail, ErrorLog: log.New(debugLog{cfg.Logger}, "", 0),
	}
	p.plain = plainMethodsOf(cfg.Service)
	p.apps.dial = cfg.App.Dial
	p.lanes.patience = 5 * time.Second
	p.lanes.ctx, p.lanes.cancel = context.WithCancel(context.Background())
	p.short = true
	for _, route := range cfg.Routes {
		if route.header != "" {
			p.wanted = append(p.wanted, route.header)
			p.short = p.short && kindOf([]byte(route.header)) == passed
		}
	}
	return p
}

// asked is what the proxy knows of a request before it looks for a node.
type asked struct {
	key   string // empty: no route has found one
	whole bool   // body is the whole body
	body  []byte // kept, so that it can be sent more than once

	program followedConn // that speaks another protocol now
	head    http.Header  // of its response
}

type askedKey struct{}

func askedOf(r *http.Request) asked {
	if a, ok := r.Context().Value(askedKey{}).(*asked); ok {
		return *a
	}
	return asked{}
}

// ServeHTTP implements http.Handler.
func (p *Proxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	seen := &observed{ResponseWriter: w}
	began, key := time.Now(), p.keyOf(r)
	defer func() {
		switch {
		case seen.status != 0:
		case r.Context().Err() != nil:
			seen.status = statusClientGone
		default: // the connection belongs to another protocol now
			seen.status = http.StatusSwitchingProtocols
		}
		p.stats.all.Add(seen.status)
		p.log(entry{hostOf(r.RemoteAddr), r.Method, r.RequestURI, key, w.Header().Get("Mesh-Node"), seen.status, seen.bytes, began})
	}()
	p.pass(seen, r, key)
}

// pass sends a request on, and its response back.
func (p *Proxy) pass(w http.ResponseWriter, r *http.Request, key string) {
	a := &asked{whole: r.ContentLength == 0, key: key}
	if len(a.key) > rpc.MaxKey {
		p.answer(w, http.StatusBadRequest, "the key of the request is too long", "")
		return
	}
	if r.ContentLength > 0 && r.ContentLength <= maxKept {
		if err := a.keep(w, r); err != nil {
			p.answer(w, http.StatusRequestTimeout, "the body did not arrive: "+err.Error(), "")
			return
		}
	}
	_ = http.NewResponseController(w).EnableFullDuplex() // a program may answer before it has the whole request
	p.reverse.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), askedKey{}, a)))
}

const (
	// maxKept is the longest body that is kept to send it again, in bytes.
	maxKept = 64 << 10
	// bodyPatience is how long a body that is kept may take to arrive.
	bodyPatience = 20 * time.Second
)

// keep reads the body of a request.
func (a *asked) keep(w http.ResponseWriter, r *http.Request) error {
	control := http.NewResponseController(w)
	_ = control.SetReadDeadline(time.Now().Add(bodyPatience))
	a.body = make([]byte, r.ContentLength)
	if _, err := io.ReadFull(r.Body, a.body); err != nil {
		return err
	}
	a.whole = true
	return control.SetReadDeadline(time.Time{})
}

// keyOf returns the key of a request, or "" if no route finds one.
func (p *Proxy) keyOf(r *http.Request) string {
	for _, route := range p.cfg.Routes {
		if key := route.key(r); key != "" {
			return key
		}
	}
	return ""
}

// rewrite prepares a request for the program. What clients say of themselves as proxies is not
// trusted.
func (p *Proxy) rewrite(r *httputil.ProxyRequest) {
	for name := range r.Out.Header {
		if strings.HasPrefix(name, "Mesh-") {
			delete(r.Out.Header, name)
		}
	}
	if r.In.ContentLength != 0 { // the body would have to end before the other protocol begins
		r.Out.Header.Del("Connection")
		r.Out.Header.Del("Upgrade")
	}
	r.SetXForwarded()
	if a := askedOf(r.In); a.key != "" {
		r.Out.Header.Set("Mesh-Key", sidecar.Escaped(a.key))
	}
}

// table returns who owns which key.
func (p *Proxy) table() *router.Table { return p.cfg.Node.TableOfID(p.service) }

// fail answers a request that no program has answered.
func (p *Proxy) fail(w http.ResponseWriter, r *http.Request, err error) {
	switch {
	case errors.Is(err, errSwitched):
		p.hijack(w, r)
	case r.Context().Err() != nil: // the client is gone, or will not send more; returning would mean success
		panic(http.ErrAbortHandler)
	default:
		status, outcome := failure(err)
		p.answer(w, status, err.Error(), outcome)
	}
}

// failure returns how a client learns that no program has answered.
func failure(err error) (status int, outcome string) {
	if notExecuted(err) {
		return http.StatusServiceUnavailable, "not-executed"
	}
	return http.StatusBadGateway, "unknown"
}

func notExecuted(err error) bool {
	return errors.Is(err, sidecar.ErrNotRunning) || rpc.NotExecuted(err)
}

// answer writes a problem (RFC 9457).
func (p *Proxy) answer(w http.ResponseWriter, status int, detail, outcome string) {
	w.Header().Set("Content-Type", "application/problem+json")
	if outcome != "" {
		w.Header().Set("Mesh-Outcome", outcome)
	}
	if status == http.StatusServiceUnavailable {
		w.Header().Set("Retry-After", "1")
	}
	p.stats.own.Add(status)
	w.WriteHeader(status)
	_, _ = w.Write(problemText(status, detail))
}

func problemText(status int, detail string) []byte {
	text, _ := json.Marshal(map[string]any{"title": http.StatusText(status), "status": status, "detail": detail}) // always works
	return append(text, '\n')
}

// debugLog writes the complaints of net/http about clients to the log, for those who look for them.
type debugLog struct{ zerolog.Logger }

func (d debugLog) Write(line []byte) (int, error) {
	d.Debug().Str("problem", strings.TrimSpace(string(line))).Msg("proxy")
	return len(line), nil
}
