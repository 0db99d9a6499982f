//go:build process

package proctest

import (
	"cmp"
	"context"
	"encoding/json"
	"math"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
)

// commandResult is the outcome of a command that ran to completion.
type commandResult struct {
	stdout, stderr string
	status         int
}

// commandTimeout is longer than other timeouts, because a simulation computes for minutes on a slow machine.
const commandTimeout = 5 * testkit.Timeout

// execute runs a command. The test fails if the command cannot start or hangs.
func execute(t *testing.T, name string, args ...string) commandResult {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), commandTimeout)
	defer cancel()
	var stdout, stderr strings.Builder
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = &stdout, &stderr, 5*time.Second
	err := cmd.Run()
	if cmd.ProcessState == nil || ctx.Err() != nil {
		t.Fatalf("%s %q: %v\n%s%s", name, args, cmp.Or(ctx.Err(), err), &stdout, &stderr)
	}
	return commandResult{stdout.String(), stderr.String(), cmd.ProcessState.ExitCode()}
}

// mustExecute is like execute, but requires exit status 0. It returns standard output.
func mustExecute(t *testing.T, name string, args ...string) string {
	t.Helper()
	r := execute(t, name, args...)
	if r.status != 0 {
		t.Fatalf("%s %q: exit status %d\n%s%s", name, args, r.status, r.stdout, r.stderr)
	}
	return r.stdout
}

func decodeJSON[T any](t *testing.T, text string) (v T) {
	t.Helper()
	if err := json.Unmarshal([]byte(text), &v); err != nil {
		t.Fatalf("%v in:\n%s", err, text)
	}
	return v
}

// startDev runs meshnode dev with n nodes until the test finishes, and waits until all of them own
// keys. The process's addr is that of node-1.
func startDev(t *testing.T, n int) *process {
	t.Helper()
	addr := consecutiveFreeAddrs(t, n)[0]
	p := &process{name: "dev", addr: addr, log: &testkit.Log{}, done: make(chan struct{})}
	p.cmd = exec.Command(daemon, "dev", "--nodes", strconv.Itoa(n), "--base-port", portOf(addr), "--log-dir", t.TempDir())
	p.cmd.Stdout, p.cmd.Stderr = p.log, p.log
	p.launch(t)
	t.Cleanup(func() { p.terminate(t) }) // SIGKILL would not let it stop its children

	var last commandResult
	testkit.EventuallyWithReason(t, testkit.Timeout, func() bool {
		if last = execute(t, daemon, "members", "--addr", addr, "-o", "json"); last.status != 0 {
			time.Sleep(100 * time.Millisecond) // each attempt starts a process
			return false
		}
		serving := 0
		for _, m := range decodeJSON[[]struct{ State, Serving string }](t, last.stdout) {
			if m.State == "alive" && m.Serving == "serving" {
				serving++
			}
		}
		return serving == n
	}, func() string { return "not all members are serving: " + last.stdout + last.stderr })
	return p
}

func portOf(addr string) string { return addr[strings.LastIndex(addr, ":")+1:] }

// consecutiveFreeAddrs is like freeAddrs, but the ports are consecutive.
func consecutiveFreeAddrs(t *testing.T, n int) []string {
	t.Helper()
	for range 100 {
		addrs := freeAddrs(t, n)
		if first, _ := strconv.Atoi(portOf(addrs[0])); portOf(addrs[n-1]) == strconv.Itoa(first+n-1) {
			return addrs
		}
	}
	t.Fatalf("found no %d consecutive free ports", n)
	return nil
}

// TestDevOnce runs the first command of the README.
func TestDevOnce(t *testing.T) {
	mustExecute(t, daemon, "dev", "--once")
}

// A large cluster converges and serves every key; otherwise meshnode dev --once exits with an error.
// The duration is not checked, because it depends on the speed of the CPUs. DEV_NODES sets the size.
func TestDevConvergesWithManyNodes(t *testing.T) {
	nodes := int(envUint("DEV_NODES", 30))
	report := decodeJSON[struct {
		AgreedMS int `json:"agreed_ms"`
		Members  []struct{}
	}](t, mustExecute(t, daemon, "dev", "--once", "--nodes", strconv.Itoa(nodes), "-o", "json"))
	t.Logf("%d processes converged in %d ms", nodes, report.AgreedMS)
	if len(report.Members) != nodes {
		t.Errorf("they agree on %d members, want %d", len(report.Members), nodes)
	}
}

// TestWordList routes every word of a dictionary through five processes. No call may fail, and the
// keys must be spread evenly. WORDS overrides the path of the dictionary.
func TestWordList(t *testing.T) {
	const nodes = 5
	path := cmp.Or(os.Getenv("WORDS"), "/usr/share/dict/american-english")
	words, err := os.ReadFile(path)
	if err != nil {
		t.Fatalf("%v; .ci/run words installs it", err)
	}
	dev := startDev(t, nodes)
	report := decodeJSON[struct {
		Total, Failed int
		PerNode       map[string]int `json:"per_node"`
	}](t, mustExecute(t, daemon, "route", "--keys", path, "--addr", dev.addr, "-o", "json"))

	t.Logf("%d keys, %d failed", report.Total, report.Failed)
	if want := strings.Count(string(words), "\n"); report.Total != want || report.Failed != 0 || len(report.PerNode) != nodes {
		t.Errorf("got %+v, want %d keys on %d nodes and no failures", report, want, nodes)
	}
	// The table limits a node to its fair share of partitions plus 5 %. Keys are a random sample of
	// the partitions, so allow four more standard deviations.
	fair := float64(report.Total) / nodes
	limit := 1.05*fair + 4*math.Sqrt(fair)
	for name, keys := range report.PerNode {
		t.Logf("%s: %d keys, %.3f times its fair share", name, keys, float64(keys)/fair)
		if float64(keys) > limit {
			t.Errorf("%s has more than %.0f keys", name, limit)
		}
	}
}
