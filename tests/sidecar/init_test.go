//go:build process && linux

package sidecar

import (
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/meshnode/meshnode/tests/fixture"
)

// The node is PID 1 of a new PID namespace. It inherits a child from the shell that it replaces, as
// from the entrypoint script of a container, and its app leaves orphans.
func TestSidecarReapsZombiesAsPID1(t *testing.T) {
	t.Parallel()
	const app = `(sleep 0.01 &); (sleep 0.01 &); sleep 0.1; if mkdir "$0" 2>/dev/null; then exit 7; fi; echo second run; exec sleep 600`
	cmd := exec.Command("sh", "-c", `sleep 0.3 & exec "$@"`, "sh",
		fixture.Meshnode(t), "run", "--name", "a", "--bind", fixture.FreeAddr(t), "--bootstrap", "--serve", "app.*", "--", "sh", "-c", app, filepath.Join(t.TempDir(), "once"))
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWPID}
	if os.Getuid() != 0 {
		cmd.SysProcAttr.Cloneflags |= syscall.CLONE_NEWUSER
		cmd.SysProcAttr.UidMappings = []syscall.SysProcIDMap{{HostID: os.Getuid(), Size: 1}}
	}
	p := fixture.Launch(t, "init", cmd)
	fixture.AwaitMatch(t, "(?s)exited with status 7.*second run\n", p.Log.String)
	// Only the supervisor and the app remain.
	fixture.AwaitMatch(t, `^\(\(\)\)$`, func() string { return descendants(strconv.Itoa(p.PID())) })
	p.Terminate()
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
