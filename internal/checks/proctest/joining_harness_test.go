//go:build process

package proctest

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/node"
)

// joinLab is a separate network (see wires) with one daemon on each host. Commands that query a
// daemon run on its host. The daemons have the profile lan.
type joinLab struct {
	*wires
	hosts []*host
	homes map[*process]*host
}

func newJoinLab(t *testing.T, hosts int) *joinLab {
	t.Helper()
	l := &joinLab{wires: newWires(t), homes: map[*process]*host{}}
	for range hosts {
		l.hosts = append(l.hosts, l.host())
	}
	return l
}

// addr returns the address on which the host's daemon listens.
func (h *host) addr() string { return h.ip + ":7101" }

// daemon starts the daemon of a host, bound to the host's address.
func (l *joinLab) daemon(h *host, name string, args ...string) *process {
	l.t.Helper()
	p := &process{name: name, addr: h.addr(), log: &testkit.Log{}, done: make(chan struct{})}
	args = append([]string{
		"netns", "exec", h.ns, daemon, "run", "--name", name, "--bind", p.addr, "--profile", "lan", "--log-format", "json",
	}, args...)
	p.cmd = exec.Command("ip", args...) // ip becomes the daemon, so this is the daemon's process ID
	p.cmd.Stdout, p.cmd.Stderr = p.log, p.log
	p.cmd.Env = append(os.Environ(), "GOMAXPROCS=1")
	l.homes[p] = h
	p.launch(l.t)
	return p
}

// ask runs the program on a process's host and decodes its output.
func (l *joinLab) ask(p *process, reply any, args ...string) error {
	args = append([]string{"netns", "exec", l.homes[p].ns, daemon}, args...)
	out, err := exec.Command("ip", append(args, "--addr", p.addr, "-o", "json")...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	return json.Unmarshal(out, reply)
}

func (l *joinLab) ping(p *process) (*node.PingReply, error) {
	var said struct {
		Reply node.PingReply `json:"reply"`
	}
	err := l.ask(p, &said, "call", "mesh.Ping", "--any", "--timeout", "2s")
	return &said.Reply, err
}

// agree waits until all members are ready and share one table that contains all of them. It returns
// how long that took.
func (l *joinLab) agree(within time.Duration, members ...*process) time.Duration {
	l.t.Helper()
	began := time.Now()
	var last string
	eventually(l.t, within, func() bool {
		last = disagreement(l.ping, members)
		return last == ""
	}, func() string { return last })
	return time.Since(began)
}

// disagreement returns what keeps the members from sharing one table that contains all of them, or
// "" if they do.
func disagreement(ping func(*process) (*node.PingReply, error), members []*process) string {
	var said []string
	tables := map[string]bool{}
	for _, p := range members {
		r, err := ping(p)
		switch {
		case err != nil:
			said = append(said, fmt.Sprintf("%s: %v", p.name, err))
		case !r.Ready || r.Owners != len(members) || r.Members != len(members):
			said = append(said, fmt.Sprintf("%s: ready %v (%s), %d members, %d owners", p.name, r.Ready, r.Why, r.Members, r.Owners))
		default:
			tables[r.Fingerprint+" of members "+r.MembersDigest] = true
		}
	}
	if len(tables) > 1 {
		said = append(said, fmt.Sprintf("tables %v", tables))
	}
	return strings.Join(said, "; ")
}

// name makes a name resolve to the given hosts on all hosts of the lab, as DNS would.
func (l *joinLab) name(name string, hosts ...*host) {
	l.t.Helper()
	lines := "127.0.0.1 localhost\n"
	for _, h := range hosts {
		lines += h.ip + " " + name + "\n"
	}
	for _, h := range l.hosts {
		dir := filepath.Join("/etc/netns", h.ns) // replaces files in /etc inside the namespace
		if err := os.MkdirAll(dir, 0o755); err != nil {
			l.t.Fatal(err)
		}
		l.t.Cleanup(func() { _ = os.RemoveAll(dir) })
		if err := os.WriteFile(filepath.Join(dir, "hosts"), []byte(lines), 0o644); err != nil {
			l.t.Fatal(err)
		}
	}
}

// terminate sends SIGTERM and requires exit status 0.
func (p *process) terminate(t *testing.T) {
	t.Helper()
	_ = p.cmd.Process.Signal(syscall.SIGTERM)
	if status := p.exit(t); status != 0 {
		t.Errorf("%s ended with status %d", p.name, status)
	}
}

// row logs a row of the table that .ci/run joining prints. It fails the test if the bound is
// exceeded.
func row(t *testing.T, situation string, took, bound time.Duration) {
	t.Helper()
	t.Logf("joining | %-60s | %5.1f s | bound %4.0f s", situation, took.Seconds(), bound.Seconds())
	if took > bound {
		t.Errorf("%s: %.1f s, want at most %v", situation, took.Seconds(), bound)
	}
}
