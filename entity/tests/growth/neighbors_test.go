//go:build process && linux

package growth

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/gateway/entityclient/entityrpc"
	"github.com/meshnode/meshnode/tests/fixture"
)

// medianWrite writes ten times a second, for longer than a round of checks.
func (s *site) medianWrite() time.Duration {
	var took []time.Duration
	for tick := time.Tick(100 * time.Millisecond); len(took) < 60; <-tick {
		s.serial++
		began := time.Now()
		s.call("note.Write", fmt.Sprint("writer/", s.serial))
		took = append(took, time.Since(began))
	}
	slices.Sort(took)
	return took[len(took)/2]
}

func TestWritesRerunNoOtherTenantsPages(t *testing.T) {
	// The periodic checks of these watches read the whole index, and can keep a CPU core busy. With three stores at once,
	// they time out, and the pages are evaluated again.
	var oneStoreAtATime sync.Mutex
	onEachStore(t, func(s *site) {
		const tenants = 100
		for i := range 10 * tenants {
			s.call("note.Write", fmt.Sprint(i%tenants, "/", i))
		}
		oneStoreAtATime.Lock()
		defer oneStoreAtATime.Unlock()
		for range 3 {
			alone := s.medianWrite()
			ctx, stop := context.WithCancel(s.T.Context())
			for i := range tenants {
				s.watch(ctx, entityrpc.FindRequest{Index: "changed", KeyPrefix: fmt.Sprint(i, "/"), Reverse: true, Limit: 20})
			}
			before := s.metric("meshnode_entities_watch_evaluations_total")
			watched := s.medianWrite()
			if reruns := s.metric("meshnode_entities_watch_evaluations_total") - before; reruns > tenants || before == 0 {
				s.T.Errorf("%d evaluations, after %d", reruns, before)
			}
			stop()
			s.T.Logf("a write takes %v alone, and %.2f times that beside the watches", alone, float64(watched)/float64(alone))
		}
	})
}

func TestMigrationFollowsItsRateAndOtherwiseRunsFast(t *testing.T) {
	onEachStore(t, func(s *site) {
		const entities = 10_000
		var lines []byte
		for i := range entities {
			lines = fmt.Appendf(lines, `{"key":"t/%d","schema":1,"state":{"tenant":"t","changed":1}}`+"\n", i)
		}
		file := filepath.Join(s.T.TempDir(), "notes.jsonl")
		fixture.Must(s.T, os.WriteFile(file, lines, 0o600))
		began := time.Now()
		s.Node(0).MustRun("entity import note " + file)
		imported := time.Since(began)
		for schema := 2; schema <= 4; schema++ {
			for _, n := range s.Nodes() {
				n.Terminate()
				n.Env = []string{fmt.Sprint("SCHEMA=", schema)}
				n.Start()
				s.Settle("note")
			}
			slow := fixture.Spawn(s.T, "migrate", fixture.Meshnode(s.T), "entity", "migrate", "note", "--rate", "10", "--addr", s.Node(0).Addr)
			s.Node(0).Await("entity status", 0, "at most 10 per second, about 1") // some 17 minutes
			began = time.Now()
			if out := s.Node(0).MustRun("entity migrate note --rate 0"); !strings.Contains(out, "10,000 converted") || slow.Wait() != 0 {
				s.T.Error(out)
			}
			s.T.Logf("an import takes %v; a migration has %.2f of its speed", imported, float64(imported)/float64(time.Since(began)))
		}
	})
}
