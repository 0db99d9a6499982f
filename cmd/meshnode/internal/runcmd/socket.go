package main

import (
	"errors"
	"io/fs"
	"net"
	"os"
	"time"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// serveSocket serves MessagePack-RPC clients at a Unix socket until n ends. Only the user that runs
// the node may connect. The function that it returns waits for the end.
func serveSocket(path string, n *node.Node, cfg *node.Config) (wait func(), err error) {
	if path == "" {
		return func() {}, nil
	}
	l, err := listenUnix(path)
	if err != nil {
		return func() {}, failf(rpc.Unavailable, "--socket %s: %w", path, err)
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		if err := n.ServeMsgpackRPC(l); err != nil {
			cfg.Logger.Error().Err(err).Msg("the socket is served no more")
		}
	}()
	return func() { <-ended }, nil
}

// listenUnix listens at a path. It replaces the socket of a process that has ended.
func listenUnix(path string) (net.Listener, error) {
	if info, err := os.Lstat(path); err == nil && info.Mode().Type() == fs.ModeSocket {
		if nc, err := net.DialTimeout("unix", path, time.Second); err == nil {
			return nil, errors.Join(errors.New("another process listens there"), nc.Close())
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
