package main

import (
	"context"
	"errors"
	"net"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport"
)

const leaveLong = `Makes the node at --addr leave gracefully, as SIGTERM to its process would: it
tells the cluster, waits until the others route past it, finishes the calls
that it has accepted, and stops. Its keys go to others without a call lost.

The command returns as soon as the node has agreed to leave. With --wait it returns
when the node has given up its port, so that another process can listen there.
'meshnode run' gives it up last: its --data-dir is free by then, too. --timeout counts
from when the node has agreed. If it runs out, the node is still leaving, or frozen.`

func newLeave(a *app) *cobra.Command {
	var wait bool
	var timeout time.Duration
	cmd := &cobra.Command{
		Use:   "leave",
		Short: "Make a node leave gracefully",
		Long:  leaveLong,
		Example: `  meshnode leave --addr 127.0.0.1:7103
  meshnode leave --addr 127.0.0.1:7103 --wait --timeout 1m`,
		Args: noArgs,
		RunE: action(func(ctx context.Context, _ *cobra.Command, _ []string) error { return a.leave(ctx, wait, timeout) }),
	}
	a.addrFlag(cmd, "the node at `host:port` is to leave")
	cmd.Flags().BoolVar(&wait, "wait", false, "wait until the node has stopped")
	flagOf(cmd, &timeout, "timeout", "t", "30s", "with --wait: `time` that the node may take to stop", parseTimeout)
	a.outputFlag(cmd)
	return cmd
}

func (a *app) leave(ctx context.Context, wait bool, timeout time.Duration) error {
	if err := a.pinAddr(ctx); err != nil {
		return err
	}
	c, err := a.dial(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	before, err := node.Ping.Call(ctx, c, &node.PingRequest{})
	if err != nil {
		return err
	}
	reply, err := node.Leave.Call(ctx, c, &node.LeaveRequest{})
	if err != nil {
		return err
	}
	said := reply.Node + " leaves"
	if wait {
		if err := a.awaitStop(ctx, before, timeout); err != nil {
			return err
		}
		said = reply.Node + " has stopped"
	}
	if a.json() {
		return a.printJSON(reply)
	}
	return a.printLines(said)
}

// stopPoll is how often awaitStop checks. A node takes about a second to leave.
const stopPoll = 50 * time.Millisecond

// awaitStop waits until the process that sent before has freed its port at --addr: nobody listens
// there, or another process does. A node that turns callers away may still be leaving, and one that
// does not answer may be frozen.
func (a *app) awaitStop(ctx context.Context, before *node.PingReply, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for {
		asking, done := context.WithTimeout(ctx, lookTimeout)
		p, err := a.ping(asking)
		done()
		switch {
		case isRefused(err), err == nil && p.Boot != before.Boot:
			return nil
		case errors.Is(ctx.Err(), context.DeadlineExceeded):
			return failf(rpc.DeadlineExceeded, "%s has not given up %s within %v; it may still be leaving", before.Node, a.addr, timeout)
		case ctx.Err() != nil:
			return ctx.Err()
		}
		select {
		case <-time.After(stopPoll):
		case <-ctx.Done():
		}
	}
}

// isRefused reports whether err means that nobody listens at an address.
func isRefused(err error) bool {
	const onWindows = syscall.Errno(10061) // WSAECONNREFUSED
	return errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, onWindows)
}

// pinAddr resolves --addr to a single address. A name with several addresses could lead to a
// different node each time.
func (a *app) pinAddr(ctx context.Context) error {
	host, port, err := net.SplitHostPort(a.addr)
	if err != nil {
		return err
	}
	ips, err := transport.System().Resolve(ctx, host)
	if err == nil && len(ips) == 0 {
		err = errors.New("the name has no address")
	}
	if err != nil {
		return failf(rpc.Unavailable, "--addr %s: %w", a.addr, err)
	}
	a.addr = net.JoinHostPort(ips[0].String(), port)
	return nil
}
