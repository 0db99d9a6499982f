//go:build process && linux

package sim

import (
	"context"
	"io"
	"net"
	"net/http"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/sim"
	"github.com/meshnode/meshnode/transport"
)

// testServer runs a server on node 0, and calls it from node 1: before, during and after a partition.
func testServer(t *testing.T, serve func(net.Listener) (stop func()), call func(context.Context, transport.Network, string) error) {
	var networks [2]transport.Network
	var addr string
	cfg := sim.Config{Nodes: 2}
	cfg.Node = func(i int, cfg *node.Config) {
		networks[i] = cfg.Network
		if host, _, _ := net.SplitHostPort(cfg.Bind); i == 0 {
			addr = net.JoinHostPort(host, "8080")
		}
	}
	testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		listener, err := networks[0].Listen(t.Context(), addr)
		if err != nil {
			t.Fatal(err)
		}
		defer serve(listener)()
		try := func() error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			return call(ctx, networks[1], addr)
		}
		before := try()
		c.Isolate(0)
		during := try()
		c.Heal()
		if after := try(); before != nil || during == nil || after != nil {
			t.Errorf("before the partition: %v; during it: %v; after it: %v", before, during, after)
		}
	})
}

func TestHTTPRunsOnTheSimulatedNetwork(t *testing.T) {
	serve := func(listener net.Listener) (stop func()) {
		server := &http.Server{Handler: http.NotFoundHandler()}
		go server.Serve(listener)
		return func() { server.Close() }
	}
	testServer(t, serve, func(ctx context.Context, network transport.Network, addr string) error {
		client := &http.Client{Transport: &http.Transport{
			DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) { return network.Dial(ctx, addr) },
		}}
		defer client.CloseIdleConnections()
		request, _ := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+addr, nil)
		response, err := client.Do(request)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		_, err = io.Copy(io.Discard, response.Body)
		return err
	})
}

func TestGRPCRunsOnTheSimulatedNetwork(t *testing.T) {
	serve := func(listener net.Listener) (stop func()) {
		server := grpc.NewServer()
		healthpb.RegisterHealthServer(server, health.NewServer())
		go server.Serve(listener)
		return server.Stop
	}
	testServer(t, serve, func(ctx context.Context, network transport.Network, addr string) error {
		conn, err := grpc.NewClient("passthrough:///"+addr, grpc.WithContextDialer(network.Dial), grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			return err
		}
		defer conn.Close()
		_, err = healthpb.NewHealthClient(conn).Check(ctx, nil)
		return err
	})
}
