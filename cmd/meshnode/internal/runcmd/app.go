package runcmd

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

	"github.com/meshnode/meshnode/admin"
	"github.com/meshnode/meshnode/cmd/meshnode/internal/cli"
	"github.com/meshnode/meshnode/cmd/meshnode/internal/filewatch"
	"github.com/meshnode/meshnode/cmd/meshnode/internal/sidecar"
	"github.com/meshnode/meshnode/internal/entities/app"
	"github.com/meshnode/meshnode/internal/entities/appproto"
	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/internal/entities/runtime"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport"
)

type AppFlags struct {
	url      string
	services []string
	kinds    []string
	health   string
	command  []string
	proxy    proxyFlags
	watch    WatchFlags
}

func (f *AppFlags) add(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringVar(&f.url, "app", "", "forward calls to the HTTP app at this `url`, such as http://127.0.0.1:3000 (h2c://… for gRPC)")
	f.addServe(cmd)
	f.watch.Add(cmd)
}

// AddRouting adds the flags that select the calls and requests an app receives: --entity,
// --serve, --app-health, --route and --affinity. The dev command passes them on to its nodes.
func (f *AppFlags) AddRouting(cmd *cobra.Command) {
	f.addServe(cmd)
	f.proxy.addRoute(cmd)
}

// RoutingArgs returns the arguments of run that reproduce the flags of AddRouting.
func (f *AppFlags) RoutingArgs() (args []string) {
	add := func(flag, value string) {
		if value != "" {
			args = append(args, flag, value)
		}
	}
	add("--entity", strings.Join(f.kinds, ","))
	add("--serve", strings.Join(f.services, ","))
	add("--app-health", f.health)
	add("--affinity", f.proxy.affinity)
	for _, route := range f.proxy.routes {
		add("--route", route)
	}
	return args
}

func (f *AppFlags) Routed() bool { return f.proxy.routed() }

func (f *AppFlags) addServe(cmd *cobra.Command) {
	cmd.Flags().Var(&cli.List{Items: &f.kinds, Check: checkKind, Commas: true}, "entity",
		"`kind` of entity that the app serves, durable unless written as KIND:memory; an SDK app needs it only together with --serve; repeatable or comma-separated")
	cmd.Flags().Var(&cli.List{Items: &f.services, Check: checkService, Commas: true}, "serve",
		"`service` that the app serves, such as 'cart.*'; repeatable or comma-separated")
	cli.Flag(cmd, &f.health, "app-health", "", "", "HTTP `path` that returns 2xx while the app is healthy; by default the app is healthy while its port is open", parsePath)
}

func checkService(text string) error {
	if service, ok := strings.CutSuffix(text, ".*"); !ok || service == "" || strings.ContainsAny(service, "* ") {
		return errors.New("want a service and all its methods, such as 'cart.*'")
	}
	return nil
}

func kindOf(text string) appproto.Kind {
	name, memory := strings.CutSuffix(text, ":memory")
	return appproto.Kind{Name: name, Memory: memory}
}

func checkKind(text string) error {
	if name := kindOf(text).Name; entityrpc.CheckKind(name) != nil || strings.ContainsAny(name, "*:") {
		return errors.New("want the name of a kind, such as cart, or cart:memory for an in-memory kind")
	}
	return nil
}

func parsePath(text string) (string, error) {
	if u, err := url.Parse(text); err != nil || !strings.HasPrefix(text, "/") || u.Host != "" {
		return "", errors.New("want a path, such as /healthz")
	}
	return text, nil
}

// afterDash stores the arguments after "--" as the app's command and rejects any before it.
func (f *AppFlags) afterDash(cmd *cobra.Command, args []string) error {
	at := cmd.ArgsLenAtDash()
	if at < 0 {
		at = len(args)
	}
	f.command = args[at:]
	return cli.NoArgs(cmd, args[:at])
}

// appRunner supervises and monitors the node's app. It is nil if there is no app.
type appRunner struct {
	app   *sidecar.App
	child *sidecar.Child     // nil: the node does not start the app
	port  string             // the child's PORT
	files *filewatch.Watcher // nil: no --watch
	stop  context.CancelFunc
	tasks sync.WaitGroup
}

// open validates the flags and registers the app's services on n, without starting the app. It
// returns nil if there is no app.
func (f *AppFlags) open(ctx context.Context, a *cli.App, n *node.Node, host *runtime.Host, cfg *node.Config) (*appRunner, error) {
	if err := f.proxy.check(f.url != "" || len(f.command) > 0); err != nil {
		return nil, err
	}
	if f.proxy.addr != "" && len(f.services)+len(f.kinds) > 0 {
		return nil, cli.Usagef("--proxy would let its clients reach the methods of --serve and --entity, which trust their caller; run those in another app, beside another node")
	}
	if len(f.watch.Dirs) > 0 && len(f.command) == 0 {
		return nil, cli.Usagef("--watch requires an app that the node starts: add '-- COMMAND'")
	}
	files, err := f.watch.Open()
	if err != nil {
		return nil, err
	}
	if f.url == "" && len(f.command) == 0 {
		if len(f.services)+len(f.kinds) == 0 && f.health == "" {
			return nil, nil
		}
		flag := "--serve"
		if len(f.kinds) > 0 {
			flag = "--entity"
		} else if len(f.services) == 0 {
			flag = "--app-health"
		}
		return nil, cli.Usagef("%s requires an app: give --app URL, or start one with '-- COMMAND'", flag)
	}
	n.SetAppStatus(admin.AppStatus{Reason: sidecar.Starting})
	s := &appRunner{files: files}
	if len(f.command) > 0 {
		s.child = &sidecar.Child{Command: f.command, Out: a.Stdout, Err: a.Stderr, Logger: cfg.Logger}
	}
	if err := f.registerHTTP(ctx, s, n, cfg); err != nil {
		return nil, err
	}
	if len(f.kinds) == 0 && (len(f.services) > 0 || f.proxy.addr != "") { // an unmodified app is not asked for a manifest
		return s, nil
	}
	entities := sidecar.EntityConfig{Host: app.NewHost(n, host)}
	for _, text := range f.kinds {
		entities.Kinds = append(entities.Kinds, kindOf(text))
	}
	if err := s.app.ServeEntities(n, entities); err != nil {
		return nil, cli.Usagef("--entity: %w", err)
	}
	return s, nil
}

// registerHTTP sets s.app and s.port, and registers the app's services on n as not yet serving.
func (f *AppFlags) registerHTTP(ctx context.Context, s *appRunner, n *node.Node, cfg *node.Config) error {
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
	if s.app, err = sidecar.New(sidecar.Config{URL: at, Services: services, Proxied: proxied, Health: f.health, Network: network, Logger: cfg.Logger}); err != nil {
		return cli.Usagef("--app %w", err)
	}
	if err := s.app.Register(n); err != nil {
		return cli.Usagef("--serve: %w", err)
	}
	s.app.Withdraw(n)
	u, _ := url.Parse(at) // validated by sidecar.New
	s.port = u.Port()
	return nil
}

func freePort(ctx context.Context) (string, error) {
	l, err := transport.System().Listen(ctx, "127.0.0.1:0")
	if err != nil {
		return "", cli.Failf(rpc.Unavailable, "no port is free for the app: %w", err)
	}
	_, port, err := net.SplitHostPort(l.Addr().String())
	return port, errors.Join(err, l.Close())
}

// start monitors the app's health, and launches a child app once the node's address arrives on
// listening. env holds extra environment variables without their prefix; empty values are skipped.
// fail is called if the app cannot be started.
func (s *appRunner) start(ctx context.Context, n *node.Node, listening <-chan net.Addr, env map[string]string, fail func(error)) {
	if s == nil {
		return
	}
	ctx, s.stop = context.WithCancel(context.WithoutCancel(ctx)) // the app keeps serving while the node drains
	if s.child == nil {
		s.tasks.Go(func() { s.app.Watch(ctx, n) })
		return
	}
	s.child.App = s.app
	if s.files != nil {
		s.tasks.Go(func() { s.files.Run(ctx, s.child.Restart) })
	}
	s.tasks.Go(func() {
		var at net.Addr
		select {
		case at = <-listening:
		case <-ctx.Done():
			return
		}
		s.child.Env = append(cli.StripEnv(os.Environ()), cli.EnvPrefix+"ADDR="+localAddr(at), "PORT="+s.port)
		for name, value := range env {
			if value != "" {
				s.child.Env = append(s.child.Env, cli.EnvPrefix+name+"="+value)
			}
		}
		if err := s.child.Run(ctx, n); err != nil {
			fail(cli.Failf(rpc.FailedPrecondition, "cannot start the app: %w", err))
		}
	})
}

// close stops the health checks and, if the node started the app, stops it and waits for its exit.
func (s *appRunner) close() {
	if s != nil && s.stop != nil {
		s.stop()
		s.tasks.Wait()
	}
}

// localAddr returns the address that local processes use to reach a listener: 127.0.0.1 replaces a
// wildcard IP.
func localAddr(at net.Addr) string {
	addr, err := netip.ParseAddrPort(at.String())
	if err != nil || !addr.Addr().IsUnspecified() {
		return at.String()
	}
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), addr.Port()).String()
}
