// Package telemetry traces the calls of a mesh with OpenTelemetry.
//
// A Tracer is a pair of interceptors. Give each node its own:
//
//	tracer := telemetry.New(telemetry.Config{Ratio: 0.01}) // one call in a hundred begins a trace
//	n, err := node.New(node.Config{
//		Interceptors: node.Interceptors{
//			Client: []rpc.ClientInterceptor{tracer.Client},
//			Server: []rpc.ServerInterceptor{tracer.Server},
//			Skip:   tracer.Skip, // if there is no other client interceptor
//		},
//	})
//
// Each sampled call gets one span at its caller and one at the node that serves it. Both belong to
// the trace of the context that the call is made with. docs/tracing.md says what the spans mean,
// and how to send them to a collector.
//
// # Cost
//
// A call that is not sampled carries nothing. So its handler has no span in its context, and the
// handler's own calls begin no trace. Nothing is allocated for a call that Config.Ratio leaves out,
// or that belongs to a trace that is not sampled. Without a Ratio, the sampler of the provider is
// asked about each call outside of a trace, which allocates.
//
// # Concurrency
//
// All functions and methods are safe for concurrent use. If a provider of spans panics, the call
// fails with Internal, and the node goes on.
package telemetry
