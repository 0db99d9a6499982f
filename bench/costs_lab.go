//go:build unix

package main

import (
	"context"
	"fmt"
	"slices"

	"google.golang.org/grpc"

	"github.com/meshnode/meshnode/internal/checks/benchkit"
	"github.com/meshnode/meshnode/node"
)

// tuned is the setup of all processes that are measured for their costs.
var tuned = setup{Tuned: true}

// lab holds the servers and clients of one row. Each is started when it is first needed, and lasts for all rounds.
type lab struct {
	benchkit.Options
	started map[string]any
	stops   []func()
}

func (l *lab) onClose(stop func()) { l.stops = append(l.stops, stop) }

func (l *lab) close() {
	for _, stop := range slices.Backward(l.stops) {
		stop()
	}
}

// once returns what start has returned for this name in an earlier round, or else calls it.
func once[T any](l *lab, name string, start func() (T, error)) (T, error) {
	if v, ok := l.started[name]; ok {
		return v.(T), nil
	}
	v, err := start()
	if err != nil {
		return v, err
	}
	if l.started == nil {
		l.started = map[string]any{}
	}
	l.started[name] = v
	return v, nil
}

// servers are some processes of one service.
type servers struct {
	names, addrs []string
	pids         []int
}

// spawn starts count processes. Each gets the addresses of seeds and of the earlier ones.
func (l *lab) spawn(ctx context.Context, s service, count int, seeds ...string) (servers, error) {
	return once(l, fmt.Sprint(s.name, count), func() (all servers, _ error) {
		for i := range count {
			with := tuned
			with.Name = fmt.Sprint(s.name, i)
			with.Seeds = slices.Concat(seeds, all.addrs)
			child, err := s.spawn(ctx, with)
			if err != nil {
				return all, err
			}
			l.onClose(child.stop)
			all.names = append(all.names, with.Name)
			all.addrs = append(all.addrs, child.addr)
			all.pids = append(all.pids, child.process.Pid)
		}
		return all, nil
	})
}

// mesh returns count servers, and a node of this process that serves nothing.
func (l *lab) mesh(ctx context.Context, count int) (*node.Node, servers, error) {
	all, err := l.spawn(ctx, meshTypedService, count)
	if err != nil {
		return nil, all, err
	}
	n, err := once(l, "client node", func() (*node.Node, error) {
		n, err := startNode(ctx, tuned, "client", all.addrs...)
		if err == nil {
			l.onClose(n.Close)
		}
		return n, err
	})
	return n, all, err
}

// grpc returns one server of grpc-go, and a connection to it.
func (l *lab) grpc(ctx context.Context) (*grpc.ClientConn, servers, error) {
	all, err := l.spawn(ctx, grpcService, 1)
	if err != nil {
		return nil, all, err
	}
	peer, err := once(l, "grpc-go client", func() (Peer, error) {
		peer, err := dialGRPC(ctx, tuned, all.addrs[0])
		if err == nil {
			l.onClose(peer.Close)
		}
		return peer, err
	})
	if err != nil {
		return nil, all, err
	}
	return peer.(grpcPeer).conn, all, nil
}
