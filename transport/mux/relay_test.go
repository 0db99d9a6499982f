package mux

import (
	"testing"

	"github.com/meshnode/meshnode/internal/checks/memnet"
	"github.com/meshnode/meshnode/transport/wire"
)

// noMembers is a cluster in which all peers are clients.
type noMembers struct{}

func (noMembers) Candidates(string, int) []*Peer { return nil }
func (noMembers) Member(string) *Peer            { return nil }
func (noMembers) Vouches(Identity) bool          { return false }

// tunnelTo returns nil if the tunnel is refused.
func tunnelTo(t *testing.T, c *Conn, target string) *Stream {
	s, refusal, err := c.Open(t.Context(), &Request{Method: tunnelMethod, Body: []byte(target)})
	if err != nil {
		t.Fatal(err)
	}
	if refusal != nil {
		refusal.Release()
		return nil
	}
	t.Cleanup(s.Close)
	return s
}

func TestOneClientGetsOnlyItsShareOfTunnels(t *testing.T) {
	l := &harness{t, memnet.New(100 << 10)}
	h := l.host(Config{Name: "b", Relays: noMembers{}, Limits: Limits{MaxCalls: 32}})
	greedy := l.dial(l.endpoint(Config{}), h)
	for _, want := range []bool{true, true, false} {
		same(t, "accepted", tunnelTo(t, greedy, "b") != nil, want)
	}
	other := l.dial(l.endpoint(Config{}), h)
	same(t, "accepted for another client", tunnelTo(t, other, "b") != nil, true)
	same(t, "accepted to a stranger", tunnelTo(t, other, "10.0.0.1:22") != nil, false)
	counts(t, h.Endpoint, relaysRefused, 2)
}

func TestTunnelRefusesLargeMessages(t *testing.T) {
	l := &harness{t, memnet.New(100 << 10)}
	c := l.dial(l.endpoint(Config{}), l.host(Config{Name: "b", Relays: noMembers{}}))
	for _, size := range []int{tunnelBufferBytes, tunnelBufferBytes + 1} {
		message := make([]byte, size)
		copy(message, helloFrame([]byte(wire.Preface), new(c.ep.hello("b"))))
		s := tunnelTo(t, c, "b")
		_ = s.Send(message)
		_, err := s.Recv()
		same(t, "answered", err == nil, size == tunnelBufferBytes)
	}
}
