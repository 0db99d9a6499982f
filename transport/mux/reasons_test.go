package mux

import (
	"errors"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/memnet"
	"github.com/meshnode/meshnode/transport/internal/connerr"
	"github.com/meshnode/meshnode/transport/wire"
)

// handshakeErrors returns the error of a handshake on both sides: that of the process that was
// dialled, and that of the dialler.
func handshakeErrors(t *testing.T, server, client Config, want string) (dialled, dialler string) {
	t.Helper()
	near, far := memnet.Pair(1000)
	served := make(chan error, 1)
	go func() {
		_, err := newEndpoint(t, server).accept(far)
		served <- err
	}()
	_, err := newEndpoint(t, client).clientHandshake(near, want)
	_ = near.Close()
	back := receive(t, "end of the handshake", served)
	if err == nil || back == nil {
		t.Fatalf("not refused: %v, %v", back, err)
	}
	return back.Error(), err.Error()
}

// TestRejectionTextOnBothSides checks that the text of a rejection is accurate on both sides. The
// receiver of the goaway must also name its sender.
func TestRejectionTextOnBothSides(t *testing.T) {
	for name, c := range map[string]struct {
		server, client Config
		says           string
	}{
		"no key at the dialler":   {Config{Name: "b", KeyIDs: withKeys(7)}, Config{Name: "a"}, `gossip key mismatch: "b" has one, "a" has none`},
		"no key at the dialled":   {Config{Name: "b"}, Config{Name: "a", KeyIDs: withKeys(8)}, `gossip key mismatch: "a" has one, "b" has none`},
		"other keys":              {Config{Name: "b", KeyIDs: withKeys(7)}, Config{Name: "a", KeyIDs: withKeys(8)}, `gossip key mismatch: "a" and "b" have different ones`},
		"other clusters":          {Config{Name: "b", Cluster: "x"}, Config{Name: "a", Cluster: "y"}, `cluster name mismatch: "a" is in "y", "b" in "x"`},
		"a client of another one": {Config{Name: "b", Cluster: "x"}, Config{Cluster: "y"}, `cluster name mismatch: the client is in "y", "b" in "x"`},
		"another name":            {Config{Name: "c"}, Config{Name: "a"}, `another node answers at this address: it is "c", not "b"`},
	} {
		t.Run(name, func(t *testing.T) {
			dialled, dialler := handshakeErrors(t, c.server, c.client, "b")
			same(t, "the one who was dialled says", dialled, "transport: "+c.says)
			same(t, "the dialler says", dialler, "transport: "+c.says+` (reported by "b")`)
		})
	}
}

// TestReasonsAreNeutral checks that no text sent over the wire contains "the peer" or "this node".
func TestReasonsAreNeutral(t *testing.T) {
	texts := []string{ErrTooManyCalls.Error(), ErrTooManyServed.Error(), ErrTooManyBytes.Error(), ReplyTooLong(2, 1)}
	for _, err := range reasons() {
		texts = append(texts, err.Error())
	}
	b := newEndpoint(t, Config{Name: "b", Cluster: "x", KeyIDs: withKeys(7)})
	for _, h := range []wire.Hello{
		{Version: 9, Name: "a"},
		{Version: wire.Version, Name: "a", Cluster: "y"},
		{Version: wire.Version, Name: "a"},
		{Version: wire.Version, Name: "a", KeyID: 3},
		{Version: wire.Version, Name: "a", KeyID: 7, Window: 1},
	} {
		err := b.checkHello(&h, "")
		if err == nil {
			t.Fatalf("%+v is taken", h)
		}
		texts = append(texts, err.Error())
	}
	for _, text := range texts {
		for _, side := range []string{"peer", "this node", "this side", "ours", "my "} {
			if strings.Contains(text, side) {
				t.Errorf("%q is told from one side", text)
			}
		}
	}
}

// TestGoAwayErrorNamesPeer checks that the errors of dropped calls name the peer that closed the
// connection.
func TestGoAwayErrorNamesPeer(t *testing.T) {
	l := &harness{t, memnet.New(1000)}
	c, h := l.pair(echo{})
	call(t, c, "echo", nil)
	go h.Drain(t.Context())
	receive(t, "end", c.Closed())
	var refused *connerr.RefusedError
	if !errors.As(c.Err(), &refused) || refused.By != "b" || c.Err().Error() != `transport: shutting down (reported by "b")` {
		t.Errorf("the connection ended with %v", c.Err())
	}
}
