//go:build process

package proctest

import (
	"strings"
	"syscall"
	"testing"
	"time"
)

// signal sends a signal to a process.
func (p *process) signal(t *testing.T, s syscall.Signal) {
	t.Helper()
	if err := p.cmd.Process.Signal(s); err != nil {
		t.Fatal(err)
	}
}

// A process is frozen, replaced under its name at another address, and resumed. It must end as soon
// as it has contacted one of the others, and its successor must stay.
func TestJoiningReplaced(t *testing.T) {
	c := startCluster(t, 3, "--profile", "lan")
	old := c.members[2]
	old.signal(t, syscall.SIGSTOP)
	c.drop(old)
	c.agree(2, 30*time.Second)
	c.add(old.name, freeAddrs(t, 1)[0], "--profile", "lan")
	c.agree(3, 20*time.Second)
	began := time.Now()
	old.signal(t, syscall.SIGCONT)
	if status := old.exit(t); status != 1 {
		t.Errorf("it ended with %d; want 1", status)
	}
	row(t, "a process that was frozen and replaced ends", time.Since(began), 2*time.Second)
	if log := old.log.String(); !strings.Contains(log, "this process did not run for a while") || !strings.Contains(log, "node name is taken") {
		t.Errorf("it does not say why:\n%s", log)
	}
	c.agree(3, 5*time.Second)
}

// A process is frozen until the others consider it dead. When it resumes, it must rejoin them.
func TestJoiningThawed(t *testing.T) {
	c := startCluster(t, 3)
	frozen := c.members[2]
	frozen.signal(t, syscall.SIGSTOP)
	c.drop(frozen)
	c.agree(2, 30*time.Second)
	began := time.Now()
	frozen.signal(t, syscall.SIGCONT)
	c.members = append(c.members, frozen)
	c.agree(3, 30*time.Second)
	row(t, "a process that was frozen until it was dropped is back", time.Since(began), 5*time.Second)
}
