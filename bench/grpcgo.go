package main

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// grpcService is grpc-go with protobuf. Tuned, it reuses goroutines for its streams, and has static windows, which saves
// the pings that estimate the bandwidth.
var grpcService = service{"grpc-go", serveGRPC, dialGRPC}

const (
	grpcWindowBytes = 16 << 20
	grpcWorkers     = 64
)

func grpcCredentials(with setup, name string) (credentials.TransportCredentials, error) {
	if with.CertDir == "" {
		return insecure.NewCredentials(), nil
	}
	config, err := with.tlsConfig(name)
	return credentials.NewTLS(config), err
}

func dialGRPC(_ context.Context, with setup, addr string) (Peer, error) {
	creds, err := grpcCredentials(with, "client")
	if err != nil {
		return nil, err
	}
	opts := []grpc.DialOption{grpc.WithTransportCredentials(creds)}
	if with.Tuned {
		opts = append(opts, grpc.WithStaticStreamWindowSize(grpcWindowBytes), grpc.WithStaticConnWindowSize(grpcWindowBytes))
	}
	conn, err := grpc.NewClient(addr, opts...)
	return grpcPeer{conn}, err
}

func serveGRPC(ctx context.Context, with setup) (addr string, stop func(), err error) {
	creds, err := grpcCredentials(with, "server")
	if err != nil {
		return "", nil, err
	}
	opts := []grpc.ServerOption{grpc.Creds(creds)}
	if with.Tuned {
		opts = append(opts, grpc.NumStreamWorkers(grpcWorkers), grpc.StaticStreamWindowSize(grpcWindowBytes), grpc.StaticConnWindowSize(grpcWindowBytes))
	}
	ln, err := listen(ctx)
	if err != nil {
		return "", nil, err
	}
	echo := func(_ any, _ context.Context, decode func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
		in := new(wrapperspb.BytesValue)
		return in, decode(in)
	}
	server := grpc.NewServer(opts...)
	server.RegisterService(&grpc.ServiceDesc{ServiceName: "bench.Echo", Methods: []grpc.MethodDesc{{MethodName: "Unary", Handler: echo}}}, nil)
	server.RegisterService(&grpcPages, nil)
	go func() { _ = server.Serve(ln) }()
	return ln.Addr().String(), server.Stop, nil
}

type grpcPeer struct{ conn *grpc.ClientConn }

// Caller implements Peer.
func (p grpcPeer) Caller(body []byte) func() ([]byte, error) {
	in := wrapperspb.Bytes(body)
	return func() ([]byte, error) {
		out := new(wrapperspb.BytesValue)
		err := p.conn.Invoke(context.Background(), "/bench.Echo/Unary", in, out)
		return out.GetValue(), err
	}
}

// Close implements Peer.
func (p grpcPeer) Close() { _ = p.conn.Close() }
