package node

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/rpc"
)

// A hook that panics or exits its goroutine is still notified of the next change.
func TestHookPanicsAreContained(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		for _, how := range []string{"panic", "exit"} {
			l := newHarness(t)
			n := l.build(l.config("a"))
			var notified atomic.Int64
			n.OnOwnership("lab", func(OwnershipChange) {
				notified.Add(1)
				_ = misbehave(how)
			})
			if err := n.Start(t.Context()); err != nil {
				t.Fatal(err)
			}
			l.nodes = append(l.nodes, n)
			if _, err := work.Call(t.Context(), n, &job{}, rpc.Key("k"), rpc.Timeout(waitTimeout)); err != nil {
				t.Errorf("%s: a partition is held for ever: %v", how, err)
			}
			b := l.start("b")
			agree(t, n, b)
			testkit.EventuallyNoError(t, waitTimeout, "the second change", func() error {
				if notified.Load() < 2 {
					return fmt.Errorf("%s: notified %d times", how, notified.Load())
				}
				return nil
			})
			ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
			defer cancel()
			if err := n.Stop(ctx); err != nil {
				t.Errorf("%s: %v", how, err)
			}
			l.log("a").wait(t, "ownership hook", `"stack"`, "guard_test.go")
		}
	})
}

// panickingStore is a PeerStore whose Load and Save fail in the given failure modes.
type panickingStore struct {
	known, remember string
	calls           atomic.Int64
}

func (m *panickingStore) Load() []KnownPeer { _ = misbehave(m.known); return nil }

func (m *panickingStore) String() string { return "a panicking store" }

func (m *panickingStore) Save([]KnownPeer) error {
	m.calls.Add(1)
	return misbehave(m.remember)
}

// A peer store that panics counts as one that fails. At the start, the node reports that and does
// not start, because it would found a second cluster. Later it tries again.
func TestPeerStorePanicsAreErrors(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		cfg := l.config("a")
		cfg.Join.PeerStore = &panickingStore{known: "panic"}
		n := l.build(cfg)
		if err := n.Start(t.Context()); err == nil || !strings.Contains(err.Error(), "Config.Join.PeerStore: panicked") {
			t.Errorf("it starts: %v", err)
		}
		for _, how := range []string{"panic", "exit", "nil error", "exit in error"} {
			l := newHarness(t)
			cfg := l.config("a")
			store := &panickingStore{remember: how}
			cfg.Join.PeerStore = store
			n := l.launch(cfg)
			l.start("b")
			testkit.EventuallyNoError(t, waitTimeout, "it is asked to remember", func() error {
				if store.calls.Load() == 0 {
					return errors.New(how)
				}
				return nil
			})
			n.Close()
			if calls := store.calls.Load(); calls < 2 || calls > 3 { // at the end once more
				t.Errorf("%s: asked %d times", how, calls)
			}
		}
	})
}
