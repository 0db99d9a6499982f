package gossip

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
)

// A member that is repeatedly partitioned gets a hold-down when it returns. The others do not, nor
// does anyone after a split into halves.
func TestFlappingMemberIsDamped(t *testing.T) {
	t.Parallel()
	for _, p := range testkit.Size([]Profile{LAN}, []Profile{Local, LAN}) {
		for _, cutOff := range []int{1, 3} {
			t.Run(fmt.Sprintf("%v-%d", p, cutOff), func(t *testing.T) {
				virtual(t, func(t *testing.T, h *harness) {
					nodes, names := startMany(h, p, 6)
					side := map[netip.AddrPort]bool{}
					for _, n := range nodes[:cutOff] {
						side[n.addr] = true
					}
					h.sleep(timingOf(p).DeadRetention)
					for range 3 {
						h.cut(func(a, b netip.AddrPort) bool { return side[a] != side[b] })
						waitMembers(t, 3*p.DetectionTime(6), nodes[cutOff:], names[cutOff:]...)
						waitMembers(t, 3*p.DetectionTime(6), nodes[:cutOff], names[:cutOff]...)
						h.sleep(timingOf(p).DeadRetention)
						h.cut(nil)
						waitMembers(t, 20*timingOf(p).HealInterval, nodes, names...)
					}
					for i, n := range nodes {
						damped := time.Until(n.DampedUntil()) > 0
						if want := cutOff == 1 && i == 0; damped != want {
							t.Errorf("%s: damped %v; want %v", n.cfg.Name, damped, want)
						}
					}
				})
			})
		}
	}
}
