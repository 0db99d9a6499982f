package membership

import (
	"slices"
	"testing"
	"time"
)

// All members hear of a change long before the next round of gossip.
func TestChangeIsSentAtOnce(t *testing.T) {
	virtual(t, func(t *testing.T, h *harness) {
		nodes, names := startMany(h, WAN, 8)
		for _, state := range []State{StateStandby, StateServing, StateDraining} {
			if err := nodes[3].SetState(state); err != nil {
				t.Fatal(err)
			}
			eventually(t, 50*time.Millisecond, "all members know that one is "+state.String(), func() bool {
				return !slices.ContainsFunc(nodes, func(n *testNode) bool {
					m, _ := n.roster.get(names[3])
					return m.State != state
				})
			})
		}
	})
}
