package entity_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

// wantBalances reads the entities concurrently, and fails the test unless all have the balance.
func (h *harness) wantBalances(t *testing.T, n *node.Node, keys []string, balance int) {
	t.Helper()
	problems := make([]string, len(keys))
	var calls sync.WaitGroup
	for i, key := range keys {
		calls.Go(func() {
			switch got, err := h.do.Call(t.Context(), n, key, new("read"), rpc.Timeout(2*time.Minute)); {
			case err != nil:
				problems[i] = fmt.Sprintf("%s: %v", key, err)
			case *got != fmt.Sprint(balance):
				problems[i] = fmt.Sprintf("%s has %s", key, *got)
			}
		})
	}
	calls.Wait()
	if problems = slices.DeleteFunc(problems, func(p string) bool { return p == "" }); len(problems) > 0 {
		t.Errorf("%d of %d entities do not have the balance %d: %s", len(problems), len(keys), balance, problems[0])
	}
}

// awaitCopies waits until the nodes together hold that many entities, owned or not.
func (h *harness) awaitCopies(t *testing.T, c *sim.Cluster, want int) {
	t.Helper()
	c.Eventually(t, 10*time.Second, func() error {
		copies := 0
		for i := range c.Len() {
			copies += metric(c.Node(i), "")
		}
		if copies != want {
			return fmt.Errorf("%d copies of %d entities", copies, want)
		}
		return nil
	})
}

// freezeUntilDead pauses the last of three nodes for 12 s, runs f once the others have declared it
// dead, and waits until it is a member again.
func freezeUntilDead(t *testing.T, c *sim.Cluster, f func()) {
	t.Helper()
	c.Pause(2)
	resume := time.After(12 * time.Second)
	c.MustConverge(t, 10*time.Second)
	f()
	<-resume
	c.Resume(2)
	c.MustConverge(t, time.Minute)
}

// noConflicts is an option that fails the test at any conflict.
func noConflicts(t *testing.T) entity.Option {
	return entity.Merge(func(key string, newer, older *Account) *Account {
		t.Errorf("entity %s has a conflict between the balances %d and %d", key, newer.Balance, older.Balance)
		return newer
	})
}

// An entity that was only read on another node during a false death has no conflict.
func TestHandoffAfterFalseDeath(t *testing.T) {
	t.Parallel()
	for name, reads := range map[string]int{"no calls": 0, "reads": 100} {
		t.Run(name, func(t *testing.T) {
			h := newHarness(t, noConflicts(t))
			cfg := h.simulation(3)
			cfg.Profile = membership.Local
			testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
				keys := h.fundedKeys(t, c.Node(2), 200)
				freezeUntilDead(t, c, func() { h.wantBalances(t, c.Node(0), keys[:reads], 0) })
				time.Sleep(5 * time.Second)
				if err := c.Stop(2); err != nil {
					t.Error(err)
				}
				h.wantBalances(t, c.Node(0), keys, 5)
				h.awaitCopies(t, c, len(keys))
			})
		})
	}
}

func TestHandoffMergesWritesDuringFalseDeath(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	var conflicts []string
	h := newHarness(t, entity.Merge(func(key string, newer, older *Account) *Account {
		if newer.Balance != 1 || older.Balance != 5 {
			t.Errorf("entity %s: the newer copy has %d and the older %d; want 1 and 5", key, newer.Balance, older.Balance)
		}
		mu.Lock()
		defer mu.Unlock()
		conflicts = append(conflicts, key)
		return &Account{Balance: newer.Balance + older.Balance}
	}))
	cfg := h.simulation(3)
	cfg.Profile = membership.Local
	testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		keys := h.fundedKeys(t, c.Node(2), 200)
		written, untouched := keys[:100], keys[100:]
		freezeUntilDead(t, c, func() {
			for _, key := range written {
				h.deposit(c.Node(0), key, 1)
			}
		})
		h.awaitCopies(t, c, len(keys))
		check := func() {
			h.wantBalances(t, c.Node(0), written, 6)
			h.wantBalances(t, c.Node(0), untouched, 5)
		}
		check()
		if err := c.Stop(2); err != nil { // a stale copy on another node would reappear now
			t.Error(err)
		}
		check()
		mu.Lock()
		defer mu.Unlock()
		if slices.Sort(conflicts); !slices.Equal(conflicts, slices.Sorted(slices.Values(written))) {
			t.Errorf("conflicts of %v; want one for each of %v", conflicts, written)
		}
	})
}

// The pause is too short for a false death, so calls wait for the state.
func TestHandoffWaitsForPausedOwner(t *testing.T) {
	t.Parallel()
	h := newHarness(t, noConflicts(t))
	testsim.Test(t, h.simulation(3), func(t *testing.T, c *sim.Cluster) {
		var keys []string
		for i := range 3 {
			keys = append(keys, h.fundedKeys(t, c.Node(i), 200)...)
		}
		c.Pause(2)
		time.AfterFunc(2*time.Second, func() { c.Resume(2) })
		if _, err := c.Add(); err != nil {
			t.Fatal(err)
		}
		for c.Member(2).Paused() && c.Node(0).TableOf("account").Len() < 4 {
			time.Sleep(10 * time.Millisecond)
		}
		if !c.Member(2).Paused() {
			t.Fatal("the new node did not join during the pause")
		}
		h.wantBalances(t, c.Node(0), keys, 5)
		c.MustConverge(t, time.Minute)
		h.wantBalances(t, c.Node(0), keys, 5)
		h.awaitCopies(t, c, len(keys))
	})
}

// joinNode adds a node and waits until all nodes route to it.
func joinNode(t *testing.T, c *sim.Cluster) {
	t.Helper()
	if _, err := c.Add(); err != nil {
		t.Fatal(err)
	}
	c.MustConverge(t, time.Minute)
}

func stopSecondNode(t *testing.T, c *sim.Cluster) {
	t.Helper()
	if err := c.Stop(1); err != nil {
		t.Error(err)
	}
}

// The change of a call that failed may be lost. The rest of the state may not.
func TestHandoffWaitsForHandlerThatIgnoresContext(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		move    func(*testing.T, *sim.Cluster)
		handler time.Duration
	}{
		"leave":              {stopSecondNode, 9 * time.Second},
		"join":               {joinNode, 9 * time.Second},
		"join, for a minute": {joinNode, time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHarness(t, noConflicts(t))
			h.actions["slow"] = func(_ *entity.Context, _ *node.Node, a *Account) (string, error) {
				<-time.After(test.handler)
				a.Balance++
				return "", nil
			}
			testsim.Test(t, h.simulation(2), func(t *testing.T, c *sim.Cluster) {
				keys := h.fundedKeys(t, c.Node(1), 30)
				errs := make([]error, len(keys))
				var calls sync.WaitGroup
				for i, key := range keys {
					calls.Go(func() { _, errs[i] = h.do.Call(t.Context(), c.Node(0), key, new("slow"), rpc.Timeout(2*time.Minute)) })
				}
				time.Sleep(100 * time.Millisecond)
				test.move(t, c)
				calls.Wait()
				for i, key := range keys {
					if got := h.act(t, c.Node(0), key, "read"); got != "6" && (got != "5" || errs[i] == nil) {
						t.Errorf("entity %s has %s after a call that returned %v", key, got, errs[i])
					}
				}
				h.awaitCopies(t, c, len(keys))
			})
		})
	}
}

// withLargeState runs f on two nodes. The second has 1.5 MiB of entities, and sends 16 KiB/s to each
// other node.
func withLargeState(t *testing.T, drainTimeout time.Duration, f func(t *testing.T, h *harness, c *sim.Cluster, keys []string)) {
	h := newHarness(t, noConflicts(t))
	random := rand.NewChaCha8([32]byte{})
	h.actions["grow"] = func(_ *entity.Context, _ *node.Node, a *Account) (string, error) {
		incompressible := make([]byte, 16<<10)
		_, err := random.Read(incompressible)
		a.Log[string(incompressible)] = 1
		return "", err
	}
	cfg := h.simulation(2)
	cfg.Node = func(_ int, cfg *node.Config) { cfg.Limits.DrainTimeout = drainTimeout }
	testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		keys := h.fundedKeys(t, c.Node(1), 96)
		for _, key := range keys {
			h.act(t, c.Node(1), key, "grow")
		}
		c.Change([]int{1}, nil, func(link *sim.Link) { link.Bandwidth = 16 << 10 })
		f(t, h, c, keys)
	})
}

func TestHandoffOfLargeStateArrivesLate(t *testing.T) {
	t.Parallel()
	for name, move := range map[string]func(*testing.T, *sim.Cluster){"join": joinNode, "leave": stopSecondNode} {
		t.Run(name, func(t *testing.T) {
			withLargeState(t, 5*time.Minute, func(t *testing.T, h *harness, c *sim.Cluster, keys []string) {
				began := time.Now()
				move(t, c)
				h.wantBalances(t, c.Node(0), keys, 5)
				if took := time.Since(began); !t.Failed() && took < 15*time.Second {
					t.Errorf("the handoff took only %v; the test needs more state", took)
				}
				h.awaitCopies(t, c, len(keys))
			})
		})
	}
}

func TestStopFailsIfLargeStateStaysBehind(t *testing.T) {
	t.Parallel()
	withLargeState(t, node.DefaultDrainTimeout, func(t *testing.T, _ *harness, c *sim.Cluster, _ []string) {
		if err := c.Stop(1); err == nil {
			t.Error("Stop returned nil")
		}
	})
}
