package main

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"net/url"
	"os"
	"strings"
	"sync"

	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/cmd/meshnode/internal/sidecar"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport"
)

// appFlags describe the node's app.
type appFlags struct {
	url      string
	services []string
	health   string
	format   string
	command  []string
	proxy    proxyFlags
}

func (f *appFlags) add(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringVar(&f.url, "app", "", "the program at this `url`, such as http://127.0.0.1:3000 (h2c://… for gRPC), serves methods of the mesh over HTTP")
	f.addServe(cmd)
	choiceFlag(cmd, &f.format, "app-format", "", formatJSON, "the `format` in which the program gets its calls: json or msgpack; it may answer in either", formatJSON, formatMsgpack)
	f.proxy.add(cmd)
}

// The formats of calls to an app.
const (
	formatJSON    = "json"
	formatMsgpack = "msgpack"
)

// addServe adds the flags that say what the app serves.
func (f *appFlags) addServe(cmd *cobra.Command) {
	cmd.Flags().Var(&list{items: &f.services, check: checkService, commas: true}, "serve",
		"the program serves this `service`, such as 'cart.*'; several with commas, or the flag again")
	flagOf(cmd, &f.health, "app-health", "", "", "a `path` that answers 2xx while the app is healthy; without it, the app is healthy while its port is open", parsePath)
}

func checkService(text string) error {
	if service, ok := strings.CutSuffix(text, ".*"); !ok || service == "" || strings.ContainsAny(service, "* ") {
		return errors.New("want a service and all its methods, such as 'cart.*'")
	}
	return nil
}

func parsePath(text string) (string, error) {
	if u, err := url.Parse(text); err != nil || !strings.HasPrefix(text, "/") || u.Host != "" {
		return "", errors.New("want a path, such as /healthz")
	}
	return text, nil
}

// afterDash takes the command behind "--", and refuses other arguments.
func (f *appFlags) afterDash(cmd *cobra.Command, args []string) error {
	at := cmd.ArgsLenAtDash()
	if at < 0 {
		at = len(args)
	}
	f.command = args[at:]
	return noArgs(cmd, args[:at])
}

// appSide is the node's app and the goroutines that run and monitor it. It is nil without an app.
type appSide struct {
	app   *sidecar.App   // nil: the app serves over MessagePack-RPC
	child *sidecar.Child // nil: the node does not start the app
	port  string         // the child's PORT; empty: none
	stop  context.CancelFunc
	ended sync.WaitGroup
}

// open prepares the app and registers its services. It returns nil if there is none.
func (f *appFlags) open(ctx context.Context, a *app, n *node.Node, cfg *node.Config) (*appSide, error) {
	if err := f.proxy.check(f.url != "" || len(f.command) > 0); err != nil {
		return nil, err
	}
	overHTTP := len(f.services) > 0 || f.proxy.addr != ""
	switch {
	case f.url == "" && len(f.command) == 0 && len(f.services) == 0 && f.health == "":
		return nil, nil
	case f.url == "" && len(f.command) == 0:
		return nil, usagef("--serve is about a program: say where it is with --app URL, or start it with '-- COMMAND'")
	case !overHTTP && (f.url != "" || f.health != ""):
		return nil, usagef("say what the program serves, as in --serve 'cart.*', or take requests for it with --proxy")
	}
	n.SetAppStatus(node.AppStatus{Reason: sidecar.Starting})
	s := &appSide{}
	if len(f.command) > 0 {
		s.child = &sidecar.Child{Command: f.command, Out: a.stdout, Err: a.stderr, Logger: cfg.Logger}
	}
	if !overHTTP { // the app registers its services over MessagePack-RPC
		return s, nil
	}
	return s, f.overHTTP(ctx, s, n, cfg)
}

// overHTTP registers the services of an HTTP app.
func (f *appFlags) overHTTP(ctx context.Context, s *appSide, n *node.Node, cfg *node.Config) error {
	at := f.url
	if at == "" {
		port, err := freePort(ctx)
		if err != nil {
			return err
		}
		at = "http://127.0.0.1:" + port
	}
	services := make([]string, len(f.services))
	for i, pattern := range f.services {
		services[i] = strings.TrimSuffix(pattern, ".*")
	}
	proxied := ""
	if f.proxy.addr != "" {
		proxied = f.proxy.cfg.Service
	}
	network := transport.System()
	if s.child != nil {
		network = s.child.Gate(network)
	}
	var err error
	if s.app, err = sidecar.New(sidecar.Config{URL: at, Services: services, Proxied: proxied, Msgpack: f.format == formatMsgpack, Health: f.health, Network: network, Logger: cfg.Logger}); err != nil {
		return usagef("--app %w", err)
	}
	if err := s.app.Register(n); err != nil {
		return usagef("--serve: %w", err)
	}
	s.app.Withdraw(n)
	u, _ := url.Parse(at) // New has checked it
	s.port = u.Port()
	return nil
}

// freePort returns a port on loopback that was free a moment ago.
func freePort(ctx context.Context) (string, error) {
	l, err := transport.System().Listen(ctx, "127.0.0.1:0")
	if err != nil {
		return "", failf(rpc.Unavailable, "no port is free for the app: %w", err)
	}
	_, port, err := net.SplitHostPort(l.Addr().String())
	return port, errors.Join(err, l.Close())
}

// start starts the app once the node listens, and monitors its health. ways are environment
// variables with the node's addresses; empty ones are omitted. fail is called if the app cannot be
// started.
func (s *appSide) start(ctx context.Context, n *node.Node, listens <-chan net.Addr, ways map[string]string, fail func(error)) {
	if s == nil {
		return
	}
	ctx, s.stop = context.WithCancel(context.WithoutCancel(ctx)) // it serves while the node drains
	if s.child == nil {
		s.ended.Go(func() { s.app.Watch(ctx, n) })
		return
	}
	s.child.App = s.app
	s.ended.Go(func() {
		var at net.Addr
		select {
		case at = <-listens:
		case <-ctx.Done():
			return
		}
		s.child.Env = append(withoutOurs(os.Environ()), envPrefix+"ADDR="+localAddr(at))
		if s.port != "" {
			s.child.Env = append(s.child.Env, "PORT="+s.port)
		}
		for name, way := range ways {
			if way != "" {
				s.child.Env = append(s.child.Env, envPrefix+name+"="+way)
			}
		}
		if err := s.child.Run(ctx, n); err != nil {
			fail(failf(rpc.FailedPrecondition, "cannot start the app: %w", err))
		}
	})
}

// close stops the app and waits until it has exited.
func (s *appSide) close() {
	if s != nil && s.stop != nil {
		s.stop()
		s.ended.Wait()
	}
}

// localAddr returns the address at which programs on this machine reach a listener.
func localAddr(at net.Addr) string {
	addr, err := netip.ParseAddrPort(at.String())
	if err != nil || !addr.Addr().IsUnspecified() {
		return at.String()
	}
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), addr.Port()).String()
}
