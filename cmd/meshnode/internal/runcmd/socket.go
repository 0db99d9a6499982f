package runcmd

import (
	"errors"
	"io/fs"
	"net"
	"os"
	"time"

	"github.com/meshnode/meshnode/cmd/meshnode/internal/cli"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// serveSocket serves MessagePack-RPC on the Unix socket at path, if not empty, until n stops. The
// socket has mode 0600. wait blocks until the server has stopped.
func serveSocket(path string, n *node.Node, cfg *node.Config) (wait func(), err error) {
	if path == "" {
		return func() {}, nil
	}
	l, err := listenUnix(path)
	if err != nil {
		return func() {}, cli.Failf(rpc.Unavailable, "--socket %s: %w", path, err)
	}
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		if err := n.ServeMsgpackRPC(l); err != nil {
			cfg.Logger.Error().Err(err).Msg("Unix socket server failed")
		}
	}()
	return func() { <-stopped }, nil
}

// listenUnix listens on a Unix socket, replacing a stale socket file if there is one.
func listenUnix(path string) (net.Listener, error) {
	if info, err := os.Lstat(path); err == nil && info.Mode().Type() == fs.ModeSocket {
		if nc, err := net.DialTimeout("unix", path, time.Second); err == nil {
			return nil, errors.Join(errors.New("another process is listening on it"), nc.Close())
		}
		if err := os.Remove(path); err != nil {
			return nil, err
		}
	}
	l, err := net.Listen("unix", path)
	if err != nil {
		return nil, err
	}
	if err := os.Chmod(path, 0o600); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return l, nil
}
