package node

import (
	"fmt"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/rpc"
)

// These tests assert in virtual time what the process tests only measure.

func TestTwentyNodesAgreeSoonAfterAJoin(t *testing.T) {
	t.Parallel()
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		l.edit = func(cfg *Config) { cfg.Seeds = cfg.Seeds[:min(len(cfg.Seeds), 1)] }
		for i := range 19 {
			l.start(fmt.Sprint("n", i))
		}
		l.Agree()
		began := time.Now()
		l.start("last")
		l.Agree()
		if took := time.Since(began); took > 2*time.Second {
			t.Errorf("they agree %v after the join", took)
		}
	})
}

func TestFailedOwnerDelaysCallsBriefly(t *testing.T) {
	for name, fault := range map[string]struct {
		inject func(*harness)
		limit  time.Duration
	}{
		"crash":  {func(l *harness) { l.Crash("b") }, 100 * time.Millisecond},
		"freeze": {func(l *harness) { l.Freeze("b") }, time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Run(t, func(t *testing.T) {
				l := newHarness(t)
				l.silence = true
				a := l.cluster("a", "b", "c", "d", "e")[0]
				key := rpc.Key(keysOwned(a, 1, "b", "c")[0])
				if _, err := safe.Call(t.Context(), a, &job{}, key); err != nil {
					t.Fatal(err)
				}
				fault.inject(l)
				// The calls continue until gossip has removed the owner.
				for ; a.ClusterTable().Has("b"); time.Sleep(10 * time.Millisecond) {
					began := time.Now()
					_, err := safe.Call(t.Context(), a, &job{}, key)
					if took := time.Since(began); err != nil || took > fault.limit {
						t.Fatalf("%v after %v, want an answer within %v", err, took, fault.limit)
					}
				}
			})
		})
	}
}
