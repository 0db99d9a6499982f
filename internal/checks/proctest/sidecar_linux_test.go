//go:build process

package proctest

import (
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testkit"
)

// The node is PID 1 of a new PID namespace. It inherits a child from the shell that it replaces, as
// from the entrypoint script of a container, and its app leaves orphans.
func TestSidecarReapsZombiesAsPID1(t *testing.T) {
	const app = `(sleep 0.01 &); (sleep 0.01 &); sleep 0.1; if mkdir "$0" 2>/dev/null; then exit 7; fi; echo second run; exec sleep 600`
	p := &process{name: "init", log: &testkit.Log{}, done: make(chan struct{})}
	p.cmd = exec.Command("sh", "-c", `sleep 0.3 & exec "$@"`, "sh",
		daemon, "run", "--name", "a", "--bind", freeAddrs(t, 1)[0], "--bootstrap", "--", "sh", "-c", app, filepath.Join(t.TempDir(), "once"))
	p.cmd.Stdout, p.cmd.Stderr = p.log, p.log
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWPID}
	if os.Getuid() != 0 {
		p.cmd.SysProcAttr.Cloneflags |= syscall.CLONE_NEWUSER
		p.cmd.SysProcAttr.UidMappings = []syscall.SysProcIDMap{{HostID: os.Getuid(), Size: 1}}
	}
	p.launch(t)
	awaitMatch(t, "(?s)exited with status 7.*second run\n", p.log.String)
	// Only the supervisor and the app remain.
	awaitMatch(t, `^\(\(\)\)$`, func() string { return descendants(strconv.Itoa(p.cmd.Process.Pid)) })
	sendSignal(t, p.cmd.Process.Pid, syscall.SIGTERM)
	if status := p.waitExit(t); status != 0 {
		t.Errorf("exit status %d", status)
	}
}

// descendants renders the process tree below pid, including zombies, as nested parentheses.
func descendants(pid string) (tree string) {
	stats, _ := filepath.Glob("/proc/[0-9]*/stat")
	for _, path := range stats {
		stat, _ := os.ReadFile(path)
		if fields := strings.Fields(string(stat[strings.LastIndex(string(stat), ")")+1:])); len(fields) > 1 && fields[1] == pid {
			tree += "(" + descendants(filepath.Base(filepath.Dir(path))) + ")"
		}
	}
	return tree
}
