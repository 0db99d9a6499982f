package telemetry_test

import (
	"context"
	"log"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/telemetry"
	"github.com/meshnode/meshnode/rpc"
)

// This example traces 1% of a node's calls with the global tracer provider. To reach a collector, first pass
// otel.SetTracerProvider a provider from OpenTelemetry's SDK, with an OTLP exporter such as otlptracehttp.
func ExampleNew() {
	tracer := telemetry.New(telemetry.Config{Ratio: 0.01})
	n, err := node.New(node.Config{Interceptors: node.Interceptors{
		Client: []rpc.ClientInterceptor{tracer.Client},
		Server: []rpc.ServerInterceptor{tracer.Server},
		Step:   tracer.Server,
		Skip:   tracer.Skip,
	}})
	if err != nil {
		log.Fatal(err)
	}
	if err := n.Run(context.Background()); err != nil {
		log.Fatal(err)
	}
}

// This example adds the trace and span ids to a handler's log lines.
func ExampleLogger() {
	add := rpc.NewMethod[string, string]("cart.Add")
	register := func(n *node.Node, logger zerolog.Logger) {
		add.Handle(n, func(ctx context.Context, item *string) (*string, error) {
			line := telemetry.Logger(ctx, logger)
			line.Info().Str("item", *item).Msg("added")
			return item, nil
		})
	}
	_ = register
}
