package mesh

import (
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/memnet"
	"github.com/meshnode/meshnode/internal/simulation/simtime"
)

// A one-way call that fails early must not let its successors overtake its predecessor.
func TestSequencerReleaseOutOfOrder(t *testing.T) {
	var s Sequencer
	first, second := s.Join("s", "k", true), s.Join("s", "k", true)
	call, third := s.Join("s", "k", false), s.Join("s", "k", true)
	if !first.Ready() || !s.Join("s", "other", false).Ready() || !s.Join("other", "k", false).Ready() {
		t.Error("a call without a predecessor waits")
	}
	if second.Release(); call.Ready() || third.Ready() {
		t.Error("a call has overtaken the first")
	}
	if first.Release(); !call.Ready() || !third.Ready() {
		t.Error("a call waits for released places")
	}
	third.Release()
	if third.Release(); s.Needed(false) || len(s.last) > 0 {
		t.Error("the key is not forgotten")
	}
}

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
