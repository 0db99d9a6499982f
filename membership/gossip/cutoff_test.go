package membership

import (
	"net/netip"
	"testing"
	"time"
)

// A node suspects another one just before it is cut off or frozen. The refutation does not reach
// it, so it takes the other one for dead. When it is back, it must not make its cluster believe
// that. If the other one did end, all notice.
func TestCutOffSpreadsNoDeaths(t *testing.T) {
	for name, ends := range map[string]bool{"alive": false, "dead": true} {
		t.Run(name, func(t *testing.T) {
			virtual(t, func(t *testing.T, h *harness) {
				nodes, names := startMany(h, Local, 5)
				lone, victim := nodes[0], nodes[4]
				h.cut(func(a, _ netip.AddrPort) bool { return a == lone.addr })
				lone.Suspect(names[4], victim.cfg.Meta.Boot)
				eventually(t, time.Minute, "the lone node takes the other one for dead", func() bool {
					_, live := lone.roster.get(names[4])
					return !live
				})
				if ends {
					victim.crash()
					h.cut(nil)
					agree(t, Local.DetectionTime(5), nodes[:4], names[:4]...)
					return
				}
				h.cut(nil)
				for end := time.Now().Add(5 * time.Second); time.Now().Before(end); h.pass(100 * time.Microsecond) {
					for _, n := range nodes[1:] {
						if _, live := n.roster.get(names[4]); !live {
							t.Fatalf("%s takes %s for dead", n.cfg.Name, names[4])
						}
					}
				}
				agree(t, 10*time.Second, nodes, names...)
			})
		})
	}
}
