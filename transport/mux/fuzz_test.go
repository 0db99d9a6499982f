package mux

import (
	"math/rand/v2"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/memnet"
	"github.com/meshnode/meshnode/transport/sockets"
	"github.com/meshnode/meshnode/transport/wire"
)

// FuzzConnFrames runs any script (see script) against a host.
func FuzzConnFrames(f *testing.F) { fuzzFrames(f, memnet.New(4096)) }

// FuzzSocketFrames does the same over real sockets, which have their own code for reads and writes.
func FuzzSocketFrames(f *testing.F) { fuzzFrames(f, sockets.System()) }

func fuzzFrames(f *testing.F, network sockets.Network) {
	l := &harness{f, network}
	h := l.scriptHost()
	f.Add([]byte{})
	for n := range uint64(20) {
		f.Add(randomScript(rand.New(rand.NewPCG(n, 1))))
	}
	f.Fuzz(func(t *testing.T, steps []byte) {
		runScript(&harness{t, l.net}, h, steps[:min(len(steps), 4096)])
	})
}

// FuzzHandshake sends any bytes as a handshake. The host must finish with them, and may send its
// hello only in reply to a valid one.
func FuzzHandshake(f *testing.F) {
	f.Add(helloFrame([]byte(wire.Preface), &wire.Hello{Version: 1, Cluster: "test", Name: "a", To: "b"}))
	f.Add(helloFrame([]byte(wire.Preface), &wire.Hello{Version: 2}))
	f.Add([]byte(wire.Preface + "\xff\xff\xff\xff"))
	f.Add([]byte("messy"))
	ep, err := NewEndpoint(Config{Name: "b", Cluster: "test", Network: memnet.New(100)})
	if err != nil {
		f.Fatal(err)
	}
	f.Cleanup(ep.Close)
	f.Fuzz(func(t *testing.T, data []byte) {
		near, far := memnet.Pair(len(data) + maxHello)
		_, _ = near.Write(data)
		_ = near.CloseWrite()
		c, err := ep.accept(far)
		if err == nil {
			h, invalid := wire.ParseHello(data[len(wire.Preface)+wire.Prefix:])
			if invalid != nil || h.Version != wire.Version || c.peer.Name != h.Name {
				t.Errorf("% x was rawClient as %+v", data, c.peer)
			}
		}
		_ = far.Close()
		_ = near.Close()
		if n := ep.pendingHandshakes(); n != 0 {
			t.Errorf("%d pendingHandshakes are left", n)
		}
	})
}
