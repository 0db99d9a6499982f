package node

import (
	"context"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/metrics"
	"github.com/meshnode/meshnode/internal/simulation/simnet"
	"github.com/meshnode/meshnode/rpc"
)

// simulatedClient dials from a host of its own.
func simulatedClient(t *testing.T, network *simnet.Net, addr string) *Client {
	t.Helper()
	c, err := Dial(t.Context(), addr, ClientConfig{Network: network.Host("client", netip.MustParseAddr("10.0.1.1")).Boot()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

// Addresses that swallow packets take more time than a call has. The client gets past them.
func TestClientGetsPastSilentAddresses(t *testing.T) {
	simulated(t, "", func(t *testing.T, l *harness, network *simnet.Net) {
		nodes := l.cluster("a", "b")
		c := simulatedClient(t, network, "10.0.0.1:7101,10.0.9.1:7101,10.0.9.2:7101,10.0.9.3:7101")
		knows(t, c, 2)
		nodes[0].Close()
		eventually(t, "b is the home", func() error { return errOf(work.Call(t.Context(), c, &job{})) })
	})
}

// All nodes are replaced by others at new addresses, under the same name.
func TestClientResolvesAgain(t *testing.T) {
	simulated(t, "", func(t *testing.T, l *harness, network *simnet.Net) {
		a := l.start("a")
		network.SetName("mesh", 0, nil, a.Addr().Addr())
		c := simulatedClient(t, network, "dns+mesh:7101")
		knows(t, c, 1)
		a.Close()
		network.SetName("mesh", 0, nil, l.start("b").Addr().Addr())
		if _, err := work.Call(t.Context(), c, &job{}); err != nil {
			t.Error(err)
		}
	})
}

func TestFollowWithoutWatch(t *testing.T) {
	simulated(t, Watch.Name(), func(t *testing.T, l *harness, network *simnet.Net) {
		c := simulatedClient(t, network, l.start("a").Addr().String())
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		var last error
		for _, last = range rpc.NewStream[int, int]("lab.Feed").Follow(ctx, c, "k", func(*int) *int { return nil }) {
		}
		if e := wantCode(t, last, rpc.PermissionDenied); !strings.Contains(e.Message, Watch.Name()) {
			t.Error(e)
		}
	})
}

// The owners of a key are those of the method's service, whoever asks.
func TestOwnersOfTheService(t *testing.T) {
	t.Parallel()
	nodes, only := newLab(t).cluster("a", "b"), rpc.NewMethod[int, int]("only.B")
	only.Handle(nodes[1], func(_ context.Context, i *int) (*int, error) { return i, nil })
	agree(t, nodes...)
	key, c := keysOf(nodes[0], "a", 1)[0], dial(t, nodes[0], ClientConfig{})
	for _, by := range []rpc.Caller{nodes[0], c} {
		if got, err := only.Gather(t.Context(), by, new(1), rpc.Owners(key, 1)); err != nil || got[0].Peer != "b" {
			t.Errorf("%T: %+v, %v", by, got, err)
		}
	}
	got, err := Forward.Call(t.Context(), c, &ForwardRequest{Method: only.Name(), Body: []byte{1}, Keyed: true, Key: key, Owners: 1})
	if err != nil || got.Answers[0].Node != "b" {
		t.Errorf("forwarded: %+v, %v", got, err)
	}
}

func TestClientMetrics(t *testing.T) {
	simulated(t, safe.Name(), func(t *testing.T, l *harness, network *simnet.Net) {
		c := simulatedClient(t, network, l.start("a").Addr().String())
		knows(t, c, 1)
		wantCode(t, errOf(safe.Call(t.Context(), c, &job{}, rpc.Key("k"))), rpc.PermissionDenied)
		var text strings.Builder
		const want = `meshnode_calls_total{code="PermissionDenied",destination="Key",method="lab.Safe",role="client"} 1`
		if err := metrics.WriteText(&text, c.Collector()); err != nil || !strings.Contains(text.String(), want) {
			t.Errorf("%v; no %s in\n%.900s", err, want, &text)
		}
	})
}
