package portmux

import (
	"net/netip"
	"os"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/memnet"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/sim/simnet"
	"github.com/meshnode/meshnode/sim/simtime"
	"github.com/meshnode/meshnode/transport/sockets"
)

func TestMain(m *testing.M) { os.Exit(testkit.Run(m, time.Second)) }

// waitTimeout is how long a test waits for an event that must happen.
const waitTimeout = 20 * time.Second

// harness is a test and the network that it runs on.
type harness struct {
	testing.TB
	net sockets.Network
}

// overNetworks runs a test on real sockets, and in virtual time on the in-memory networks.
func overNetworks(t *testing.T, test func(*harness)) {
	t.Run("tcp", func(t *testing.T) { test(&harness{t, sockets.System()}) })
	for name, network := range map[string]func() sockets.Network{
		"memory":        func() sockets.Network { return memnet.New(64 << 10) },
		"narrow memory": func() sockets.Network { return memnet.New(7) },
		"simulator": func() sockets.Network {
			return simnet.New(simnet.Config{Seed: 1}).Host("host", netip.MustParseAddr("127.0.0.1")).Boot()
		},
	} {
		t.Run(name, func(t *testing.T) {
			simtime.Test(t, func(t *testing.T) { test(&harness{t, network()}) })
		})
	}
}

// receive waits for a value.
func receive[T any](t testing.TB, what string, ch <-chan T) T {
	t.Helper()
	return testkit.Await(t, waitTimeout, what, ch)
}

// hold waits until a handler is released. It has a time limit, so that a test that failed earlier
// does not hang in Close.
func hold(release <-chan struct{}) {
	select {
	case <-release:
	case <-time.After(waitTimeout):
	}
}

// same fails the test unless got is want.
func same[T comparable](t testing.TB, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("%s: %v, want %v", what, got, want)
	}
}
