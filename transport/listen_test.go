package transport_test

import (
	"errors"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/checks/memnet"
	"github.com/meshnode/meshnode/internal/checks/testca"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim/simtime"
	"github.com/meshnode/meshnode/transport"
)

func newEndpoint(t *testing.T, cfg transport.Config) *transport.Endpoint {
	t.Helper()
	ep, err := transport.NewEndpoint(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(ep.Close)
	return ep
}

func listen(t *testing.T, ep *transport.Endpoint, addr string) netip.AddrPort {
	t.Helper()
	bound, err := ep.Listen(t.Context(), addr)
	if err != nil {
		t.Fatal(err)
	}
	return bound
}

func TestCloseFreesTheListeningPort(t *testing.T) {
	simtime.Test(t, func(t *testing.T) {
		cfg := transport.Config{Name: "server", Network: memnet.New(4096)}
		first := newEndpoint(t, cfg)
		addr := listen(t, first, "127.0.0.1:0").String()
		if _, err := newEndpoint(t, cfg).Dial(t.Context(), addr, "server"); err != nil {
			t.Fatal(err)
		}
		second := newEndpoint(t, cfg)
		if _, err := second.Listen(t.Context(), addr); err == nil {
			t.Error("two endpoints listen at one address")
		}
		first.Close()
		if _, err := first.Listen(t.Context(), addr); !errors.Is(err, transport.ErrClosed) {
			t.Errorf("Listen after Close: %v, want ErrClosed", err)
		}
		listen(t, second, addr)
	})
}

func TestListenRequiresTheEndpointsTLS(t *testing.T) {
	simtime.Test(t, func(t *testing.T) {
		network := memnet.New(64 << 10)
		ca := testca.New(t)
		secure := func(name string) *transport.Endpoint {
			return newEndpoint(t, transport.Config{Name: name, Network: network, TLS: testca.TLS(t, ca.Credentials(t, name))})
		}
		addr := listen(t, secure("server"), "127.0.0.1:0").String()

		conn, err := secure("client").Dial(t.Context(), addr, "server")
		if err != nil || !conn.Peer().Verified {
			t.Errorf("dial with a certificate: %v, want a verified peer", err)
		}
		plain := newEndpoint(t, transport.Config{Network: network})
		if _, err := plain.Dial(t.Context(), addr, "server"); !errors.Is(err, transport.ErrTLSRequired) {
			t.Errorf("dial without TLS: %v, want ErrTLSRequired", err)
		}
	})
}

func TestPanicOfHandlerFailsOnlyItsCall(t *testing.T) {
	simtime.Test(t, func(t *testing.T) {
		network := memnet.New(4096)
		var logged testkit.Log
		handler := transport.HandlerFunc(func(*transport.Incoming) { panic("out of tea") })
		server := newEndpoint(t, transport.Config{Network: network, Handler: handler, Logger: zerolog.New(&logged)})
		addr := listen(t, server, "127.0.0.1:0").String()
		conn, err := newEndpoint(t, transport.Config{Network: network}).Dial(t.Context(), addr, "")
		if err != nil {
			t.Fatal(err)
		}
		for range 2 {
			reply, err := conn.Call(t.Context(), &transport.Request{Method: "brew"})
			if err != nil || reply.Code != uint64(rpc.Internal) {
				t.Fatalf("got %+v, %v; want the code Internal", reply, err)
			}
		}
		if n := server.Stats()["handlers_panicked"]; n != 2 || !strings.Contains(logged.String(), "out of tea") {
			t.Errorf("%d panics counted, want 2 and their value in the log: %s", n, &logged)
		}
	})
}

func TestStreamToleratesCallsInTheWrongOrder(t *testing.T) {
	simtime.Test(t, func(t *testing.T) {
		network := memnet.New(4096)
		echoWithoutAccept := transport.HandlerFunc(func(in *transport.Incoming) {
			message, _ := in.Stream().Recv()
			_ = in.Stream().Send(message)
			_ = in.Reply(transport.CodeOK, nil, nil)
		})
		addr := listen(t, newEndpoint(t, transport.Config{Network: network, Handler: echoWithoutAccept}), "127.0.0.1:0")
		conn, err := newEndpoint(t, transport.Config{Network: network}).Dial(t.Context(), addr.String(), "")
		if err != nil {
			t.Fatal(err)
		}
		stream, _, err := conn.Open(t.Context(), &transport.Request{Method: "echo", AcceptTimeout: time.Minute})
		if stream == nil {
			t.Fatalf("Recv has not accepted the stream: %v", err)
		}
		defer stream.Close()

		stream.Accept()
		if _, err := stream.Status(); err == nil {
			t.Error("an open stream has a status")
		}
		if err := stream.Send([]byte("tea")); err != nil {
			t.Fatal(err)
		}
		if message, err := stream.Recv(); string(message) != "tea" {
			t.Errorf("got %q, %v; want the echo", message, err)
		}
	})
}
