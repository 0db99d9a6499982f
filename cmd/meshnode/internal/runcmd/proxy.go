package main

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"

	"github.com/rs/zerolog"
	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/cmd/meshnode/internal/proxy"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport"
)

// proxyFlags configure the sharding proxy.
type proxyFlags struct {
	cfg      proxy.Config
	addr     string
	routes   []string
	affinity string
	trusted  []string
	onMove   string
	log      string
	traced   func(ctx context.Context, parent string) context.Context // see proxy.Config.Trace
}

// The values of --on-move.
const (
	moveClose = "close"
	moveKeep  = "keep"
)

func (f *proxyFlags) add(cmd *cobra.Command) {
	flags := cmd.Flags()
	flagOf(cmd, &f.addr, "proxy", "", "", "accept HTTP requests at `ip:port`, and pass each to the app of the node that owns its key; see --route and --affinity", parseBind)
	f.addRoute(cmd)
	flags.BoolVar(&f.cfg.RequireKey, "require-key", false, "reject requests in which no --route finds a key, with status 400")
	flags.Var(&list{items: &f.trusted, check: func(text string) error { _, err := parseNetwork(text); return err }, commas: true}, "trusted-proxies",
		"believe and pass on the X-Forwarded-* headers of peers in this `network`, such as 10.0.0.0/8; several with commas, or the flag again")
	flagOf(cmd, &f.cfg.Service, "proxy-service", "", "web", "the keys of requests are sharded like those of this `service`", parseService)
	choiceFlag(cmd, &f.onMove, "on-move", "", moveClose, "`what` to do with WebSockets and GET event streams whose key moves: close, so that clients reconnect to the new owner, or keep", moveClose, moveKeep)
	flags.StringVar(&f.log, "proxy-log", "", "write a line of JSON for each response of --proxy to `file`; - is standard output")
	flagOf(cmd, &f.cfg.Retries, "proxy-retries", "", "1", "send a GET, HEAD, OPTIONS or TRACE request again at most `n` times after an app may have executed it", parseCount(0, 10))
	flags.BoolVar(&f.cfg.RetryIdempotent, "retry-idempotent", false, "apply --proxy-retries to PUT and DELETE too")
	flagOf(cmd, &f.cfg.Timeout, "proxy-timeout", "", "0s", "answer 504 if the app has not started its response this `time` after the end of the request; 0: no limit", parseWait)
}

// addRoute adds the flags that say where a request goes.
func (f *proxyFlags) addRoute(cmd *cobra.Command) {
	cmd.Flags().Var(&list{items: &f.routes, check: checkRoute}, "route",
		"the key of an HTTP request, as a `route`: header:X-User, query:user, cookie:tenant, path:/rooms/{key}/**, host or client-ip; the flag again for more, of which the first that finds a key wins")
	flagOf(cmd, &f.affinity, "affinity", "", "", "keep sessions whose id the app chooses on their node, by a `carrier`: cookie:NAME or header:NAME",
		func(text string) (_ string, err error) {
			f.cfg.Affinity, err = proxy.ParseAffinity(text)
			return text, err
		})
}

// routed reports whether the flags say where requests go.
func (f *proxyFlags) routed() bool { return len(f.routes) > 0 || f.affinity != "" }

// parseNetwork parses a CIDR prefix or a single address.
func parseNetwork(text string) (netip.Prefix, error) {
	if addr, err := netip.ParseAddr(text); err == nil {
		return addr.Unmap().Prefix(addr.Unmap().BitLen())
	}
	network, err := netip.ParsePrefix(text)
	if err != nil {
		return network, errors.New("want an address or a network, such as 10.0.0.0/8")
	}
	return network, nil
}

func checkRoute(text string) error {
	_, err := proxy.ParseRoute(text)
	return err
}

func parseService(text string) (string, error) {
	if err := checkService(text + ".*"); err != nil {
		return "", errors.New("want a word, such as web")
	}
	return text, nil
}

// check rejects flags that have no effect without others. hasApp reports whether there is an app.
func (f *proxyFlags) check(hasApp bool) error {
	if f.addr == "" {
		for _, flag := range []struct {
			name  string
			given bool
		}{
			{"route", len(f.routes) > 0},
			{"affinity", f.affinity != ""},
			{"require-key", f.cfg.RequireKey},
			{"trusted-proxies", len(f.trusted) > 0},
			{"proxy-log", f.log != ""},
			{"proxy-timeout", f.cfg.Timeout > 0},
			{"retry-idempotent", f.cfg.RetryIdempotent},
			{"on-move", f.onMove == moveKeep},
		} {
			if flag.given {
				return usagef("--%s is about a proxy: say where it listens, as in --proxy 127.0.0.1:8080", flag.name)
			}
		}
		return nil
	}
	switch {
	case !f.routed():
		return usagef("say how --proxy finds the key of a request, as in --route header:X-User, or give --affinity")
	case f.cfg.RequireKey && f.affinity != "":
		return usagef("--affinity is for requests without a key, which --require-key rejects; give one of them")
	case !hasApp:
		return usagef("--proxy passes requests to an app: say where it is with --app URL, or start it with '-- COMMAND'")
	}
	return nil
}

// serve starts the proxy, or returns nil if there is none. The caller calls stop, also after an
// error.
func (f *proxyFlags) serve(ctx context.Context, a *app, n *node.Node, program *appSide, log zerolog.Logger) (p *proxy.Proxy, stop func(), err error) {
	if f.addr == "" {
		return nil, func() {}, nil
	}
	cfg := f.cfg
	cfg.Node, cfg.App, cfg.KeepOnMove, cfg.Trace, cfg.Logger = n, program.app, f.onMove == moveKeep, f.traced, log
	for _, text := range f.routes {
		route, _ := proxy.ParseRoute(text) // the flag has checked it
		cfg.Routes = append(cfg.Routes, route)
	}
	for _, text := range f.trusted {
		network, _ := parseNetwork(text) // the flag has checked it
		cfg.TrustedProxies = append(cfg.TrustedProxies, network)
	}
	var closeLog func()
	if cfg.Access, closeLog, err = f.openLog(a); err != nil {
		return nil, closeLog, err
	}
	l, err := transport.System().Listen(ctx, f.addr)
	if err != nil {
		return nil, closeLog, failf(rpc.Unavailable, "cannot take requests at %s: %w", f.addr, err)
	}
	p = proxy.New(cfg)
	p.Start(l)
	log.Info().Str("url", "http://"+l.Addr().String()).Strs("routes", f.routes).Msg("taking requests for the owners of their keys")
	return p, func() { p.Close(); closeLog() }, nil
}

// openLog opens the access log. It returns nil if there is none.
func (f *proxyFlags) openLog(a *app) (log *zerolog.Logger, closeLog func(), err error) {
	to, closeLog := a.stdout, func() {}
	switch f.log {
	case "":
		return nil, closeLog, nil
	case "-":
	default:
		file, err := os.OpenFile(f.log, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o640)
		if err != nil {
			return nil, closeLog, fmt.Errorf("--proxy-log: %w", err)
		}
		to, closeLog = file, func() { _ = file.Close() }
	}
	l := zerolog.New(to)
	return &l, closeLog, nil
}
