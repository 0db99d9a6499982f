package node

import (
	"errors"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
)

// A node refuses to start with an address at which nobody can reach it.
func TestUnusableAdvertiseAddrIsRejected(t *testing.T) {
	for _, text := range []string{
		"255.255.255.255:7101", "0.0.0.0:7101", "[::]:7101", "224.0.0.1:7101", "240.0.0.1:7101", "[ff02::1]:7101",
		"[fe80::1%eth0]:7101", ":7101", "10.0.0.1",
	} {
		if _, err := New(Config{Name: "a", Advertise: text}); !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), "advertise address") {
			t.Errorf("%s: %v", text, err)
		}
	}
}

// A node that cannot join because of its address reports that as its reason for not being ready.
func TestReadinessReportsRejectedAddr(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		l.start("a")
		cfg := l.config("b")
		cfg.Advertise = "10.0.9.9:7101"
		b := l.build(cfg)
		go func() { _ = b.Start(t.Context()) }()
		testkit.EventuallyNoError(t, waitTimeout, "the reason", func() error {
			if _, why := b.Ready(); !strings.Contains(why, cfg.Advertise) {
				return errors.New(why)
			}
			return nil
		})
	})
}
