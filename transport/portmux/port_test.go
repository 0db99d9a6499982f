package portmux

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshnode/meshnode/internal/checks/memnet"
	"github.com/meshnode/meshnode/sim/simtime"
	"github.com/meshnode/meshnode/transport/sockets"
	"github.com/meshnode/meshnode/transport/wire"
)

func openPort(t testing.TB, network sockets.Network, addr string) *Port {
	t.Helper()
	p, err := Open(context.Background(), network, addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = p.Close() })
	return p
}

func TestTCPAndUDPSharePort(t *testing.T) {
	overNetworks(t, func(l *harness) {
		p := openPort(l, l.net, "127.0.0.1:0")
		same(l, "UDP", p.Packets().LocalAddr().String(), p.Addr().String())
		same(l, "TCP", p.listener.Addr().String(), p.Addr().String())
		if p.Addr().Port() == 0 {
			l.Error("the number is not known")
		}
		q := openPort(l, l.net, "127.0.0.1:0")
		if _, err := q.Packets().WriteTo([]byte("hi"), p.Packets().LocalAddr()); err != nil {
			l.Fatal(err)
		}
		b := make([]byte, 10)
		n, from, err := p.Packets().ReadFrom(b)
		if err != nil || string(b[:n]) != "hi" || from.String() != q.Addr().String() {
			l.Errorf("%q from %v, %v", b[:n], from, err)
		}
	})
}

// TestPortInUse checks that the error names the port that is taken, and that no socket remains
// open.
func TestPortInUse(t *testing.T) {
	ctx := context.Background()
	overNetworks(t, func(l *harness) {
		p := openPort(l, l.net, "127.0.0.1:0")
		addr := p.Addr().String()
		_, err := Open(ctx, l.net, addr)
		if !errors.Is(err, syscall.EADDRINUSE) || !strings.Contains(err.Error(), "TCP "+addr) {
			l.Errorf("taken in both: %v", err)
		}
		if err := p.Close(); err != nil {
			l.Fatal(err)
		}
		pc, err := l.net.ListenPacket(ctx, addr)
		if err != nil {
			l.Fatal(err)
		}
		_, err = Open(ctx, l.net, addr)
		if !errors.Is(err, syscall.EADDRINUSE) || !strings.Contains(err.Error(), "UDP "+addr) {
			l.Errorf("taken in UDP: %v", err)
		}
		_ = pc.Close()
		_ = openPort(l, l.net, addr).Close() // the failed attempt has released TCP again
	})
	for _, addr := range []string{"", "localhost", "localhost:x", "127.0.0.1", "127.0.0.1:99999"} {
		_, err := Open(ctx, sockets.System(), addr)
		if err == nil || !strings.Contains(err.Error(), fmt.Sprintf("%q", addr)) || !strings.Contains(err.Error(), "ip:port") {
			t.Errorf("%q: %v", addr, err)
		}
	}
}

// TestPortByName checks that Open accepts a name of this host as well as its address.
func TestPortByName(t *testing.T) {
	p, err := Open(t.Context(), sockets.System(), "localhost:0")
	if err != nil {
		t.Fatal(err)
	}
	if !p.Addr().Addr().IsLoopback() || p.Addr().Port() == 0 {
		t.Errorf("localhost:0 is bound as %v", p.Addr())
	}
	if err := p.Close(); err != nil {
		t.Error(err)
	}
	if _, err := Open(t.Context(), nowhere{sockets.System()}, "mesh.test:7101"); err == nil || !strings.Contains(err.Error(), `"mesh.test:7101": the name has no address`) {
		t.Errorf("a name without addresses: %v", err)
	}
}

// nowhere is a network in which names have no addresses.
type nowhere struct{ sockets.Network }

func (nowhere) Resolve(context.Context, string) ([]netip.Addr, error) { return nil, nil }

// takenUDP is a network in which the first ports are taken in UDP.
type takenUDP struct {
	sockets.Network
	left atomic.Int32
}

func (n *takenUDP) ListenPacket(ctx context.Context, addr string) (net.PacketConn, error) {
	if n.left.Add(-1) >= 0 {
		return nil, syscall.EADDRINUSE
	}
	return n.Network.ListenPacket(ctx, addr)
}

func TestOpenRetriesIfUDPPortInUse(t *testing.T) {
	n := &takenUDP{Network: memnet.New(100)}
	n.left.Store(bindAttempts - 1)
	openPort(t, n, "127.0.0.1:0")
	n.left.Store(bindAttempts)
	if _, err := Open(context.Background(), n, "127.0.0.1:0"); !errors.Is(err, syscall.EADDRINUSE) {
		t.Errorf("all are taken: %v", err)
	}
}

func TestClassify(t *testing.T) {
	want := map[byte]protocol{
		wire.Preface[0]: protoMesh, 244: protoGossip, 0x93: protoMsgpackRPC, 0x94: protoMsgpackRPC,
		0xdc: protoMsgpackRPC, 0xdd: protoMsgpackRPC,
		0x16: protoTLS,
	}
	for b := range 256 {
		same(t, fmt.Sprintf("first byte %#x", b), classify(byte(b)), cmp.Or(want[byte(b)], protoUnknown))
	}
	for k, name := range map[protocol]string{
		protoUnknown: "unknown", protoMesh: "mesh", protoGossip: "gossip", protoMsgpackRPC: "msgpack-rpc", protoTLS: "tls",
	} {
		same(t, "name", string(k), name)
	}
}

// TestServeRetriesAcceptErrors checks that Serve tries again after a temporary error of the
// listener. If something else closes the listener, Serve must return an error.
func TestServeRetriesAcceptErrors(t *testing.T) {
	simtime.Test(t, func(t *testing.T) {
		p := openPort(t, memnet.New(100), "127.0.0.1:0")
		p.listener = &failing{Listener: p.listener, left: 12}
		start, ended := time.Now(), make(chan error, 1)
		go func() { ended <- p.Serve(Handlers{}) }()
		time.Sleep(time.Minute)
		synctest.Wait()
		if f := p.listener.(*failing); f.left != 0 {
			t.Errorf("%d tries were not made within %v", f.left, time.Since(start))
		}
		_ = p.listener.Close()
		if err := <-ended; !errors.Is(err, net.ErrClosed) {
			t.Errorf("closed under the port: %v", err)
		}
	})
}

type failing struct {
	net.Listener
	left int
}

func (f *failing) Accept() (net.Conn, error) {
	if f.left > 0 {
		f.left--
		return nil, syscall.EMFILE
	}
	return f.Listener.Accept()
}
