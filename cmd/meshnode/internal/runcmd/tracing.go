package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/rs/zerolog"
	"github.com/spf13/cobra"
	"go.opentelemetry.io/contrib/instrumentation/net/http/otelhttp"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/sdk/resource"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	semconv "go.opentelemetry.io/otel/semconv/v1.45.0"

	"github.com/meshnode/meshnode/internal/repeats"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/telemetry"
)

// traceFlags say where the traces of calls go.
type traceFlags struct{ endpoint string }

func (f *traceFlags) add(cmd *cobra.Command) {
	flagOf(cmd, &f.endpoint, "otlp-endpoint", "", "",
		"send traces of calls to the OpenTelemetry collector at this `url`, such as http://127.0.0.1:4318; the OTEL_ variables say how many, and more", parseCollector)
}

// parseCollector checks the URL of a collector. Without a path, it is that of OTLP.
func parseCollector(text string) (string, error) {
	u, err := url.Parse(text)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" {
		return "", errors.New("want a URL, such as http://127.0.0.1:4318")
	}
	if strings.Trim(u.Path, "/") == "" {
		u.Path = "/v1/traces"
	}
	return u.String(), nil
}

// wanted reports whether there is somewhere to send traces to, and nothing that turns them off.
func (f *traceFlags) wanted() bool {
	if strings.EqualFold(os.Getenv("OTEL_SDK_DISABLED"), "true") || os.Getenv("OTEL_TRACES_EXPORTER") == "none" {
		return false
	}
	return cmp.Or(f.endpoint, os.Getenv("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT"), os.Getenv("OTEL_EXPORTER_OTLP_ENDPOINT")) != ""
}

// tracing sends what a node traces to a collector. A nil one traces nothing.
type tracing struct {
	spans    sdktrace.SpanProcessor
	requests *sdktrace.TracerProvider // of HTTP, whose sampler is that of OTEL_TRACES_SAMPLER
	log      zerolog.Logger
}

// open makes the node of cfg trace its calls. It returns nil if no traces are wanted.
func (f *traceFlags) open(ctx context.Context, cfg *node.Config) (*tracing, error) {
	if !f.wanted() {
		return nil, nil
	}
	exporter, err := f.exporter(ctx)
	if err != nil {
		return nil, usagef("traces: %w", err)
	}
	host, _ := os.Hostname()
	about, err := resource.New(ctx, resource.WithTelemetrySDK(), resource.WithAttributes(
		semconv.ServiceName("meshnode"), semconv.ServiceVersion(buildVersion().Version),
		semconv.ServiceNamespace(cfg.Cluster), semconv.ServiceInstanceID(cmp.Or(cfg.Name, host)),
	), resource.WithFromEnv())
	if err != nil {
		return nil, usagef("traces: %w", err)
	}
	t := &tracing{spans: sdktrace.NewBatchSpanProcessor(exporter), log: repeats.Bound(cfg.Logger, 1)}
	otel.SetErrorHandler(otel.ErrorHandlerFunc(func(err error) { t.log.Warn().Err(err).Msg("traces cannot be sent") }))
	t.requests = sdktrace.NewTracerProvider(sdktrace.WithResource(about), sdktrace.WithSpanProcessor(t.spans))
	// The tracer itself decides which calls begin a trace, because a sampler costs each call time.
	calls := sdktrace.NewTracerProvider(sdktrace.WithResource(about), sdktrace.WithSpanProcessor(t.spans),
		sdktrace.WithSampler(sdktrace.ParentBased(sdktrace.AlwaysSample())))
	tracer := telemetry.New(telemetry.Config{Provider: calls, Ratio: ratioOf(os.Getenv("OTEL_TRACES_SAMPLER"), os.Getenv("OTEL_TRACES_SAMPLER_ARG"))})
	cfg.Interceptors = node.Interceptors{
		Client: []rpc.ClientInterceptor{tracer.Client}, Server: []rpc.ServerInterceptor{tracer.Server}, Skip: tracer.Skip,
	}
	return t, nil
}

// exporter returns what sends spans, over the protocol that OTEL_EXPORTER_OTLP_PROTOCOL names.
func (f *traceFlags) exporter(ctx context.Context) (*otlptrace.Exporter, error) {
	switch protocol := cmp.Or(os.Getenv("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL"), os.Getenv("OTEL_EXPORTER_OTLP_PROTOCOL")); protocol {
	case "grpc":
		if f.endpoint == "" {
			return otlptracegrpc.New(ctx)
		}
		return otlptracegrpc.New(ctx, otlptracegrpc.WithEndpointURL(f.endpoint))
	case "", "http/protobuf":
		if f.endpoint == "" {
			return otlptracehttp.New(ctx)
		}
		return otlptracehttp.New(ctx, otlptracehttp.WithEndpointURL(f.endpoint))
	default:
		return nil, fmt.Errorf("OTEL_EXPORTER_OTLP_PROTOCOL is %q; want http/protobuf or grpc", protocol)
	}
}

// ratioOf returns telemetry.Config.Ratio for a sampler and its argument.
func ratioOf(sampler, arg string) float64 {
	const all, none = 0, -1
	switch strings.TrimPrefix(strings.ToLower(strings.TrimSpace(sampler)), "parentbased_") {
	case "always_off":
		return none
	case "traceidratio":
		ratio, err := strconv.ParseFloat(strings.TrimSpace(arg), 64)
		switch {
		case err != nil || !(ratio >= 0 && ratio <= 1): // as the SDK takes it, which says so
			return all
		case ratio == 0:
			return none
		}
		return ratio
	}
	return all
}

// handler returns next with a span for each request that makes a call.
func (t *tracing) handler(next http.Handler) http.Handler {
	if t == nil {
		return next
	}
	w3c := propagation.NewCompositeTextMapPropagator(propagation.TraceContext{}, propagation.Baggage{})
	return otelhttp.NewHandler(next, "", otelhttp.WithTracerProvider(t.requests), otelhttp.WithPropagators(w3c), otelhttp.WithFilter(func(r *http.Request) bool {
		return strings.HasPrefix(r.URL.Path, "/v1/call/") || strings.HasPrefix(r.URL.Path, "/v1/stream/")
	}))
}

// joins returns the function by which the proxy joins the traces of its requests, or nil.
func (t *tracing) joins() func(ctx context.Context, parent string) context.Context {
	if t == nil {
		return nil
	}
	return func(ctx context.Context, parent string) context.Context {
		if parent == "" {
			return ctx
		}
		return propagation.TraceContext{}.Extract(ctx, propagation.MapCarrier{"traceparent": parent})
	}
}

// flushTime is how long a node that ends waits for the collector to take the last spans.
const flushTime = 2 * time.Second

// close sends the spans that are left.
func (t *tracing) close() {
	if t == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), flushTime)
	defer cancel()
	if err := t.spans.Shutdown(ctx); err != nil {
		t.log.Warn().Err(err).Msg("traces cannot be sent")
	}
}
