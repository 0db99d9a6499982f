// Command app puts a node behind the service's gRPC server, with all adapters, and then runs the same method in the simulator.
package main

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.opentelemetry.io/otel"
	"google.golang.org/grpc/codes"
	health "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"app/service"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/prom"
	"github.com/meshnode/meshnode/node/telemetry"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/rpc/protobuf"
	"github.com/meshnode/meshnode/sim"
)

// timeout only ends a hang.
const timeout = 5 * time.Minute

var check = rpc.NewMethod[health.HealthCheckRequest, health.HealthCheckResponse]("health.Check")

func must[T any](v T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return v
}

func expect(ok bool, format string, args ...any) {
	if !ok {
		log.Fatalf(format, args...)
	}
}

func main() {
	embed()
	simulate()
	fmt.Println("the application works with a node, and in the simulator")
}

func embed() {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	spans := service.RecordSpans()
	tracer := telemetry.New(telemetry.Config{Provider: otel.GetTracerProvider(), Ratio: 1})
	n := must(node.New(node.Config{Name: "a", Bind: "127.0.0.1:0", Interceptors: node.Interceptors{
		Client: []rpc.ClientInterceptor{tracer.Client},
		Server: []rpc.ServerInterceptor{tracer.Server},
	}}))
	check.Handle(n, service.Check)
	must(0, n.Start(ctx))
	client := must(service.Serve(func(ctx context.Context, req *health.HealthCheckRequest) (*health.HealthCheckResponse, error) {
		reply, err := check.Call(ctx, n, req, rpc.Key(req.Service))
		return reply, protobuf.Status(err).Err()
	}))

	reply := must(client.Check(ctx, &health.HealthCheckRequest{Service: "orders"}))
	expect(reply.Status == health.HealthCheckResponse_SERVING, "the reply is %v", reply)
	first := spans.Ended()[0]
	expect(first.Name() == "check" && first.Parent().IsValid(), "the span %s is no child of the node's span", first.Name())
	_, err := client.Check(ctx, &health.HealthCheckRequest{Service: "other"})
	expect(status.Code(err) == codes.NotFound, "got %v, want NotFound", err)

	registry := prometheus.NewRegistry()
	registry.MustRegister(prom.Collector(n))
	expect(len(must(registry.Gather())) > 0, "the node has no metrics")
	must(0, n.Stop(ctx))
}

func simulate() {
	cfg := sim.Config{Nodes: 3, Setup: func(_ int, n *node.Node) { check.Handle(n, service.Check) }}
	must(0, sim.Run(cfg, nil, func() {
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		defer cancel()
		c := must(sim.New(cfg))
		defer c.Close()
		must(0, c.Start(ctx))
		reply := must(check.Call(ctx, c.Node(0), &health.HealthCheckRequest{Service: "orders"}, rpc.Peer(c.Node(1).Name())))
		expect(reply.Status == health.HealthCheckResponse_SERVING, "the simulated reply is %v", reply)
	}))
}
