package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/pprof"
)

// Environment variables of a child process.
const (
	serveEnv   = "BENCH_SERVE"   // the service to run
	profileEnv = "BENCH_PROFILE" // the directory for its CPU profile
)

// service is an echo server and its client, which can run in separate processes.
type service struct {
	name  string
	serve func(ctx context.Context) (addr string, stop func(), err error)
	dial  func(ctx context.Context, addr string) (Peer, error)
}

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

// inProcess returns a peer whose server runs in this process.
func (s service) inProcess() peerType {
	return peerType{s.name, func(ctx context.Context) (Peer, error) {
		addr, stop, err := s.serve(ctx)
		if err != nil {
			return nil, err
		}
		client, err := s.dial(ctx, addr)
		if err != nil {
			stop()
			return nil, err
		}
		return connected{client, stop}, nil
	}}
}

// inChild returns a peer whose server runs in a child process.
func (s service) inChild() peerType {
	s.serve = s.spawn
	return s.inProcess()
}

func (s service) spawn(ctx context.Context) (addr string, stop func(), err error) {
	self, err := os.Executable()
	if err != nil {
		return "", nil, err
	}
	cmd := exec.CommandContext(ctx, self)
	cmd.Env, cmd.Stderr = append(os.Environ(), serveEnv+"="+s.name), os.Stderr
	stdin, inErr := cmd.StdinPipe()
	stdout, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr); err != nil {
		return "", nil, err
	}
	if err := cmd.Start(); err != nil {
		return "", nil, err
	}
	stop = func() {
		_ = stdin.Close()
		_ = cmd.Wait()
	}
	if _, err := fmt.Fscanln(bufio.NewReader(stdout), &addr); err != nil {
		stop()
		return "", nil, fmt.Errorf("the server did not start: %w", err)
	}
	return addr, stop, nil
}

// serveChild runs a service, prints its address, and returns at EOF on stdin. So the child never
// outlives its parent.
func serveChild(ctx context.Context, name string, stdin io.Reader, stdout io.Writer) error {
	picked, err := pick([]service{grpcService, meshTypedService}, []string{name}, func(s service) string { return s.name })
	if err != nil {
		return err
	}
	addr, stop, err := picked[0].serve(ctx)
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
