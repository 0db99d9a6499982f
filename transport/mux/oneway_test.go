package mux

import (
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/memnet"
	"github.com/meshnode/meshnode/sim/simtime"
	"github.com/meshnode/meshnode/transport/wire"
)

func TestUnwrittenOneWayCallsAreCounted(t *testing.T) {
	simtime.Test(t, func(t *testing.T) {
		l := &harness{TB: t, net: memnet.New(4096)}
		c, _ := l.rawPair(Config{})
		for _, size := range []int{10, 10_000, 10} { // only the first fits, because the peer does not read
			if err := c.Notify(&Request{Method: "m", Body: make([]byte, size)}); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(time.Second)
		c.Close()
		time.Sleep(time.Second)
		counts(l, c.ep, oneWayDropped, 2)
	})
}

func TestRefusedOneWayCallsAreCounted(t *testing.T) {
	simtime.Test(t, func(t *testing.T) {
		l := &harness{TB: t, net: memnet.New(4096)}
		c, server := l.pair(HandlerFunc(func(in *Incoming) {
			_ = in.Reply(CodeOK+1, &wire.Meta{Refused: string(in.Method) == "refuses"}, nil)
		}))
		for _, method := range []string{"refuses", "fails"} {
			if err := c.Notify(&Request{Method: method}); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(time.Second)
		counts(l, server.Endpoint, oneWayDropped, 1)
	})
}
