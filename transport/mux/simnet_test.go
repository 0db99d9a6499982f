package mux

import (
	"net/netip"
	"time"

	"github.com/meshnode/meshnode/sim/simnet"
	"github.com/meshnode/meshnode/transport/sockets"
)

// newSimNet returns the simulator's network, with all endpoints on one host. Each segment takes
// some tenths of a millisecond, as between two machines.
func newSimNet() sockets.Network {
	n := simnet.New(simnet.Config{Seed: 1})
	n.AddRule(simnet.Rule{ // by default, a host has no delay to itself
		Match: func(from, to *simnet.Host) bool { return true },
		Apply: func(l *simnet.Link) { l.Latency = simnet.Uniform(50*time.Microsecond, 300*time.Microsecond) },
	})
	return n.Host("test", netip.AddrFrom4([4]byte{127, 0, 0, 1})).Boot()
}
