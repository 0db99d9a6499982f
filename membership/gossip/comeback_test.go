package membership

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
)

// The first node, which has no seeds, is killed and restarted unchanged. The others may still list
// it as live, have noticed its end, or have seen it leave. It finds them, and is never ready alone.
func TestFirstComesBack(t *testing.T) {
	key, long := make([]byte, 32), testkit.Size(2*time.Minute, 10*time.Minute)
	for _, tt := range []struct {
		name  string
		nodes int
		key   []byte
		leave bool
		self  bool // its only seed is itself
		noUDP bool
		away  time.Duration
	}{
		{"at once", 3, nil, false, false, false, 0},
		{"at once, its own seed", 3, nil, false, true, false, 0},
		{"at once, of five", 5, nil, false, false, false, 0},
		{"at once, encrypted", 3, key, false, false, false, 0},
		{"while it is suspected", 5, nil, false, false, false, 5 * time.Second},
		{"when it is known to be dead", 3, nil, false, false, false, time.Minute},
		{"after it has left", 3, nil, true, false, false, 0},
		{"after long", 3, nil, false, false, false, long},
		{"after long, encrypted", 3, key, false, false, false, long},
		{"at once, without UDP", 3, nil, false, false, true, 0},
		{"after a moment, without UDP", 3, nil, false, false, true, 300 * time.Millisecond},
		{"after a moment, encrypted, without UDP", 3, key, false, false, true, 300 * time.Millisecond},
		{"when it is known to be dead, without UDP", 3, nil, false, false, true, time.Minute},
		{"after long, without UDP", 3, nil, false, false, true, long},
	} {
		t.Run(tt.name, func(t *testing.T) {
			virtual(t, func(t *testing.T, h *harness) {
				config := func(name string, seeds ...string) Config {
					cfg := h.plain(name, seeds...)
					cfg.GossipKey = tt.key
					return cfg
				}
				h.noUDP.Store(tt.noUDP)
				first := h.startConfig(config("a"))
				nodes, names := []*testNode{first}, []string{"a"}
				for i := range tt.nodes - 1 {
					nodes = append(nodes, h.startConfig(config(fmt.Sprintf("b%d", i), first.seed())))
					names = append(names, fmt.Sprintf("b%d", i))
				}
				agree(t, time.Minute, nodes, names...)
				if tt.leave {
					if err := first.Leave(t.Context()); err != nil {
						t.Fatal(err)
					}
				}
				first.crash()
				h.pass(tt.away)
				cfg := config("a")
				if tt.self {
					cfg.Join.Seeds = []string{first.seed()}
				}
				again := h.open(cfg, first.addr)
				began := time.Now()
				again.mustJoin()
				if others := again.roster.others("a"); others == 0 {
					t.Errorf("it joined alone after %v:\n%s", time.Since(began), again.logs)
				}
				nodes[0] = again
				agree(t, 5*time.Second, nodes, names...)
				t.Logf("back after %v", time.Since(began).Round(time.Millisecond))
				if strings.Contains(again.logs.String(), "it founds the cluster") {
					t.Errorf("it has founded a second cluster:\n%s", again.logs)
				}
			})
		})
	}
}
