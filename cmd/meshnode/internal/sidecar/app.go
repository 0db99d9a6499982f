package sidecar

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/gateway"
	"github.com/meshnode/meshnode/internal/codec/jsonpack"
	"github.com/meshnode/meshnode/internal/codec/wire"
	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/internal/pause"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport"
)

// Config describes the program.
type Config struct {
	URL      string   // "http://host:port", or "h2c://host:port" for HTTP/2 without TLS
	Services []string // what it serves
	Proxied  string   // the proxy's service; empty: none
	Msgpack  bool     // calls have msgpack instead of JSON
	Health   string   // a path that answers 2xx while the program is well; empty: it is well if its port is open
	Network  transport.Network
	Logger   zerolog.Logger
}

// App is the program as the node sees it. All methods are safe for concurrent use.
type App struct {
	cfg    Config
	host   string // of the URL: "host:port"
	h2c    bool
	client http.Client
	active atomic.Int64  // in-flight requests of the mesh
	failed chan struct{} // a call could not reach the program
}

// idleTimeout is how long a connection to the program is kept without calls. Many servers close
// idle ones after 2 to 5 s, and a call that is sent at that moment has an unknown outcome.
const idleTimeout = time.Second

// maxReply is the longest response of the program, in bytes.
const maxReply = 64 << 20

// New returns the program at cfg.URL, which need not run yet.
func New(cfg Config) (*App, error) {
	u, err := url.Parse(cfg.URL)
	if err != nil || u.Scheme != "http" && u.Scheme != "h2c" || u.Host == "" || strings.Trim(u.Path, "/") != "" || u.RawQuery != "" {
		return nil, fmt.Errorf("%q; want http or h2c, host and port, such as http://127.0.0.1:3000", cfg.URL)
	}
	if u.Port() == "" {
		u.Host = net.JoinHostPort(u.Hostname(), "80")
	}
	if cfg.Network == nil {
		cfg.Network = transport.System()
	}
	a := &App{cfg: cfg, host: u.Host, failed: make(chan struct{}, 1)}
	a.cfg.URL = "http://" + u.Host
	pool := &http.Transport{
		DialContext:         func(ctx context.Context, _, addr string) (net.Conn, error) { return cfg.Network.Dial(ctx, addr) },
		MaxIdleConnsPerHost: 1024, IdleConnTimeout: idleTimeout, DisableCompression: true, MaxResponseHeaderBytes: 64 << 10,
	}
	a.client = http.Client{
		Transport:     checkedTransport{pool},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	if a.h2c = u.Scheme == "h2c"; a.h2c {
		pool.Protocols = new(http.Protocols)
		pool.Protocols.SetUnencryptedHTTP2(true)
		a.client.Transport = onceTransport{pool}
	}
	return a, nil
}

// Register makes n serve the services of the program.
func (a *App) Register(n *node.Node) error {
	for _, service := range a.cfg.Services {
		if err := n.HandleService(service, a.call); err != nil {
			return err
		}
	}
	return nil
}

// Services returns the services whose calls the app serves. The caller must not change the slice.
func (a *App) Services() []string { return a.cfg.Services }

// H2C reports whether the app speaks HTTP/2 instead of HTTP/1.
func (a *App) H2C() bool { return a.h2c }

// Track counts a request as in flight until done is called.
func (a *App) Track() (done func()) {
	a.active.Add(1)
	return func() { a.active.Add(-1) }
}

// AwaitIdle waits until no request is in flight, or ctx is done.
func (a *App) AwaitIdle(ctx context.Context) {
	for a.active.Load() > 0 && pause.For(ctx, 10*time.Millisecond) {
	}
}

// The types of bodies.
const (
	mediaJSON    = "application/json"
	mediaMsgpack = "application/msgpack"
)

// call carries one call to the program. The program may answer in either format.
func (a *App) call(ctx context.Context, method string, body []byte) ([]byte, error) {
	defer a.Track()()
	media, text := mediaMsgpack, body
	err := wire.Scan(body, wire.MaxDepth)
	if err == nil && !a.cfg.Msgpack {
		media = mediaJSON
		text, err = jsonpack.ToJSON(body)
	}
	if err != nil {
		return nil, rpc.Errorf(rpc.InvalidArgument, "%s takes JSON or msgpack: %v", method, err)
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, a.cfg.URL+"/"+url.PathEscape(method), bytes.NewReader(text))
	if err != nil {
		return nil, rpc.Errorf(rpc.Internal, "%v", err)
	}
	r.Header.Set("Content-Type", media)
	r.Header.Set("Accept", media)
	describe(ctx, r.Header)
	resp, err := a.client.Do(r)
	if err != nil {
		return nil, a.lost(ctx, method, err)
	}
	defer resp.Body.Close()
	reply, err := io.ReadAll(io.LimitReader(resp.Body, maxReply+1))
	switch {
	case err != nil:
		return nil, a.lost(ctx, method, err)
	case len(reply) > maxReply:
		return nil, rpc.Errorf(rpc.ResourceExhausted, "the program that serves %s answers with more than %d bytes", method, maxReply).After(rpc.NeverRetry)
	case resp.StatusCode < 200 || resp.StatusCode > 299:
		return nil, failure(resp, reply)
	case strings.HasPrefix(resp.Header.Get("Content-Type"), mediaMsgpack):
		if err := wire.Scan(reply, wire.MaxDepth); err != nil {
			return nil, rpc.Errorf(rpc.Internal, "the program that serves %s does not answer with one msgpack value: %v", method, err)
		}
		return reply, nil
	case len(bytes.TrimSpace(reply)) == 0:
		reply = []byte("null")
	}
	packed, err := jsonpack.FromJSON(reply)
	if err != nil {
		return nil, rpc.Errorf(rpc.Internal, "the program that serves %s does not answer with JSON: %v", method, err)
	}
	return packed, nil
}

// describe writes what a Go handler finds in rpc.Info into headers.
func describe(ctx context.Context, h http.Header) {
	if due, ok := ctx.Deadline(); ok {
		h.Set("Mesh-Timeout", fmt.Sprintf("%dms", max(time.Until(due).Milliseconds(), 1)))
	}
	about, ok := rpc.InfoFrom(ctx)
	if !ok {
		return
	}
	if about.Keyed {
		h.Set("Mesh-Key", Escaped(about.Key()))
		h.Set("Mesh-Partition", strconv.FormatUint(uint64(about.Partition), 10))
	}
	h.Set("Mesh-Attempt", strconv.Itoa(about.Attempt))
	if about.Failover {
		h.Set("Mesh-Failover", "true")
	}
	if about.Caller.Name != "" {
		h.Set("Mesh-Caller", Escaped(about.Caller.Name))
		h.Set("Mesh-Caller-Verified", strconv.FormatBool(about.Caller.Verified))
	}
	for key, value := range about.Metadata {
		switch name := "Mesh-Meta-" + key; {
		case key == "traceparent", key == "tracestate", key == "baggage": // as tracing libraries look for them
			if isPlain(value) {
				h.Set(key, value)
			}
		case validName(name):
			h.Set(name, Escaped(value))
		}
	}
}

// isPlain reports whether a header can carry text as it is.
func isPlain(text string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool { return r < ' ' || r > '~' })
}

// Escaped returns text as a header can carry it: percent-encoded where it is not plain ASCII.
func Escaped(text string) string {
	for i := range len(text) {
		if c := text[i]; c < ' ' || c > '~' || c == '%' || i == 0 && c == ' ' || i == len(text)-1 && c == ' ' {
			return url.PathEscape(text)
		}
	}
	return text
}

// validName reports whether a header can have this name.
func validName(name string) bool {
	for i := range len(name) {
		c := name[i]
		if (c < 'a' || c > 'z') && (c < 'A' || c > 'Z') && (c < '0' || c > '9') && c != '-' && c != '_' && c != '.' {
			return false
		}
	}
	return true
}

// lost returns the error of a call whose response did not arrive.
func (a *App) lost(ctx context.Context, method string, err error) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if a.refused(err) {
		return dispatch.MarkNotExecuted(rpc.Errorf(rpc.Unavailable, "the program that serves %s does not run", method), true)
	}
	var of *url.Error
	if errors.As(err, &of) {
		err = of.Err
	}
	return rpc.Errorf(rpc.Unavailable, "the program that serves %s broke off: %v", method, err)
}

// refused reports whether err means that the program does not run. It triggers a health check.
func (a *App) refused(err error) bool {
	if !errors.Is(err, syscall.ECONNREFUSED) {
		return false
	}
	select {
	case a.failed <- struct{}{}:
	default:
	}
	return true
}

// ErrNotRunning means that a request reached no app, so it is safe to retry.
var ErrNotRunning = errors.New("the app is not running")

// Dial returns a new connection to the program. Its error is ErrNotRunning if nobody listens.
func (a *App) Dial(ctx context.Context) (net.Conn, error) {
	conn, err := a.cfg.Network.Dial(ctx, a.host)
	if err != nil && a.refused(err) {
		return nil, ErrNotRunning
	}
	return conn, err
}

// RoundTrip sends a request to an app that speaks HTTP/2, whatever the host in its URL. Its error
// is ErrNotRunning if nothing listens.
func (a *App) RoundTrip(r *http.Request) (*http.Response, error) {
	to, u := r.WithContext(r.Context()), *r.URL
	u.Scheme, u.Host = "http", a.host
	to.URL = &u
	resp, err := a.client.Transport.RoundTrip(to)
	if err != nil && a.refused(err) {
		return nil, ErrNotRunning
	}
	return resp, err
}

const (
	// maxDetail is the size limit in bytes for the message of an app's error.
	maxDetail = 1000
	// maxErrorBody is the size limit in bytes for the body of an error that reaches the caller.
	maxErrorBody = 64 << 10
)

// failure returns the error for a response whose status is not 2xx. Its detail is the body or, of
// a problem (RFC 9457) with a member "data", that member.
func failure(resp *http.Response, body []byte) error {
	e := rpc.Errorf(gateway.CodeOf(resp.StatusCode), "%s", http.StatusText(resp.StatusCode))
	kind := resp.Header.Get("Content-Type")
	if strings.HasPrefix(kind, mediaMsgpack) && wire.Scan(body, wire.MaxDepth) == nil {
		body, _ = jsonpack.ToJSON(body)
	}
	body = bytes.TrimSpace(body)
	text := strings.ToValidUTF8(string(body[:min(len(body), maxErrorBody)]), "")
	if text != "" && (kind == "" || strings.HasPrefix(kind, "text/plain")) {
		e.Message = text
	}
	if len(body) > maxErrorBody || len(body) > 0 && !json.Valid(body) {
		body, _ = json.Marshal(text)
	}
	var fields map[string]json.RawMessage
	_ = json.Unmarshal(body, &fields) // other values have no members
	for _, text := range []json.RawMessage{fields["detail"], fields["message"], fields["error"], fields["title"]} {
		if message := ""; json.Unmarshal(text, &message) == nil && message != "" {
			e.Message = message
			break
		}
	}
	e.Message = strings.ToValidUTF8(e.Message[:min(len(e.Message), maxDetail)], "")
	if data := fields["data"]; data != nil && (strings.Contains(kind, "problem+json") || len(fields) == 2 && fields["detail"] != nil) {
		body = data
	}
	if len(body) > 0 {
		e.Detail, _ = jsonpack.FromJSON(body)
	}
	if seconds, err := strconv.Atoi(resp.Header.Get("Retry-After")); err == nil && seconds > 0 {
		e = e.After(time.Duration(min(seconds, 3600)) * time.Second)
	}
	return e
}
