package mux

import (
	"context"
	"testing"
	"time"

	"github.com/meshnode/meshnode/transport/sockets"
)

// stuckReader blocks the connection's reader, so that pings go unanswered.
type stuckReader struct{ entered, release chan struct{} }

func (stuckReader) Inline(*Incoming) bool { return true }

func (s stuckReader) ServeCall(*Incoming) {
	close(s.entered)
	<-s.release
}

func TestPingNeedsAPeerThatReads(t *testing.T) {
	l := &harness{t, sockets.System()}
	peer := stuckReader{make(chan struct{}), make(chan struct{})}
	c, _ := l.pair(peer)
	if err := c.Notify(&Request{Method: "block"}); err != nil {
		t.Fatal(err)
	}
	<-peer.entered
	time.Sleep(minMeasureGap) // until the latest frame proves nothing
	brief, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	is(t, "a silent peer", c.Ping(brief), context.DeadlineExceeded, false)
	close(peer.release)
	same(t, "a peer that reads again", c.Ping(t.Context()), nil)
	c.Close()
	is(t, "a closed connection", c.Ping(t.Context()), ErrClosed, false)
}
