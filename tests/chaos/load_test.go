//go:build process && linux

package chaos

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/tests/fixture"
)

// chaosNodes is the number of members in a chaos test.
const chaosNodes = 5

// loadReport contains a client's results. See worker/report.go.
type loadReport struct {
	Seconds    float64           `json:"seconds"`
	Calls      int               `json:"calls"`
	Once       int               `json:"once"`
	Failed     int               `json:"failed"`
	FailedOnce int               `json:"failed_once"`
	Codes      map[string]int    `json:"codes"`
	Errors     []string          `json:"errors"`
	Wrong      int               `json:"wrong"`
	Unowned    int               `json:"unowned"`
	Failovers  int               `json:"failovers"`
	Forgotten  int               `json:"forgotten"`
	P50        float64           `json:"p50_ms"`
	P99        float64           `json:"p99_ms"`
	Max        float64           `json:"max_ms"`
	Recovered  []float64         `json:"recovered_ms"`
	Waited     []float64         `json:"waited_ms"`
	Stats      map[string]uint64 `json:"stats"`
}

// chaos is the load of client processes on a cluster of workers, and its checker.
type chaos struct {
	*fixture.Cluster
	seed    uint64 // client i uses seed+i
	loaders []*loader
}

// loader is a load generator process.
type loader struct {
	*fixture.Node
	in  io.WriteCloser
	out testkit.Log
}

// minRate is the target for the combined rate of startChaos's clients, in calls per second.
const minRate = 2000

// clientFlags returns the flags of a client that makes all the calls that minRate needs, or else of one
// that adapts to a slow machine. There, early hedges and failovers would use up its retry budget.
func clientFlags() []string {
	if testkit.EnforcesTargets() {
		return []string{"-rate", "1100", "-timeout", "2s"}
	}
	return []string{"-rate", "500", "-timeout", testkit.Timeout.String(), "-max-in-flight", "32", "-hedge", "300ms", "-probe-timeout", "500ms"}
}

// startMembers starts the members, without load. network may be nil.
func startMembers(t *testing.T, network *fixture.Network, flags ...string) *chaos {
	t.Helper()
	cfg := fixture.Config{
		Worker:      []string{fixture.Worker(t, "worker"), "serve", "-move-grace", testkit.TargetTimeout(100 * time.Millisecond).String()},
		Flags:       flags,
		Env:         []string{"GOMAXPROCS="},
		Network:     network,
		BeforeStart: func(n *fixture.Node, cmd *exec.Cmd) { cmd.Args = append(cmd.Args, "-executed", executedFile(n)) },
	}
	return &chaos{Cluster: fixture.StartCluster(t, chaosNodes, cfg), seed: fixture.Seed(t)}
}

func executedFile(n *fixture.Node) string { return filepath.Join(n.Dir, "executed") }

// startChaos starts the members and the clients.
func startChaos(t *testing.T, args ...string) *chaos {
	t.Helper()
	c := startMembers(t, nil)
	c.load(c.Node(0), nil, args...)
	c.load(c.Node(0), nil, args...)
	c.AwaitConverged()
	return c
}

// load starts a client that joins through a member, and waits until it sends calls. It takes over the host of its
// predecessor, unless that is nil.
func (c *chaos) load(through *fixture.Node, predecessor *loader, args ...string) *loader {
	c.T.Helper()
	l := new(loader)
	l.Node = c.AddWith(func(n *fixture.Node) {
		if predecessor != nil {
			n.Host = predecessor.Host
			n.Addr = fmt.Sprint(n.Host.IP, ":", 7200+len(c.loaders))
		}
		n.Name = fmt.Sprint("load-", len(c.loaders)+1)
		n.Observer = true
		n.OwnSeeds = true
		n.MayExit = true
		n.Worker = []string{fixture.Worker(c.T, "worker"), "load", "-join", through.Addr, "-seed", fmt.Sprint(c.seed + uint64(len(c.loaders)))}
		n.Flags = append(clientFlags(), args...)
		n.BeforeStart = func(_ *fixture.Node, cmd *exec.Cmd) {
			var err error
			l.in, err = cmd.StdinPipe()
			fixture.Must(c.T, err)
			cmd.Stdout = &l.out
		}
	})
	fixture.AwaitMatch(c.T, "^ready\n", l.out.String)
	c.loaders = append(c.loaders, l)
	return l
}

// mark sends the time of a member's kill to the clients, which measure the recovery from it.
func (c *chaos) mark(name string, at time.Time) {
	for _, l := range c.loaders {
		fmt.Fprintf(l.in, "mark %s %d\n", name, at.UnixNano())
	}
}

// finish is like stopLoad, but also requires that no non-idempotent call failed.
func (c *chaos) finish() []loadReport {
	c.T.Helper()
	reports := c.stopLoad()
	for i, r := range reports {
		if r.FailedOnce > 0 {
			c.T.Errorf("%s: %d calls that are not idempotent failed: %v\n%s", c.loaders[i].Name, r.FailedOnce, r.Codes, strings.Join(r.Errors, "\n"))
		}
	}
	return reports
}

// stopLoad stops the clients and returns their reports. It requires that no idempotent call failed,
// and that the right node served every call.
func (c *chaos) stopLoad() []loadReport {
	t := c.T
	t.Helper()
	reports := make([]loadReport, len(c.loaders))
	for _, l := range c.loaders {
		_ = l.in.Close()
	}
	rate := 0.0
	for i, l := range c.loaders {
		r := &reports[i]
		*r = c.stopClient(l)
		rate += float64(r.Calls) / r.Seconds
		t.Logf("%s: %d calls (%d not idempotent) in %.1f s, %d + %d failed, %d failovers, %d relayed, %d hedges; p50 %.2f ms, p99 %.2f ms, max %.0f ms",
			l.Name, r.Calls, r.Once, r.Seconds, r.Failed, r.FailedOnce, r.Failovers, r.Stats["relayed_calls"], r.Stats["hedges"], r.P50, r.P99, r.Max)
		if r.Failed > 0 {
			t.Errorf("%s: %d idempotent calls failed: %v\n%s", l.Name, r.Failed, r.Codes, strings.Join(r.Errors, "\n"))
		}
		if r.Wrong > 0 || r.Unowned > 0 {
			t.Errorf("%s: %d answers to another key, %d by nodes that neither owned the key nor took it over", l.Name, r.Wrong, r.Unowned)
		}
		testkit.TargetAtMost(t, l.Name+": latencies that were dropped", r.Forgotten, 0)
	}
	testkit.TargetAtLeast(t, "calls per second", int(rate), minRate)
	return reports
}

// stopClient stops a client and returns its report.
func (c *chaos) stopClient(l *loader) loadReport {
	c.T.Helper()
	_ = l.in.Close()
	l.Wait()
	c.Remove(l.Node)
	return fixture.DecodeJSON[loadReport](c.T, strings.TrimPrefix(l.out.String(), "ready\n"))
}

// executedOnce checks that the given number of non-idempotent calls was executed, each exactly
// once.
func (c *chaos) executedOnce(want int) {
	c.T.Helper()
	if got := c.executed(); got != want {
		c.T.Errorf("%d calls that are not idempotent were executed, want %d", got, want)
	}
}

// executed returns the number of executed non-idempotent calls. It fails the test if one was
// executed twice.
func (c *chaos) executed() int {
	t := c.T
	t.Helper()
	seen := make(map[string]string)
	for _, n := range c.Nodes() {
		text, err := os.ReadFile(executedFile(n))
		if err != nil {
			t.Fatal(err)
		}
		for _, id := range strings.Fields(string(text)) {
			if first, twice := seen[id]; twice {
				t.Errorf("%s was executed twice: %s and %s", id, first, n.Name)
			}
			seen[id] = n.Name
		}
	}
	t.Logf("%d calls that are not idempotent were executed", len(seen))
	return len(seen)
}
