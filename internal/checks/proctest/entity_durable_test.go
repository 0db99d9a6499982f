//go:build process

package proctest

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/outbox"
)

// openBox opens an outbox for the test's own node. Call it before that node starts.
func (c *counterCluster) openBox() {
	box, err := outbox.Open(c.t.TempDir(), outbox.Config{})
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { c.n.Close(); _ = box.Close() })
	if err := box.Start(c.n); err != nil {
		c.t.Fatal(err)
	}
	c.box = box
}

// Members with durable entities are killed and restarted on their data directories. No durable call
// fails, and each is applied once.
func TestEntityDurable(t *testing.T) {
	c := startCounterCluster(t, "-data", t.TempDir())
	stop, began := make(chan struct{}), time.Now()
	var load sync.WaitGroup
	load.Go(func() { c.run(stop) })
	endLoad := sync.OnceFunc(func() { close(stop); load.Wait() })
	defer endLoad()
	kills := int(envUint("ENTITY_KILLS", 6))
	for range kills {
		want := c.calls.Load() + entityRate
		eventually(t, time.Minute, func() bool { return c.calls.Load() >= want },
			func() string { return fmt.Sprintf("%d calls have ended; want %d", c.calls.Load(), want) })
		victim := c.members[1]
		c.members = slices.Delete(c.members, 1, 2)
		victim.kill()
		again := c.add(victim.name, victim.addr, c.members[0].addr)
		eventually(t, time.Minute, func() bool { return strings.Contains(again.log.String(), `"message":"ready"`) }, again.log.String)
	}
	endLoad()
	calls, took := c.calls.Load(), time.Since(began)
	c.all(func(i int) {
		if c.counts[i].Load() > 0 {
			c.bump(i, 0)
		}
	})
	t.Logf("%d kills of durable entities: %d calls, %.0f a second, %d failed, %d lost or doubled",
		kills, calls, float64(calls)/took.Seconds(), c.failed.Load(), c.wrong.Load())
	if c.failed.Load() > 0 {
		t.Error("calls failed")
	}
}
