package main

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"net/url"
	"os"
	"os/signal"
	"strings"
	"sync"

	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/cmd/meshnode/internal/sidecar"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport"
)

// appFlags describe a program beside the node that serves methods of the mesh.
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

// The formats of calls to a program.
const (
	formatJSON    = "json"
	formatMsgpack = "msgpack"
)

// addServe adds the flags that say what the program serves.
func (f *appFlags) addServe(cmd *cobra.Command) {
	cmd.Flags().Var(&list{items: &f.services, check: checkService, commas: true}, "serve",
		"the program serves this `service`, such as 'cart.*'; several with commas, or the flag again")
	flagOf(cmd, &f.health, "app-health", "", "", "a `path` that answers 2xx while the program is well; without it, its port is open then", parsePath)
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

// appSide is the program beside a node, with what runs for it in the background. A nil one is none.
type appSide struct {
	app   *sidecar.App   // nil: the program says by itself what it serves
	child *sidecar.Child // nil: somebody else starts it
	port  string         // for the child to take calls at; empty: none
	stop  context.CancelFunc
	ended sync.WaitGroup
}

// open prepares the program, and registers what it serves. It returns nil if there is none.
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
	s := &appSide{}
	if len(f.command) > 0 {
		s.child = &sidecar.Child{
			Command: f.command, Out: a.stdout, Err: a.stderr, Attributes: childAttributes(), Signal: signalGroup, Logger: cfg.Logger,
		}
	}
	if !overHTTP { // it says what it serves itself
		return s, nil
	}
	return s, f.overHTTP(ctx, s, n, cfg)
}

// overHTTP registers the services of a program that takes its calls over HTTP.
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
	var err error
	if s.app, err = sidecar.New(sidecar.Config{URL: at, Services: services, Proxied: proxied, Msgpack: f.format == formatMsgpack, Health: f.health, Logger: cfg.Logger}); err != nil {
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
		return "", failf(rpc.Unavailable, "no port is free for the program: %w", err)
	}
	_, port, err := net.SplitHostPort(l.Addr().String())
	return port, errors.Join(err, l.Close())
}

// start starts the program once the node listens, and watches it. ways are further variables of its
// environment, on how to reach the node; empty ones are left out. fail is called if the program
// cannot be started.
func (s *appSide) start(ctx context.Context, n *node.Node, listens <-chan net.Addr, ways map[string]string, fail func(error)) {
	if s == nil {
		return
	}
	ctx, s.stop = context.WithCancel(context.WithoutCancel(ctx)) // it serves while the node drains
	if s.app != nil {
		s.ended.Go(func() { s.app.Watch(ctx, n) })
	}
	if s.child == nil {
		return
	}
	s.ended.Go(func() { s.passSignals(ctx) })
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
		if err := s.child.Run(ctx); err != nil {
			fail(failf(rpc.FailedPrecondition, "cannot start the program: %w", err))
		}
	})
}

// passSignals passes signals that mean nothing to a node on to the program.
func (s *appSide) passSignals(ctx context.Context) {
	if len(passedSignals()) == 0 {
		return
	}
	signals := make(chan os.Signal, 8)
	signal.Notify(signals, passedSignals()...)
	defer signal.Stop(signals)
	for {
		select {
		case one := <-signals:
			s.child.Pass(one)
		case <-ctx.Done():
			return
		}
	}
}

// close ends the program.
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
