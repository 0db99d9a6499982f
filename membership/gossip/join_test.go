package gossip

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/membership/member"
)

// joinError tries to join for a while and returns the error, which must occur.
func (n *testNode) joinError(timeout time.Duration) error {
	n.harness.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	err := n.Join(ctx)
	if err == nil {
		n.harness.t.Fatalf("%s could join", n.cfg.Name)
	}
	return err
}

func TestPermanentJoinErrors(t *testing.T) {
	t.Parallel()
	key := make([]byte, 32)
	for _, tt := range []struct {
		name string
		edit func(*Config)
		want error
		text string // of the error
	}{
		{"cluster", func(c *Config) { c.Cluster = "other" }, member.ErrClusterMismatch, ""},
		{"key", func(c *Config) { c.GossipKey = key }, member.ErrGossipKeyMismatch, ""},
		{"params", func(c *Config) { c.Meta.Params.Partitions = 64 }, member.ErrParamsMismatch, "16384 partitions, this node 64"},
		{"slack", func(c *Config) { c.Meta.Params.SlackPermille = 7 }, member.ErrParamsMismatch, "a slack of 50‰, this node 7‰"},
		{"protocol", func(c *Config) { c.Meta.Protocol = 9 }, member.ErrProtocolMismatch, "speaks protocol 1, this node protocol 9"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			virtual(t, func(t *testing.T, h *harness) {
				a := h.start("a")
				b := h.start("b", a.seed())
				waitMembers(t, 3*time.Second, []*testNode{a, b}, "a", "b")
				cfg := h.config("c", a.seed(), b.seed())
				tt.edit(&cfg)
				c := h.open(cfg, netip.AddrPort{})
				err := c.joinError(10 * time.Second)
				if !errors.Is(err, tt.want) || errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), tt.text) {
					t.Fatalf("got %v, want %v early", err, tt.want)
				}
				var seeds interface{ Unwrap() []error }
				if !errors.As(err, &seeds) || len(seeds.Unwrap()) != 2 {
					t.Errorf("want a reason for each seed, got %v", err)
				}
				if n := strings.Count(c.logs.String(), `"level":"error"`); n != 2 {
					t.Errorf("want one error line per seed, got %d:\n%s", n, c.logs)
				}
				if strings.Contains(c.logs.String(), "retrying") {
					t.Errorf("it has given up, and says that it tries again:\n%s", c.logs)
				}
				if names := a.Snapshot().Names(); !slices.Equal(names, []string{"a", "b"}) {
					t.Errorf("a sees %v", names)
				}
				if c.Joined() {
					t.Error("it says that it has joined")
				}
			})
		})
	}
}

// The push/pull detects a key mismatch that the mesh protocol's handshake does not report.
func TestGossipKeyMismatchOnTheStream(t *testing.T) {
	t.Parallel()
	keys := map[string][]byte{"none": nil, "one": []byte("0123456789abcdef"), "two": []byte("fedcba9876543210")}
	virtual(t, func(t *testing.T, h *harness) {
		for mine, key := range keys {
			cfg := h.config("a-" + mine)
			cfg.GossipKey = key
			n := h.startConfig(cfg)
			for theirs, other := range keys {
				cfg := h.config("b-" + theirs)
				cfg.GossipKey = other
				m := h.startConfig(cfg)
				_, err := m.list.RemoteState(t.Context(), n.addr)
				if same := mine == theirs; same != (err == nil) || !same && !errors.Is(err, member.ErrGossipKeyMismatch) {
					t.Errorf("key %q asked by key %q: %v", mine, theirs, err)
				}
			}
		}
	})
}

func TestOneGoodSeedIsEnough(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		a := h.start("a")
		cfg := h.config("other")
		cfg.Cluster = "other"
		foreign := h.startConfig(cfg)
		b := h.start("b", foreign.seed(), "127.0.0.1:1", "nowhere.example:7101", a.seed())
		waitMembers(t, 3*time.Second, []*testNode{a, b}, "a", "b")
	})
}

func TestJoinWaitsForItsSeed(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		gone := h.open(h.config("a"), netip.AddrPort{})
		gone.crash()
		b := h.open(h.config("b", gone.seed()), netip.AddrPort{})
		err := b.joinError(200 * time.Millisecond)
		if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "connection refused") {
			t.Errorf("got %v", err)
		}
		if strings.Contains(err.Error(), "\n") {
			t.Errorf("more than one line: %q", err)
		}
		if b.Joined() {
			t.Error("b says that it has joined")
		}
		// Join keeps retrying after its context is done.
		a := h.open(h.config("a"), gone.addr)
		a.mustJoin()
		testkit.Eventually(t, 5*time.Second, "b has joined", b.Joined)
		waitMembers(t, 3*time.Second, []*testNode{a, b}, "a", "b")
		if n := strings.Count(b.logs.String(), "connection refused"); n != 1 {
			t.Errorf("failed rounds fill the log with %d lines", n)
		}
		b.mustJoin() // at once
	})
}

func TestOwnSeedBootstraps(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		probe := h.open(h.config("a"), netip.AddrPort{})
		probe.crash()
		h.setHost("mesh.internal", probe.addr.Addr())
		h.setHost("localhost", netip.MustParseAddr("::1"), probe.addr.Addr()) // nobody listens on ::1
		cfg := h.config("a", probe.seed(), "dns+mesh.internal:"+portOf(probe), "localhost:"+portOf(probe))
		a := h.open(cfg, probe.addr)
		a.mustJoin()
		b := h.start("b", cfg.Join.Seeds...)
		waitMembers(t, 3*time.Second, []*testNode{a, b}, "a", "b")
	})
}

func portOf(n *testNode) string {
	_, port, _ := strings.Cut(n.seed(), ":")
	return port
}

func TestSeedsAreResolvedOnEachTry(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		b := h.open(h.config("b", "dns+mesh.internal:7"), netip.AddrPort{})
		if err := b.joinError(150 * time.Millisecond); !strings.Contains(err.Error(), "no such host") {
			t.Errorf("got %v", err)
		}
		b.crash()

		// All addresses of a name are tried, with and without dns+.
		a := h.start("a")
		for i, prefix := range []string{"dns+", ""} {
			c := h.open(h.config("c"+prefix, prefix+"mesh.internal:"+portOf(a)), netip.AddrPort{})
			h.setHost("mesh.internal", netip.MustParseAddr("10.0.0.9"))
			if err := c.joinError(200 * time.Millisecond); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("got %v", err)
			}
			h.setHost("mesh.internal", netip.MustParseAddr("10.0.0.9"), netip.MustParseAddr("::ffff:10.0.0.1"))
			c.mustJoin()
			if got := c.Snapshot().Names(); len(got) != i+2 {
				t.Errorf("%v", got)
			}
		}
	})
}

func TestNewValidatesConfig(t *testing.T) {
	h := newHarness(t)
	listener, packets := listen(t)
	defer listener.Close()
	defer packets.Close()
	good := h.config("a")
	good.Network, good.Packets, good.Advertise = testNetwork{}, packets, netip.MustParseAddrPort("127.0.0.1:7101")
	good.Identify = (&testNode{}).identify
	if _, err := New(good); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		name string
		edit func(*Config)
		want error
		text string
	}{
		{"no name", func(c *Config) { c.Name = "" }, member.ErrConfig, "node name"},
		{"long name", func(c *Config) { c.Name = strings.Repeat("n", 129) }, member.ErrConfig, "128 bytes"},
		{"slash", func(c *Config) { c.Name = "a/b" }, member.ErrConfig, "slashes"},
		{"space", func(c *Config) { c.Name = "a b" }, member.ErrConfig, "spaces"},
		{"no cluster", func(c *Config) { c.Cluster = "" }, member.ErrConfig, "cluster name"},
		{"no address", func(c *Config) { c.Advertise = netip.AddrPort{} }, member.ErrConfig, "advertised"},
		{"any address", func(c *Config) { c.Advertise = netip.MustParseAddrPort("0.0.0.0:7101") }, member.ErrConfig, "advertised"},
		{"no boot", func(c *Config) { c.Meta.Boot = 0 }, member.ErrConfig, "boot"},
		{"profile", func(c *Config) { c.Profile = 9 }, member.ErrConfig, "profile"},
		{"key", func(c *Config) { c.GossipKey = []byte("short") }, member.ErrKey, "5 bytes, want 16, 24 or 32"},
		{"seed", func(c *Config) { c.Join.Seeds = []string{"a:1", "b"} }, member.ErrSeed, `"b": missing port, want host:port`},
		{"weight", func(c *Config) { c.Meta.Weight = 1e9 }, member.ErrBadMeta, "weight"},
		{"zone", func(c *Config) { c.Meta.Zone = "a\nb" }, member.ErrBadMeta, "zone"},
		{"large", func(c *Config) { c.Meta.Zone = strings.Repeat("z", 500) }, member.ErrMetaTooLarge, "the zone is 500 bytes; the limit is 128"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			cfg := good
			tt.edit(&cfg)
			_, err := New(cfg)
			if !errors.Is(err, tt.want) || !strings.Contains(err.Error(), tt.text) {
				t.Errorf("got %v", err)
			}
		})
	}
}

// Two seeds restart at other addresses and must wait until the cluster has detected their crashes.
// They do not join each other meanwhile, which would form a second cluster.
func TestWaitingNodesDoNotJoinEachOther(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		nodes, names := startMany(h, LAN, 5)
		h.mu.Lock()
		h.blackhole = func(netip.AddrPort) bool { return true } // nobody refuses a dial to a former address
		h.mu.Unlock()
		seeds := []string{nodes[0].seed()}
		joined := make(chan error, 2)
		for i := 1; i <= 2; i++ {
			nodes[i].crash()
			cfg := h.lanConfig(names[i], seeds...)
			cfg.Meta.State = member.StateJoining
			n := h.open(cfg, netip.AddrPort{})
			nodes[i], seeds = n, append(seeds, n.seed())
			go func() {
				err := n.Join(t.Context())
				if _, ok := n.Snapshot().Find(names[0]); err == nil && !ok {
					err = fmt.Errorf("%s joined without the cluster:\n%s", names[i], n.logs)
				}
				joined <- err
			}()
			h.sleep(time.Second)
		}
		for range 2 {
			if err := <-joined; err != nil {
				t.Error(err)
			}
		}
		waitMembers(t, 10*time.Second, nodes, names...)
	})
}
