//go:build process

package proctest

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
)

// crashNodes is the number of nodes in a crash test.
const crashNodes = 3

// bankEvent is a status line printed by a bankworker. See bankworker/event.go.
type bankEvent struct {
	What    string  `json:"what"`
	MS      float64 `json:"ms"`
	Pending int     `json:"pending"`
	Found   int     `json:"found"`
	Counts  struct {
		Enqueued   uint64 `json:"enqueued"`
		Executed   uint64 `json:"executed"`
		Duplicates uint64 `json:"duplicates"`
		NotHeld    uint64 `json:"not_held"`
		Fetched    uint64 `json:"fetched"`
		Orphans    uint64 `json:"orphans_served"`
	} `json:"counts"`
}

// bankNode is a bankworker process.
type bankNode struct {
	*process
	in     io.WriteCloser
	eof    chan struct{} // closed at EOF of its standard output
	killed bool

	mu     sync.Mutex
	latest bankEvent
	first  map[string]bankEvent // the first event of each kind
}

// readEvents reads events until EOF. The last line of a killed process may be incomplete.
func (p *bankNode) readEvents(out io.Reader) {
	defer close(p.eof)
	for lines := bufio.NewScanner(out); lines.Scan(); {
		var s bankEvent
		if json.Unmarshal(lines.Bytes(), &s) != nil {
			continue
		}
		p.mu.Lock()
		p.latest = s
		if _, known := p.first[s.What]; !known {
			p.first[s.What] = s
		}
		p.mu.Unlock()
	}
}

// firstEvent returns the first event of the given kind, if there was one.
func (p *bankNode) firstEvent(what string) (s bankEvent, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	s, ok = p.first[what]
	return s, ok
}

func (p *bankNode) lastEvent() bankEvent {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.latest
}

// crash is a cluster of bankworkers whose data directories persist across restarts.
type crash struct {
	t      *testing.T
	dir    string
	plant  string
	rate   float64
	seed   uint64
	random *rand.Rand
	addrs  []string
	nodes  []*bankNode // the latest process for each data directory
	all    []*bankNode // every process ever started

	kills, early int // early counts kills of a process that had not yet executed a call
	left         int // graceful stops that overlapped a kill
}

// newCrash starts the nodes and opens the accounts.
func newCrash(t *testing.T, plant string) *crash {
	t.Helper()
	c := &crash{
		t: t, plant: plant, rate: float64(envUint("CRASH_RATE", 150)), addrs: freeAddrs(t, crashNodes), nodes: make([]*bankNode, crashNodes),
		seed: envUint("CRASH_SEED", uint64(time.Now().UnixNano())%1_000_000),
	}
	c.random = rand.New(rand.NewPCG(c.seed, 9))
	t.Logf("seed %d; to repeat: CRASH_SEED=%[1]d go test -tags process -count 1 -run '^%s$' -v ./internal/checks/proctest", c.seed, t.Name())
	var err error
	if c.dir, err = os.MkdirTemp("", "meshnode-crash-"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("directories and logs: %s", c.saveLogs())
		} else if err := os.RemoveAll(c.dir); err != nil {
			t.Error(err)
		}
	})
	for i := range c.nodes {
		c.start(i, "-expect", fmt.Sprint(crashNodes))
	}
	c.ready(60 * time.Second)
	fmt.Fprintln(c.nodes[0].in, "open")
	c.until(60*time.Second, "the accounts are opened", func() bool { _, ok := c.nodes[0].firstEvent("opened"); return ok })
	return c
}

// saveLogs writes the logs of all processes next to their data directories, and returns the parent
// directory.
func (c *crash) saveLogs() string {
	for i, p := range c.all {
		if err := os.WriteFile(filepath.Join(c.dir, fmt.Sprintf("%03d-%s.log", i+1, p.name)), []byte(p.log.String()), 0o600); err != nil {
			return err.Error()
		}
	}
	return c.dir
}

// start starts node i on its existing data directory, if any.
func (c *crash) start(i int, args ...string) {
	c.t.Helper()
	others := slices.Delete(slices.Clone(c.addrs), i, i+1)
	name := fmt.Sprintf("node-%d", i+1)
	args = append([]string{
		"-name", name, "-bind", c.addrs[i], "-join", strings.Join(others, ","), "-data", c.dir,
		"-rate", fmt.Sprint(c.rate), "-seed", fmt.Sprint(c.seed + uint64(len(c.all))),
	}, args...)
	p := &bankNode{
		process: &process{name: name, addr: c.addrs[i], log: &testkit.Log{}, done: make(chan struct{}), cmd: exec.Command(bankWorker, args...)},
		eof:     make(chan struct{}), first: map[string]bankEvent{},
	}
	p.cmd.Stderr = p.log
	p.cmd.Env = append(os.Environ(), "GOMAXPROCS=1", "MESHNODE_PLANT="+c.plant)
	var err error
	if p.in, err = p.cmd.StdinPipe(); err != nil {
		c.t.Fatal(err)
	}
	r, w, err := os.Pipe() // StdoutPipe would not work, because Wait closes it before everything is read
	if err != nil {
		c.t.Fatal(err)
	}
	p.cmd.Stdout = w
	p.launch(c.t)
	_ = w.Close()
	go func() {
		p.readEvents(r)
		_ = r.Close()
	}()
	c.nodes[i] = p
	c.all = append(c.all, p)
}

// kill kills node i with SIGKILL.
func (c *crash) kill(i int) {
	p := c.nodes[i]
	if _, ok := p.firstEvent("serving"); !ok {
		c.early++
	}
	p.killed = true
	p.kill()
	<-p.eof
	c.kills++
}

// leave starts a graceful stop of node i, kills node other (or, one time in three, node i) shortly
// after, and restarts both.
func (c *crash) leave(i, other int) {
	c.t.Helper()
	leaving := c.nodes[i]
	if err := leaving.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		c.t.Fatal(err)
	}
	c.left++
	c.wait(150 * time.Millisecond)
	if c.random.IntN(3) == 0 {
		other = i
	}
	c.kill(other)
	if other != i {
		c.start(other)
		leaving.waitExit(c.t) // any status is fine, because the handoff may have failed
		<-leaving.eof
	}
	c.start(i)
}

// wait sleeps for a random time up to limit, so that kills happen at random points.
func (c *crash) wait(limit time.Duration) {
	<-time.After(time.Duration(c.random.Int64N(int64(limit))))
}

// until waits until ok returns true. The test fails if a node exits unexpectedly.
func (c *crash) until(timeout time.Duration, what string, ok func() bool) {
	c.t.Helper()
	eventually(c.t, timeout, func() bool {
		for _, p := range c.nodes {
			select {
			case <-p.done:
				c.t.Fatalf("%s exited unexpectedly: %v", p.name, p.err)
			default:
			}
		}
		return ok()
	}, func() string { return what + ": " + c.describe() })
}

func (c *crash) describe() string {
	var text []string
	for _, p := range c.nodes {
		s := p.lastEvent()
		text = append(text, fmt.Sprintf("%s after %.1f s: %s, %d pending, %d executed", p.name, s.MS/1000, s.What, s.Pending, s.Counts.Executed))
	}
	return strings.Join(text, "; ")
}

// ready waits until all nodes have joined.
func (c *crash) ready(timeout time.Duration) {
	c.t.Helper()
	c.until(timeout, "all have joined", func() bool {
		return !slices.ContainsFunc(c.nodes, func(p *bankNode) bool { _, ok := p.firstEvent("ready"); return !ok })
	})
}

// finish stops new transfers, waits until no call is pending, and stops the nodes one by one.
func (c *crash) finish() {
	c.t.Helper()
	c.ready(60 * time.Second)
	for _, p := range c.nodes {
		fmt.Fprintln(p.in, "quiet")
	}
	still := 0 // consecutive checks without pending calls; calls made by handlers show up a moment later
	c.until(120*time.Second, "all calls are made", func() bool {
		if slices.ContainsFunc(c.nodes, func(p *bankNode) bool { return p.lastEvent().Pending > 0 }) {
			still = 0
		} else {
			still++
		}
		return still > 50
	})
	for _, p := range c.nodes {
		if err := p.cmd.Process.Signal(syscall.SIGTERM); err != nil {
			c.t.Fatal(err)
		}
		if status := p.waitExit(c.t); status != 0 {
			c.t.Errorf("%s exited with status %d", p.name, status)
		}
		<-p.eof
	}
}

// verdict is the result of the checker. See examples/transfer/check.
type verdict struct {
	OK        bool           `json:"ok"`
	Accounts  int            `json:"accounts"`
	Sum       int64          `json:"sum"`
	Transfers int            `json:"transfers"`
	Torn      int            `json:"torn"`
	Applied   int            `json:"applied"`
	Refused   int            `json:"refused"`
	Expired   int            `json:"expired"`
	Unasked   int            `json:"unasked"`
	Findings  map[string]int `json:"findings"`
	Examples  []string       `json:"examples"`
}

// check runs the checker. Its exit status must match its verdict.
func (c *crash) check() (v verdict) {
	c.t.Helper()
	var stderr strings.Builder
	cmd := exec.Command(checker, "-o", "json", c.dir)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	var exit *exec.ExitError
	if err != nil && !errors.As(err, &exit) {
		c.t.Fatal(err)
	}
	if status := cmd.ProcessState.ExitCode(); status == 2 {
		c.t.Fatalf("the checker failed: %s", stderr.String())
	} else if err := json.Unmarshal(out, &v); err != nil || v.OK != (status == 0) {
		c.t.Fatalf("the checker exited with status %d and said %s: %v", status, out, err)
	}
	return v
}
