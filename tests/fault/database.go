//go:build process && linux

package fault

import (
	"context"
	"fmt"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/tests/fixture"
)

// cutDatabase completes a rule with each port of the database. If only the replies are dropped, commits succeed, but
// the victim does not learn it.
func cutDatabase(rule string) func(Target) func() {
	return func(t Target) func() {
		var rules []string
		for _, port := range t.Store.Ports {
			rules = append(rules, rule+port)
		}
		return t.Victim.Host.Drop(rules...)
	}
}

func restartDatabase(t Target) func() {
	if t.Rand.IntN(2) == 0 {
		t.Store.Postgres.Kill()
	} else {
		t.Store.Postgres.Stop()
	}
	t.Store.Postgres.Start()
	return nothingToRepair
}

// jumpDatabaseClock spares the nodes, because a Go program reads the kernel's wall clock, which all namespaces share.
func jumpDatabaseClock(t Target) func() {
	t.Store.SetClock(fmt.Sprintf("%+.3f", t.Amount.Seconds()))
	return func() { t.Store.SetClock("+0") }
}

func killRouter(t Target) func() {
	server := t.Store.Shards.RandomRouter(t.Rand)
	server.Kill()
	return server.Start
}

func killPrimary(t Target) func() {
	server := t.Store.Shards.FirstShardPrimary()
	server.Kill()
	return server.Start
}

// moveChunk moves a random range of entities, which blocks its shard's commits for seconds. It lasts until a move has
// succeeded.
func moveChunk(t Target) func() {
	hash := int64(t.Rand.Uint64())
	ctx, mover, _ := fixture.Background(t.T)
	mover.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, 2*testkit.Timeout)
		defer cancel()
		for {
			err := t.Store.Shards.MoveChunk(ctx, "meshnode", "records", hash)
			if err == nil {
				return
			}
			if !pause.Sleep(ctx, time.Second) {
				t.T.Errorf("the chunk does not move: %v", err)
				return
			}
		}
	})
	return mover.Wait
}
