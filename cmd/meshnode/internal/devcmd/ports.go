package devcmd

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strconv"
	"syscall"
	"time"

	"github.com/meshnode/meshnode/cmd/meshnode/internal/cli"
	"github.com/meshnode/meshnode/internal/transport/portmux"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport"
)

// meshAddrs returns a currently unused mesh address for each node.
func meshAddrs(ctx context.Context, f *devFlags) ([]string, error) {
	if f.basePort+f.nodes-1 > 65535 {
		return nil, cli.Usagef("--base-port %d: %d nodes need ports up to %d, and there are 65535", f.basePort, f.nodes, f.basePort+f.nodes-1)
	}
	addrs := make([]string, f.nodes)
	for i := range addrs {
		port := 0
		if f.basePort != 0 {
			port = f.basePort + i
		}
		open, err := openLoopback(port, func(addr string) (*portmux.Port, error) { return portmux.Open(ctx, transport.System(), addr) })
		if err != nil {
			return nil, portInUseError(port, f, err)
		}
		defer open.Close() //nolint:errcheck // held open so that no port is chosen twice
		addrs[i] = open.Addr().String()
	}
	return addrs, nil
}

// openLoopback opens a loopback port. For port 0 it picks a free port below the ephemeral range
// (32768 and up), so that the kernel does not reassign it before the child process binds it.
func openLoopback[T any](port int, open func(addr string) (T, error)) (opened T, err error) {
	if port != 0 {
		return open(net.JoinHostPort("127.0.0.1", strconv.Itoa(port)))
	}
	const from, ports = 20_000, 12_000
	for i := range 100 {
		port := from + (os.Getpid()*31+int(time.Now().UnixMicro())+i)%ports
		if opened, err = open(net.JoinHostPort("127.0.0.1", strconv.Itoa(port))); err == nil {
			break
		}
	}
	return opened, err
}

func portInUseError(port int, f *devFlags, err error) error {
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		err = errno
	}
	other := f.basePort + maxNodes
	if other+f.nodes > 65536 || other < 1024 {
		other = 17101
	}
	return cli.Failf(rpc.Unavailable, "port %d is not free (%w); choose others with --base-port %d, or --base-port 0 for any that are free",
		port, err, other)
}

// Preferred ports for the first node's HTTP gateway and proxy.
const (
	firstHTTP  = 7180
	firstProxy = 8080
)

// httpAddrs returns the gateway and proxy address of each node. The proxy addresses are empty
// without --route or --affinity.
func httpAddrs(ctx context.Context, f *devFlags) (web, proxies []string, err error) {
	if web, err = tcpAddrs(ctx, f, firstHTTP); err != nil || !f.app.Routed() {
		return web, make([]string, f.nodes), err
	}
	proxies, err = tcpAddrs(ctx, f, firstProxy)
	return web, proxies, err
}

// tcpAddrs returns a currently unused address for each node. It prefers consecutive ports starting
// at first, unless --base-port is 0.
func tcpAddrs(ctx context.Context, f *devFlags, first int) ([]string, error) {
	addrs := make([]string, f.nodes)
	for i := range addrs {
		var l net.Listener
		err := errors.New("any port will do")
		if f.basePort != 0 {
			l, err = transport.System().Listen(ctx, fmt.Sprintf("127.0.0.1:%d", first+i))
		}
		if err != nil {
			if l, err = openLoopback(0, func(addr string) (net.Listener, error) { return transport.System().Listen(ctx, addr) }); err != nil {
				return nil, cli.Failf(rpc.Unavailable, "no port is free for HTTP: %w", err)
			}
		}
		defer l.Close() //nolint:errcheck // held open so that no port is chosen twice
		addrs[i] = l.Addr().String()
	}
	return addrs, nil
}
