// Package service is what the application has before it imports the mesh: a traced gRPC service that uses pgx.
package service

import (
	"context"
	"net"

	"github.com/jackc/pgx/v5"
	"go.opentelemetry.io/otel"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	health "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"
)

// RecordSpans sets the global tracer provider.
func RecordSpans() *tracetest.SpanRecorder {
	spans := tracetest.NewSpanRecorder()
	otel.SetTracerProvider(sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(spans)))
	return spans
}

// Check knows one service, which has the name of its database.
func Check(ctx context.Context, req *health.HealthCheckRequest) (*health.HealthCheckResponse, error) {
	_, span := otel.Tracer("service").Start(ctx, "check")
	defer span.End()
	database, err := pgx.ParseConfig("postgres://127.0.0.1/orders?sslmode=disable")
	if err != nil {
		return nil, err
	}
	if req.Service != database.Database {
		return nil, status.Error(codes.NotFound, "unknown service")
	}
	return &health.HealthCheckResponse{Status: health.HealthCheckResponse_SERVING}, nil
}

// Handler has the signature of Check.
type Handler func(context.Context, *health.HealthCheckRequest) (*health.HealthCheckResponse, error)

type server struct {
	health.UnimplementedHealthServer
	handler Handler
}

func (s server) Check(ctx context.Context, req *health.HealthCheckRequest) (*health.HealthCheckResponse, error) {
	return s.handler(ctx, req)
}

// Serve serves gRPC on loopback until the program exits, and returns a client.
func Serve(handler Handler) (health.HealthClient, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	s := grpc.NewServer()
	health.RegisterHealthServer(s, server{handler: handler})
	go s.Serve(listener)
	conn, err := grpc.NewClient(listener.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	return health.NewHealthClient(conn), err
}
