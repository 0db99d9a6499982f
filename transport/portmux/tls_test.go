package portmux

import (
	"context"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshnode/meshnode/internal/checks/memnet"
	"github.com/meshnode/meshnode/internal/checks/testca"
	"github.com/meshnode/meshnode/sim/simtime"
	"github.com/meshnode/meshnode/transport/connlimit"
	"github.com/meshnode/meshnode/transport/mtls"
)

// TestTLSSlowHandshake checks that a handshake that stops in the middle is aborted after five
// seconds, which are virtual here, and that Close cuts it off at once.
func TestTLSSlowHandshake(t *testing.T) {
	for _, data := range []string{"\x16", "\x16\x03\x01", "\x16\x03\x01\x02\x00\x01"} {
		simtime.Test(t, func(t *testing.T) {
			ca := testca.New(t)
			x := testca.TLS(t, ca.Credentials(t, "b"))
			network := memnet.New(4096)
			p := openPort(t, network, "127.0.0.1:0")
			ended := make(chan error, 1)
			go func() { ended <- p.Serve(Handlers{TLS: x}) }()
			dial := func() net.Conn {
				nc, err := network.Dial(t.Context(), p.Addr().String())
				if err != nil {
					t.Fatal(err)
				}
				_, _ = nc.Write([]byte(data))
				return nc
			}
			nc, start := dial(), time.Now()
			_, err := io.ReadAll(nc)
			same(t, "end", err, nil)
			if took := time.Since(start); took != firstByteTimeout {
				t.Errorf("cut after %v, want %v", took, firstByteTimeout)
			}
			_ = nc.Close()
			synctest.Wait()
			same(t, "counted", x.Stats()["tls_handshakes_failed"], 1)
			same(t, "fresh streams", p.pending.Len(), 0)

			nc = dial()
			synctest.Wait()
			same(t, "fresh streams in a handshake", p.pending.Len(), 1)
			start = time.Now()
			_ = p.Close()
			same(t, "Close took", time.Since(start), 0)
			same(t, "end of Serve", <-ended, nil)
			_ = nc.Close()
		})
	}
}

// FuzzTLS sends any bytes to a port with TLS. No stream may get in, and each refusal must be
// counted.
func FuzzTLS(f *testing.F) {
	ca := testca.New(f)
	x := testca.TLS(f, ca.Credentials(f, "b"))
	for _, data := range []string{
		"", "m", "\x16", "\x16\x03\x01\x00\x00", "\x16\x03\x01\xff\xff", "\x16\x03\x03\x00\x04\x01\x00\x00\x00",
		"\x16\x03\x01\x00\x05\x01\xff\xff\xff\xff", "\x16\x03\x03\x00\x02\x01\x00\x15\x03\x03\x00\x02\x02\x28",
	} {
		f.Add([]byte(data))
	}
	f.Add(clientHello(f, x))
	f.Fuzz(func(t *testing.T, data []byte) {
		near, far := memnet.Pair(len(data) + 64<<10)
		_, _ = near.Write(data)
		_ = near.CloseWrite()
		before := x.Stats()["tls_handshakes_failed"]
		refused := 0
		p := &Port{pending: connlimit.NewUnauthenticated(1, nil)}
		taken := func(net.Conn) { t.Errorf("% x was taken", data) }
		p.accept(far, &Handlers{
			TLS: x, Mesh: taken, Gossip: taken, MsgpackRPC: taken,
			Refused: func(Refusal) { refused++ },
		})
		p.wg.Wait()
		counted := x.Stats()["tls_handshakes_failed"] - before
		if refused != 1 || p.pending.Len() != 0 || counted != uint64(min(len(data), 1)) {
			t.Errorf("% x: refused %d times, counted %d, %d fresh streams", data, refused, counted, p.pending.Len())
		}
		_ = near.Close()
	})
}

// clientHello returns the first bytes that a valid client sends.
func clientHello(t testing.TB, x *mtls.TLS) []byte {
	near, far := memnet.Pair(64 << 10)
	_ = near.SetReadDeadline(time.Now().Add(-time.Second)) // there will be no answer
	if _, err := mtls.Client(context.Background(), x, near, mtls.ClientConfig(x, mtls.ProtoMesh)); err == nil {
		t.Fatal("nobody answered, and yet")
	}
	hello, _ := io.ReadAll(far)
	return hello
}
