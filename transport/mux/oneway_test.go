package mux

import (
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/memnet"
	"github.com/meshnode/meshnode/sim/simtime"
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
