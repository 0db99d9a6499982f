package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/transport"
)

// logs collects the lines of a logger.
type logs testkit.Log

func (l *logs) Write(p []byte) (int, error) { return (*testkit.Log)(l).Write(p) }

func (l *logs) String() string { return (*testkit.Log)(l).String() }

// wait waits for one line that has all these parts.
func (l *logs) wait(t testing.TB, parts ...string) {
	t.Helper()
	testkit.EventuallyNoError(t, waitTimeout, fmt.Sprintf("log line with %q", parts), func() error {
		text := l.String()
		for line := range strings.Lines(text) {
			missing := false
			for _, part := range parts {
				missing = missing || !strings.Contains(line, part)
			}
			if !missing {
				return nil
			}
		}
		return errors.New(text)
	})
}

// faultNetwork wraps one node's network, so that a test can close its outgoing connections and fail
// its dials.
type faultNetwork struct {
	transport.Network

	mu    sync.Mutex
	conns map[net.Conn]bool
	fail  func(addr string) error // of dials; nil lets all through
}

func newFaultNetwork() *faultNetwork {
	return &faultNetwork{Network: transport.System(), conns: make(map[net.Conn]bool)}
}

// attach puts w between a node and its network.
func (w *faultNetwork) attach(cfg *Config) { w.Network, cfg.Network = cfg.Network, w }

// hostNetwork returns the network of n's machine, without the faults that a test has put before it.
func hostNetwork(n *Node) transport.Network {
	switch network := coreOf(n).cfg.Network.(type) {
	case *faultNetwork:
		return network.Network
	case *freezer:
		return network.Network
	default:
		return network
	}
}

// connect opens a raw connection to n from its own machine.
func connect(t testing.TB, n *Node) net.Conn {
	t.Helper()
	nc, err := hostNetwork(n).Dial(t.Context(), n.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = nc.Close() })
	return nc
}

func (w *faultNetwork) Dial(ctx context.Context, addr string) (net.Conn, error) {
	w.mu.Lock()
	fail := w.fail
	w.mu.Unlock()
	if fail != nil {
		if err := fail(addr); err != nil {
			return nil, err
		}
	}
	nc, err := w.Network.Dial(ctx, addr)
	if err == nil {
		w.mu.Lock()
		w.conns[nc] = true
		w.mu.Unlock()
	}
	return nc, err
}

// failing makes dials fail from now on.
func (w *faultNetwork) failing(fail func(addr string) error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.fail = fail
}

// hangUp closes the connections that the nodes have kept since they joined, so that the next call dials.
func hangUp(nodes ...*Node) {
	for _, n := range nodes {
		for _, p := range coreOf(n).router.View().Peers {
			if conn := p.Current(); conn != nil {
				conn.Close()
			}
		}
	}
	synctest.Wait()
}

// cut closes every connection that was dialed so far.
func (w *faultNetwork) cut() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for nc := range w.conns {
		_ = nc.Close()
	}
	clear(w.conns)
}
