//go:build process

package proctest

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/node/adminrpc"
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

// chaos is a cluster of workers under load from client processes.
type chaos struct {
	*cluster
	dir     string
	seed    uint64 // client i uses seed+i
	started []*process
	loaders []*loader

	memberFlags []string // further flags of each member

	enter func(name string) []string                  // command prefix that enters the process's network namespace; may be nil
	ask   func(*process) (*adminrpc.PingReply, error) // pings a member; nil uses process.ping
}

// loader is a load generator process.
type loader struct {
	*process
	in    io.WriteCloser
	out   *bufio.Reader
	ended bool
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

// newChaos returns an empty cluster. If the test fails, it prints the seed and saves the logs of
// all processes.
func newChaos(t *testing.T) *chaos {
	t.Helper()
	c := &chaos{cluster: &cluster{t: t}, dir: t.TempDir(), seed: envUint("CHAOS_SEED", uint64(time.Now().UnixNano())%1_000_000)}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("seed %d; to repeat: CHAOS_SEED=%[1]d go test -tags process -count 1 -run '^%s$' -v ./internal/checks/proctest", c.seed, t.Name())
			t.Logf("logs: %s", c.saveLogs())
		}
	})
	return c
}

// envUint returns the value of an environment variable if it is a positive integer, and fallback
// otherwise.
func envUint(name string, fallback uint64) uint64 {
	if n, err := strconv.ParseUint(os.Getenv(name), 10, 32); err == nil && n > 0 {
		return n
	}
	return fallback
}

// saveLogs writes the logs of all processes to a directory that outlives the test, and returns its
// path.
func (c *chaos) saveLogs() string {
	dir, err := os.MkdirTemp("", "meshnode-chaos-")
	if err != nil {
		return err.Error()
	}
	for i, p := range c.started {
		if err := os.WriteFile(filepath.Join(dir, fmt.Sprintf("%02d-%s.log", i+1, p.name)), []byte(p.log.String()), 0o600); err != nil {
			return err.Error()
		}
	}
	return dir
}

// startChaos starts the members and the clients.
func startChaos(t *testing.T, args ...string) *chaos {
	t.Helper()
	c := newChaos(t)
	for i, addr := range freeAddrs(t, chaosNodes) {
		c.serve(fmt.Sprintf("node-%d", i+1), addr)
	}
	c.waitSettled(chaosNodes)
	for i := range 2 {
		c.load(fmt.Sprintf("load-%d", i+1), freeAddrs(t, 1)[0], args...)
	}
	c.waitSettled(chaosNodes)
	return c
}

// worker prepares the command of one worker. The test prints the worker's log if it fails.
func (c *chaos) worker(name string, args ...string) *process {
	p := &process{name: name, log: &testkit.Log{}, done: make(chan struct{})}
	command := append([]string{worker}, args...)
	if c.enter != nil {
		command = append(c.enter(name), command...)
	}
	p.cmd = exec.Command(command[0], command[1:]...)
	p.cmd.Stderr = p.log
	c.started = append(c.started, p)
	return p
}

// serve starts a member.
func (c *chaos) serve(name, addr string) *process {
	c.t.Helper()
	args := []string{"serve", "-name", name, "-bind", addr, "-executed", filepath.Join(c.dir, "executed-"+name)}
	args = append(args, "-move-grace", testkit.TargetTimeout(100*time.Millisecond).String())
	args = append(args, c.memberFlags...)
	if contact := c.contact(addr); contact != "" {
		args = append(args, "-join", contact)
	}
	p := c.worker(name, args...)
	p.addr = addr
	p.launch(c.t)
	c.members = append(c.members, p)
	return p
}

// contact returns the address of a member other than addr, or "" if there is none.
func (c *chaos) contact(addr string) string {
	for _, m := range c.members {
		if m.addr != addr {
			return m.addr
		}
	}
	return ""
}

// load starts a client and waits until it sends calls.
func (c *chaos) load(name, addr string, args ...string) {
	t := c.t
	t.Helper()
	seed := strconv.FormatUint(c.seed+uint64(len(c.loaders)), 10)
	args = slices.Concat([]string{"load", "-name", name, "-bind", addr, "-join", c.contact(""), "-seed", seed}, clientFlags(), args)
	p := c.worker(name, args...)
	p.addr = addr
	l := &loader{process: p}
	var err error
	if l.in, err = p.cmd.StdinPipe(); err != nil {
		t.Fatal(err)
	}
	// StdoutPipe would not work, because Wait closes it before the report is read.
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = r.Close() })
	p.cmd.Stdout = w
	p.launch(t)
	_ = w.Close()
	l.out = bufio.NewReader(r)
	if line, err := l.out.ReadString('\n'); line != "ready\n" {
		t.Fatalf("%s printed %q, %v", name, line, err)
	}
	c.loaders = append(c.loaders, l)
}

// waitSettled waits until all members and running clients have the same table with n owners.
func (c *chaos) waitSettled(n int) time.Duration {
	c.t.Helper()
	began := time.Now()
	all := slices.Clone(c.members)
	for _, l := range c.loaders {
		if !l.ended {
			all = append(all, l.process)
		}
	}
	var last string
	testkit.EventuallyWithReason(c.t, testkit.Timeout, func() bool {
		last = c.unsettled(n, all)
		return last == ""
	}, func() string { return last })
	return time.Since(began)
}

// unsettled describes why the processes have not converged on n owners, or returns "" if they have.
func (c *chaos) unsettled(n int, all []*process) string {
	prints := make(map[string]bool)
	for _, p := range all {
		ask := c.ask
		if ask == nil {
			ask = (*process).ping
		}
		r, err := ask(p)
		if err != nil {
			return fmt.Sprintf("%s: %v", p.name, err)
		}
		if !r.Ready || r.Owners != n {
			return fmt.Sprintf("%s: ready %v (%s), %d owners", p.name, r.Ready, r.Why, r.Owners)
		}
		prints[r.Fingerprint+" of members "+r.MembersDigest] = true
	}
	if len(prints) != 1 {
		return fmt.Sprintf("fingerprints %v", prints)
	}
	return ""
}

// mark sends the time of a member's kill to the clients, which measure the recovery from it.
func (c *chaos) mark(name string, at time.Time) {
	for _, l := range c.loaders {
		fmt.Fprintf(l.in, "mark %s %d\n", name, at.UnixNano())
	}
}

// runFor lets the load run for d of real time.
func (c *chaos) runFor(d time.Duration) { <-time.After(d) }

// finish is like stopLoad, but also requires that no non-idempotent call failed.
func (c *chaos) finish() []loadReport {
	c.t.Helper()
	reports := c.stopLoad()
	for i, r := range reports {
		if r.FailedOnce > 0 {
			c.t.Errorf("%s: %d calls that are not idempotent failed: %v\n%s", c.loaders[i].name, r.FailedOnce, r.Codes, strings.Join(r.Errors, "\n"))
		}
	}
	return reports
}

// stopLoad stops the clients and returns their reports. It requires that no idempotent call failed,
// and that the right node served every call.
func (c *chaos) stopLoad() []loadReport {
	t := c.t
	t.Helper()
	reports := make([]loadReport, len(c.loaders))
	for _, l := range c.loaders {
		_ = l.in.Close()
	}
	rate := 0.0
	for i, l := range c.loaders {
		r := &reports[i]
		*r = l.stopLoad(t)
		rate += float64(r.Calls) / r.Seconds
		t.Logf("%s: %d calls (%d not idempotent) in %.1f s, %d + %d failed, %d failovers, %d relayed, %d hedges; p50 %.2f ms, p99 %.2f ms, max %.0f ms",
			l.name, r.Calls, r.Once, r.Seconds, r.Failed, r.FailedOnce, r.Failovers, r.Stats["relayed_calls"], r.Stats["hedges"], r.P50, r.P99, r.Max)
		if r.Failed > 0 {
			t.Errorf("%s: %d idempotent calls failed: %v\n%s", l.name, r.Failed, r.Codes, strings.Join(r.Errors, "\n"))
		}
		if r.Wrong > 0 || r.Unowned > 0 {
			t.Errorf("%s: %d answers to another key, %d by nodes that neither owned the key nor took it over", l.name, r.Wrong, r.Unowned)
		}
		testkit.TargetAtMost(t, l.name+": latencies that were dropped", r.Forgotten, 0)
	}
	testkit.TargetAtLeast(t, "calls per second", int(rate), minRate)
	return reports
}

// stopLoad stops the client and returns its report.
func (l *loader) stopLoad(t *testing.T) (r loadReport) {
	t.Helper()
	l.ended = true
	_ = l.in.Close()
	if err := json.NewDecoder(l.out).Decode(&r); err != nil {
		t.Fatalf("the report of %s: %v", l.name, err)
	}
	return r
}

// executedOnce checks that the given number of non-idempotent calls was executed, each exactly
// once.
func (c *chaos) executedOnce(want int) {
	c.t.Helper()
	if got := c.executed(); got != want {
		c.t.Errorf("%d calls that are not idempotent were executed, want %d", got, want)
	}
}

// executed returns the number of executed non-idempotent calls. It fails the test if one was
// executed twice.
func (c *chaos) executed() int {
	t := c.t
	t.Helper()
	seen := make(map[string]string)
	files, err := filepath.Glob(filepath.Join(c.dir, "executed-*"))
	if err != nil || len(files) == 0 {
		t.Fatalf("no files of executed calls: %v", err)
	}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, id := range strings.Fields(string(text)) {
			if first, twice := seen[id]; twice {
				t.Errorf("%s was executed twice: %s and %s", id, filepath.Base(first), filepath.Base(file))
			}
			seen[id] = file
		}
	}
	t.Logf("%d calls that are not idempotent were executed", len(seen))
	return len(seen)
}
