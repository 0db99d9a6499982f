package membership

import (
	"net/netip"
	"strings"
	"testing"
	"time"
)

// A node without seeds starts at an address that a running cluster has as a seed, or remembers from
// an earlier run. It hears of that cluster while it listens.
func TestAbsenteeIsLedBack(t *testing.T) {
	for _, as := range []string{"seed", "known peer"} {
		for _, away := range []time.Duration{time.Second, 2 * time.Minute} {
			virtual(t, func(t *testing.T, h *harness) {
				gone := h.open(h.config("c"), netip.AddrPort{})
				gone.crash()
				nodes, _ := startMany(h, LAN, 1)
				cfg := h.config("b", nodes[0].seed())
				if cfg.Profile = LAN; as == "seed" {
					cfg.Join.Seeds = append(cfg.Join.Seeds, gone.seed())
				} else {
					cfg.Join.KnownPeers = []KnownPeer{gone.known()}
				}
				h.startConfig(cfg)
				h.pass(away)
				cfg = h.config("c")
				cfg.Profile, cfg.Join.Bootstrap = LAN, false
				c := h.open(cfg, gone.addr)
				if c.mustJoin(); strings.Contains(c.logs.String(), "founds the cluster") {
					t.Errorf("a %s that was away for %v:\n%s", as, away, c.logs)
				}
			})
		}
	}
}

// Another node that begins a cluster at the address of a known peer is left alone.
func TestStrangerAtAbsentee(t *testing.T) {
	virtual(t, func(t *testing.T, h *harness) {
		gone := h.open(h.config("c"), netip.AddrPort{})
		gone.crash()
		a := h.start("a")
		cfg := h.config("b", a.seed())
		cfg.Join.KnownPeers = []KnownPeer{gone.known()}
		b := h.startConfig(cfg)
		stranger := h.open(h.config("x"), gone.addr)
		stranger.mustJoin()
		h.pass(20 * time.Second)
		agree(t, 0, []*testNode{a, b}, "a", "b")
		agree(t, 0, []*testNode{stranger}, "x")
	})
}
