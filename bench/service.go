package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/pprof"

	"github.com/meshnode/meshnode/internal/checks/benchkit"
)

// Environment variables of a child process.
const (
	serveEnv   = "BENCH_SERVE" // the service to run
	setupEnv   = "BENCH_SETUP"
	profileEnv = "BENCH_PROFILE" // the directory for its CPU profile
)

// service is an echo server and its client, which can run in separate processes.
type service struct {
	name  string
	serve func(context.Context, setup) (addr string, stop func(), err error)
	dial  func(ctx context.Context, with setup, addr string) (Peer, error)
}

func echoServices() []service { return []service{grpcService, arpcService, meshTypedService} }

// connected is a client that stops its server when it closes.
type connected struct {
	Peer
	stopServer func()
}

// Close implements Peer.
func (c connected) Close() {
	c.Peer.Close()
	c.stopServer()
}

// inChild returns a peer whose server runs in a child process.
func (s service) inChild(with setup) peerType {
	return peerType{s.name, func(ctx context.Context) (Peer, error) {
		server, err := s.spawn(ctx, with)
		if err != nil {
			return nil, err
		}
		client, err := s.dial(ctx, with, server.addr)
		if err != nil {
			server.stop()
			return nil, err
		}
		return connected{client, server.stop}, nil
	}}
}

// childServer is a running server.
type childServer struct {
	addr    string
	process *os.Process
	stop    func()
}

func (s service) spawn(ctx context.Context, with setup) (*childServer, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(ctx, self)
	encoded, _ := json.Marshal(with)
	cmd.Env = append(os.Environ(), serveEnv+"="+s.name, setupEnv+"="+string(encoded))
	cmd.Stderr = os.Stderr
	stdin, inErr := cmd.StdinPipe()
	stdout, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr); err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	var addr string
	stop := func() {
		_ = stdin.Close()
		_ = cmd.Wait()
	}
	if _, err := fmt.Fscanln(bufio.NewReader(stdout), &addr); err != nil {
		stop()
		return nil, fmt.Errorf("the server did not start: %w", err)
	}
	return &childServer{addr, cmd.Process, stop}, nil
}

// serveChild runs a service, prints its address, and returns at EOF on stdin. So the child never
// outlives its parent.
func serveChild(ctx context.Context, name string, stdin io.Reader, stdout io.Writer) error {
	picked, err := benchkit.Pick(append(echoServices(), httpService, gatewayService), []string{name}, func(s service) string { return s.name })
	if err != nil {
		return err
	}
	var with setup
	if err := json.Unmarshal([]byte(os.Getenv(setupEnv)), &with); err != nil {
		return err
	}
	with.tuneRuntime()
	addr, stop, err := picked[0].serve(ctx, with)
	if err != nil {
		return err
	}
	defer stop()
	stopProfile, err := startProfile(os.Getenv(profileEnv), name+"-server")
	if err != nil {
		return err
	}
	defer stopProfile()
	fmt.Fprintln(stdout, addr)
	_, err = io.Copy(io.Discard, stdin)
	return err
}

// startProfile writes a CPU profile to dir/name.prof, and makes child processes write theirs. It
// does nothing if dir is empty.
func startProfile(dir, name string) (stop func(), err error) {
	if dir == "" {
		return func() {}, nil
	}
	if err := errors.Join(os.MkdirAll(dir, 0o755), os.Setenv(profileEnv, dir)); err != nil {
		return nil, err
	}
	f, err := os.Create(filepath.Join(dir, name+".prof"))
	if err != nil {
		return nil, err
	}
	return func() {
		pprof.StopCPUProfile()
		_ = f.Close()
	}, pprof.StartCPUProfile(f)
}
