//go:build process && linux

package faults

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/tests/entityfixture"
	"github.com/meshnode/meshnode/entity/tests/workload"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/tests/fixture"
)

// A message whose handler exits its process becomes a dead letter after a few crashes. The
// calls that are sent meanwhile are applied once, including those behind it on the same key.
func TestStorePoisonCall(t *testing.T) { checkPoisonCall(t, fixture.Builtin) }

func checkPoisonCall(t *testing.T, where fixture.Store) {
	t.Parallel()
	c := workload.StartEntityWorkers(t, 3, 0, fixture.Config{Store: where, MayExit: true})
	ctx, cancel := context.WithTimeout(t.Context(), 2*testkit.Timeout)
	defer cancel()
	began := time.Now()
	poison, err := poisonLog.Send(ctx, c.Local, nil, rpc.Key("log-0"), rpc.IdempotencyKey("poison"))
	if err != nil {
		t.Fatal(err)
	}
	const keys = 20
	var innocent, crashes int
	isDead := func() bool { dead, _ := c.Messages(store.Dead); return len(dead) > 0 } // a crash may take the store's majority
	for tick := time.Tick(50 * time.Millisecond); !isDead() || innocent < keys; <-tick {
		if crashes += restartPoisoned(c); ctx.Err() != nil {
			t.Fatalf("no dead letter after %d crashes", crashes)
		}
		for range 2 { // after an error, the same id is sent again
			attempt, cancel := context.WithTimeout(ctx, time.Second)
			_, err := workload.AppendLog.Send(attempt, c.Local, &workload.LogEntry{ID: uint64(innocent)}, rpc.Key(fmt.Sprint("log-", innocent%keys)), rpc.IdempotencyKey(fmt.Sprint(innocent)))
			cancel()
			if err == nil {
				innocent++
			}
		}
	}
	t.Logf("a dead letter after %d crashes and %.1f s", crashes, time.Since(began).Seconds())
	testkit.EventuallyWithReason(t, testkit.Timeout, func() bool { crashes += restartPoisoned(c); err = c.Undelivered(); return err == nil },
		func() string { return err.Error() })
	if _, err := poisonLog.Await(ctx, c.Local, poison); rpc.CodeOf(err) != rpc.Internal || !strings.Contains(err.Error(), "a process exited") {
		t.Errorf("the poison call's outcome is %v", err)
	}
	if dead := len(c.DeadLetters()); dead != 1 || crashes < 3 || crashes > 8 {
		t.Errorf("%d dead letters after %d crashes; want 1 after 3 to 8", dead, crashes)
	}
	for i := range innocent {
		if length, err := workload.AppendLog.Await(ctx, c.Local, fmt.Sprint(i)); err != nil || *length != i/keys+1 {
			t.Fatalf("call %d of %d: length %v, %v; want %d", i, innocent, length, err, i/keys+1)
		}
	}
}

// poisonLog makes an entity worker exit with poisonStatus.
var poisonLog = rpc.NewMethod[struct{}, struct{}]("log.Poison")

const poisonStatus = 42

// restartPoisoned restarts the nodes that have exited, and returns how many.
func restartPoisoned(c *entityfixture.Cluster) (restarted int) {
	for _, n := range c.Nodes() {
		if !n.HasExited() {
			continue
		}
		if status := n.Wait(); status != poisonStatus {
			c.T.Fatalf("%s exited with status %d", n.Name, status)
		}
		n.Start()
		restarted++
	}
	return restarted
}
