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
	"github.com/meshnode/meshnode/internal/node/adminrpc"
)

// netCluster runs one node per host of a virtualNetwork, with the profile lan. CLI commands run in
// the namespace of the node that they query.
type netCluster struct {
	*virtualNetwork
	hosts  []*host
	hostOf map[*process]*host
}

func newNetCluster(t *testing.T, hosts int) *netCluster {
	t.Helper()
	l := &netCluster{virtualNetwork: newVirtualNetwork(t), hostOf: map[*process]*host{}}
	for range hosts {
		l.hosts = append(l.hosts, l.host())
	}
	return l
}

// addr returns the address on which the host's daemon listens.
func (h *host) addr() string { return h.ip + ":7101" }

// daemon starts a node on h, bound to h's address.
func (l *netCluster) daemon(h *host, name string, args ...string) *process {
	l.t.Helper()
	p := &process{name: name, addr: h.addr(), log: &testkit.Log{}, done: make(chan struct{})}
	args = append([]string{
		"netns", "exec", h.ns, daemon, "run", "--name", name, "--bind", p.addr, "--profile", "lan", "--log-format", "json",
	}, args...)
	p.cmd = exec.Command("ip", args...) // ip execs meshnode, so the PID is the node's
	p.cmd.Stdout, p.cmd.Stderr = p.log, p.log
	p.cmd.Env = append(os.Environ(), "GOMAXPROCS=1")
	l.hostOf[p] = h
	p.launch(l.t)
	return p
}

// query runs a meshnode command on p's host and decodes its JSON output.
func (l *netCluster) query(p *process, reply any, args ...string) error {
	args = append([]string{"netns", "exec", l.hostOf[p].ns, daemon}, args...)
	out, err := exec.Command("ip", append(args, "--addr", p.addr, "-o", "json")...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	return json.Unmarshal(out, reply)
}

func (l *netCluster) ping(p *process) (*adminrpc.PingReply, error) {
	var said struct {
		Reply adminrpc.PingReply `json:"reply"`
	}
	err := l.query(p, &said, "call", "mesh.Ping", "--any", "--timeout", testkit.TargetTimeout(2*time.Second).String())
	return &said.Reply, err
}

// waitConverged waits until all members are ready and share one table that contains all of them. It
// returns the elapsed time.
func (l *netCluster) waitConverged(members ...*process) time.Duration {
	l.t.Helper()
	began := time.Now()
	var last string
	testkit.EventuallyWithReason(l.t, testkit.Timeout, func() bool {
		last = disagreement(l.ping, members)
		return last == ""
	}, func() string { return last })
	return time.Since(began)
}

// disagreement describes why the members do not share one table that contains all of them, or
// returns "" if they do.
func disagreement(ping func(*process) (*adminrpc.PingReply, error), members []*process) string {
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

// name makes a host name resolve to the given hosts in every namespace.
func (l *netCluster) name(name string, hosts ...*host) {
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
	if status := p.waitExit(t); status != 0 {
		t.Errorf("%s exited with status %d", p.name, status)
	}
}
