package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"

	"github.com/rs/zerolog"
	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/cmd/meshnode/internal/proxy"
	"github.com/meshnode/meshnode/gateway"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport"
)

// proxyFlags say where a node takes requests for the programs of all nodes, and how it finds their
// keys.
type proxyFlags struct {
	addr    string
	routes  []string
	service string
	onMove  string
	log     string
	repeat  bool
	traced  func(ctx context.Context, parent string) context.Context // see proxy.Config.Trace
}

// What happens to long connections when their key moves.
const (
	moveClose = "close"
	moveKeep  = "keep"
)

func (f *proxyFlags) add(cmd *cobra.Command) {
	flagOf(cmd, &f.addr, "proxy", "", "", "pass HTTP requests at `ip:port` to the program beside the node that owns their key, which --route finds", parseBind)
	f.addRoute(cmd)
	flagOf(cmd, &f.service, "proxy-service", "", "web", "the keys of requests are dealt out as those of this `service`", parseService)
	choiceFlag(cmd, &f.onMove, "on-move", "", moveClose, "`what` to do with WebSockets and event streams whose key moves: close, so that clients come back to the new owner, or keep", moveClose, moveKeep)
	cmd.Flags().StringVar(&f.log, "proxy-log", "", "write a line of JSON for each response of --proxy to `file`; - is standard output")
	cmd.Flags().BoolVar(&f.repeat, "retry-idempotent", false, "send PUT and DELETE requests to --proxy again if their outcome is unknown, as GET requests are")
}

func (f *proxyFlags) addRoute(cmd *cobra.Command) {
	cmd.Flags().Var(&list{items: &f.routes, check: checkRoute}, "route",
		"the key of an HTTP request, as a `route`: header:X-User, query:user, cookie:session, path:/rooms/{key}/**, host or client-ip; the flag again for more, of which the first that finds one counts")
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

// check refuses flags that have no effect without others. program reports whether there is one.
func (f *proxyFlags) check(program bool) error {
	switch {
	case f.addr == "" && f.log != "":
		return usagef("--proxy-log is about a proxy: say where it listens, as in --proxy 127.0.0.1:8080")
	case f.addr == "" && len(f.routes) == 0:
		return nil
	case f.addr == "":
		return usagef("--route is about a proxy: say where it listens, as in --proxy 127.0.0.1:8080")
	case len(f.routes) == 0:
		return usagef("say how --proxy finds the key of a request, as in --route header:X-User")
	case !program:
		return usagef("--proxy passes requests to a program: say where it is with --app URL, or start it with '-- COMMAND'")
	}
	return nil
}

// serve passes requests on until the function that it returns is called, which waits for those
// under way.
func (f *proxyFlags) serve(ctx context.Context, a *app, n *node.Node, program *appSide, cfg *node.Config) (stop func(), err error) {
	nothing := func() {}
	if f.addr == "" {
		return nothing, nil
	}
	routes := make([]proxy.Route, len(f.routes))
	for i, text := range f.routes {
		if routes[i], err = proxy.ParseRoute(text); err != nil {
			return nothing, usagef("--route: %w", err)
		}
	}
	access, closeLog, err := f.openLog(a)
	if err != nil {
		return nothing, err
	}
	l, err := transport.System().Listen(ctx, f.addr)
	if err != nil {
		return closeLog, failf(rpc.Unavailable, "cannot take requests at %s: %w", f.addr, err)
	}
	p := proxy.New(proxy.Config{
		Node: n, App: program.app, Service: f.service, Routes: routes, Keep: f.onMove == moveKeep, RetryIdempotent: f.repeat, Trace: f.traced, Logger: cfg.Logger, Access: access,
	})
	cfg.Logger.Info().Str("url", "http://"+l.Addr().String()).Strs("routes", f.routes).Msg("taking requests for the owners of their keys")
	serving, end := context.WithCancel(context.WithoutCancel(ctx)) // while the node leaves, too
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		rest := gateway.New(n, gateway.Config{Logger: cfg.Logger})
		if err := p.Serve(serving, l, func(l net.Listener) error { return rest.Serve(serving, l, p, nil) }); err != nil {
			cfg.Logger.Error().Err(err).Msg("the proxy takes requests no more")
		}
	}()
	return func() { end(); <-ended; closeLog() }, nil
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
