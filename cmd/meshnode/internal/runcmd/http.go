package main

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/pprof"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"sync"

	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/gateway"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport"
)

// httpFlags say where a node serves HTTP, and to whom.
type httpFlags struct {
	addr      string
	token     string
	cert, key string
	origins   []string
	insecure  bool
	profiles  bool
	child     bool                            // the node starts an app, which needs access
	traced    func(http.Handler) http.Handler // adds spans to what is served
}

func (f *httpFlags) add(cmd *cobra.Command) {
	flags := cmd.Flags()
	flagOf(cmd, &f.addr, "http", "", "", "serve HTTP at `ip:port`: the console, calls with JSON, members, events, metrics, health; curl lists it all at /", parseBind)
	flags.StringVar(&f.token, "http-token", "", "let HTTP clients in that send this `token` as \"Authorization: Bearer\", with the role call; @file holds one, or lines of ROLE NAME SECRET, and is reloaded")
	flags.StringVar(&f.cert, "http-cert", "", "speak HTTPS, with the certificate in `file` (PEM), not that of --tls-cert")
	flags.StringVar(&f.key, "http-key", "", "the private key for --http-cert is in `file` (PEM)")
	flags.Var(&list{items: &f.origins, check: checkOrigin, commas: true}, "http-origin",
		"let web pages of this `origin` make requests, such as https://app.example.com; several with commas, or the flag again")
	flags.BoolVar(&f.insecure, "insecure-http", false, "let everybody in who reaches --http, also on other addresses than loopback")
	flags.BoolVar(&f.profiles, "pprof", false, "serve profiles of this process at /debug/pprof/ of --http, to admins")
}

func checkOrigin(text string) error {
	u, err := url.Parse(text)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || text != u.Scheme+"://"+u.Host {
		return errors.New("want scheme and host alone, such as https://app.example.com")
	}
	return nil
}

// httpServer is the HTTP side of a node.
type httpServer struct {
	appURL, appToken string // with which the node's child app calls it
	stop             context.CancelFunc
	tasks            sync.WaitGroup
}

// appEnv returns the variables by which the child app reaches the server, without their prefix. A
// nil server has none.
func (s *httpServer) appEnv() map[string]string {
	if s == nil {
		return map[string]string{}
	}
	return map[string]string{"HTTP": s.appURL, "APP_TOKEN": s.appToken}
}

// close ends the server and waits for requests under way. A nil server needs none.
func (s *httpServer) close() {
	if s != nil {
		s.stop()
		s.tasks.Wait()
	}
}

// serve serves HTTP for n if the flags say so. queue takes durable calls and may be nil.
func (f *httpFlags) serve(ctx context.Context, a *app, n *node.Node, queue rpc.Queue, cfg *node.Config) (*httpServer, error) {
	if f.addr == "" {
		return nil, f.unused()
	}
	tokens, text, err := f.tokens(a)
	if err != nil {
		return nil, err
	}
	l, err := transport.System().Listen(ctx, f.addr)
	if err != nil {
		return nil, failf(rpc.Unavailable, "cannot serve HTTP at %s: %w", f.addr, err)
	}
	access, security, err := f.access(tokens, l.Addr(), cfg.TLS)
	if err != nil {
		return nil, errors.Join(err, l.Close())
	}
	s := &httpServer{appURL: "http://" + localAddr(l.Addr()), appToken: rand.Text()}
	scheme, listeners := "http", map[net.Listener]*tls.Config{l: security}
	if security != nil {
		scheme = "https"
	}
	if security != nil && f.child { // the app can rarely verify the certificate at a local address
		plain, err := transport.System().Listen(ctx, "127.0.0.1:0")
		if err != nil {
			return nil, errors.Join(failf(rpc.Unavailable, "cannot serve HTTP for the app: %w", err), l.Close())
		}
		s.appURL, listeners[plain] = "http://"+plain.Addr().String(), nil
	}
	cfg.Logger.Info().Str("url", scheme+"://"+l.Addr().String()).Str("for", whoMay(access, l.Addr())).Msg("serving HTTP")
	var appTokens []gateway.Token
	if f.child && (len(tokens) > 0 || access.Certificates) {
		appTokens = []gateway.Token{{Name: "app@" + n.Name(), Role: rpc.RoleCall, Secret: s.appToken}}
	}
	access.Tokens = slices.Concat(tokens, appTokens)
	g := gateway.New(n, gateway.Config{Access: access, Queue: queue, Logger: cfg.Logger})
	handler := http.Handler(g)
	if f.profiles {
		handler = withProfiles(g)
	}
	ctx, s.stop = context.WithCancel(context.WithoutCancel(ctx)) // while the node leaves, too
	for l, security := range listeners {
		s.tasks.Go(func() {
			if err := g.Serve(ctx, l, f.traced(handler), security); err != nil {
				cfg.Logger.Error().Err(err).Msg("HTTP is served no more")
			}
		})
	}
	if path, ok := strings.CutPrefix(f.token, "@"); ok {
		file := &tokenFile{path: path, text: text, reloads: newTokenReloads(), log: cfg.Logger}
		file.apply = func(tokens []gateway.Token) { g.SetTokens(slices.Concat(tokens, appTokens)) }
		n.AddMetrics(file.reloads)
		s.tasks.Go(func() { file.watch(ctx) })
	}
	return s, nil
}

// tokens returns the tokens of --http-token, and the text that defines them.
func (f *httpFlags) tokens(a *app) ([]gateway.Token, string, error) {
	if f.token == "" {
		return nil, "", nil
	}
	text, err := a.load(f.token)
	if err != nil {
		return nil, "", fmt.Errorf("--http-token: %w", err)
	}
	tokens, err := parseTokens(string(text), 0)
	if err != nil {
		return nil, "", usagef("--http-token: %w", err)
	}
	return tokens, string(text), nil
}

// unused refuses flags that have no effect without --http.
func (f *httpFlags) unused() error {
	if f.token != "" || f.cert != "" || f.key != "" || len(f.origins) > 0 || f.insecure || f.profiles {
		return usagef("the flags about HTTP need --http, such as --http 127.0.0.1:7180")
	}
	return nil
}

// access returns who may make requests at an address, and the configuration of TLS, if any.
func (f *httpFlags) access(tokens []gateway.Token, at net.Addr, mesh *transport.TLS) (gateway.Access, *tls.Config, error) {
	access := gateway.Access{Tokens: tokens, Origins: f.origins}
	security, err := f.tls(at, mesh)
	if err != nil {
		return access, nil, err
	}
	access.Certificates = security != nil && f.cert == "" && !f.insecure
	if !isLoopback(at) && len(tokens) == 0 && !access.Certificates && !f.insecure {
		return access, nil, usagef("--http %s lets everybody in who reaches it: give --http-token @FILE, or certificates (--tls-cert), or --insecure-http", f.addr)
	}
	return access, security, nil
}

// tls returns the configuration of HTTPS, or nil for plain HTTP. Clients on the same machine need
// none. Elsewhere the certificate is that of the node, and clients may show one of the same CA.
func (f *httpFlags) tls(at net.Addr, mesh *transport.TLS) (*tls.Config, error) {
	switch {
	case (f.cert == "") != (f.key == ""):
		return nil, usagef("--http-cert and --http-key go together")
	case f.cert != "":
		pair, err := tls.LoadX509KeyPair(f.cert, f.key)
		if err != nil {
			return nil, fmt.Errorf("--http-cert and --http-key: %w", err)
		}
		return &tls.Config{MinVersion: tls.VersionTLS12, Certificates: []tls.Certificate{pair}}, nil
	case mesh == nil || isLoopback(at):
		return nil, nil
	}
	return &tls.Config{
		MinVersion: tls.VersionTLS12,
		GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { // the files may have changed
			own := mesh.Own()
			return &tls.Config{
				MinVersion: tls.VersionTLS12, Certificates: []tls.Certificate{own.Certificate}, NextProtos: []string{"h2", "http/1.1"},
				ClientCAs: own.CAs, ClientAuth: tls.VerifyClientCertIfGiven,
			}, nil
		},
	}, nil
}

func isLoopback(at net.Addr) bool {
	addr, err := netip.ParseAddrPort(at.String())
	return err == nil && addr.Addr().Unmap().IsLoopback()
}

// whoMay says in the log who may make requests.
func whoMay(access gateway.Access, at net.Addr) string {
	switch {
	case len(access.Tokens) > 0 && access.Certificates:
		return "clients with a token or a certificate"
	case len(access.Tokens) > 0:
		return "clients with a token"
	case access.Certificates:
		return "clients with a certificate"
	case isLoopback(at):
		return "everybody on this machine"
	}
	return "everybody who reaches it"
}

// withProfiles serves the profiles of this process beside the gateway, to admins.
func withProfiles(g *gateway.Gateway) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("/", g)
	for path, handler := range map[string]http.HandlerFunc{
		"/debug/pprof/": pprof.Index, "/debug/pprof/cmdline": pprof.Cmdline, "/debug/pprof/profile": pprof.Profile,
		"/debug/pprof/symbol": pprof.Symbol, "/debug/pprof/trace": pprof.Trace,
	} {
		mux.Handle(path, g.Protect(handler))
	}
	return mux
}

// These are the ports at which the first node of dev serves HTTP, and at which its proxy takes
// requests, if they are free.
const (
	firstHTTP  = 7180
	firstProxy = 8080
)

// devWeb returns where the nodes of dev serve HTTP, and where their proxies take requests. The
// latter are empty if there are no routes.
func devWeb(ctx context.Context, f *devFlags) (web, proxies []string, err error) {
	if web, err = devPorts(ctx, f, firstHTTP); err != nil || !f.app.proxy.routed() {
		return web, make([]string, f.nodes), err
	}
	proxies, err = devPorts(ctx, f, firstProxy)
	return web, proxies, err
}

// devPorts returns an address for each node of dev: consecutive ports from first on, or others for
// those that are taken.
func devPorts(ctx context.Context, f *devFlags, first int) ([]string, error) {
	addrs := make([]string, f.nodes)
	for i := range addrs {
		var l net.Listener
		err := errors.New("any port will do")
		if f.basePort != 0 {
			l, err = transport.System().Listen(ctx, fmt.Sprintf("127.0.0.1:%d", first+i))
		}
		if err != nil {
			if l, err = openQuiet(0, func(addr string) (net.Listener, error) { return transport.System().Listen(ctx, addr) }); err != nil {
				return nil, failf(rpc.Unavailable, "no port is free for HTTP: %w", err)
			}
		}
		defer l.Close() //nolint:errcheck // held only so that no port is chosen twice
		addrs[i] = l.Addr().String()
	}
	return addrs, nil
}
