package builtin_test

import (
	"fmt"
	"testing"
	"time"
)

// The leader keeps entries for a silent replica only within its share of the memory limit. The replica
// then catches up from a snapshot.
func TestRetainedEntriesFollowTheMemoryLimit(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		const (
			limit      = 64 << 20
			stateBytes = 100 << 10
		)
		c.realLimits = true
		c.memory = limit
		voters := c.create("a", "b", "c")
		leader := voters[0]
		c.crash(voters[2])
		time.Sleep(10 * time.Second)

		var peak float64
		for i := range limit / 3 / stateBytes {
			if err := c.put(leader, fmt.Sprint(i%10), stateBytes); err != nil {
				t.Fatal(err)
			}
			time.Sleep(20 * time.Millisecond)
			if i%10 == 0 {
				peak = max(peak, c.nodeMetric(leader, `meshnode_memory_used_bytes{consumer="store"}`))
			}
		}
		if peak < limit/16 || peak > limit/4 {
			t.Errorf("the leader's store had %.0f bytes; want a part of its share of %d", peak, limit/4)
		}

		c.start(voters[2])
		c.awaitHealthy()
		c.verify(voters[2])
	})
}
