//go:build unix

package pgtest

import (
	"context"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/base/freeport"
)

const (
	timeout = time.Minute
	poll    = 20 * time.Millisecond
)

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// owner returns the user that runs the programs, or nil for the current one. They refuse root.
func owner(t testing.TB) *syscall.Credential {
	if os.Geteuid() != 0 {
		return nil
	}
	u, err := user.Lookup("postgres")
	check(t, err)
	uid, _ := strconv.ParseUint(u.Uid, 10, 32)
	gid, _ := strconv.ParseUint(u.Gid, 10, 32)
	return &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
}

// tempDir differs from t.TempDir in that the owner can enter the directory.
func tempDir(t testing.TB) string {
	dir, err := os.MkdirTemp("", "pgtest")
	check(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	if c := owner(t); c != nil {
		check(t, os.Chown(dir, int(c.Uid), int(c.Gid)))
	}
	return dir
}

func writeFile(t testing.TB, path, content string) {
	check(t, os.WriteFile(path, []byte(content), 0o644))
}

func freePort(t testing.TB) int {
	var reserved freeport.Set
	t.Cleanup(reserved.Release)
	addr, err := reserved.Reserve(context.Background())
	check(t, err)
	return int(addr.Port())
}

func command(t testing.TB, name string, args ...string) *exec.Cmd {
	t.Helper()
	paths, _ := filepath.Glob("/usr/lib/postgresql/*/bin/" + name)
	paths = append([]string{"/usr/sbin/" + name, name}, paths...)
	for i := len(paths) - 1; i >= 0; i-- { // the latest release first
		if path, err := exec.LookPath(paths[i]); err == nil {
			cmd := exec.Command(path, args...)
			cmd.Dir = "/"
			cmd.SysProcAttr = &syscall.SysProcAttr{Credential: owner(t)}
			exitWithParent(cmd.SysProcAttr)
			return cmd
		}
	}
	t.Fatalf("%s not found: install the packages postgresql and pgbouncer", name)
	return nil
}

func run(t testing.TB, name string, args ...string) {
	t.Helper()
	if out, err := command(t, name, args...).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", name, err, out)
	}
}

// process is a child process. exited is closed once it has been reaped.
type process struct {
	cmd    *exec.Cmd
	log    string // the path of its output
	exited chan struct{}
}

func start(t testing.TB, dir, name string, args ...string) *process {
	t.Helper()
	p := &process{cmd: command(t, name, args...), log: filepath.Join(dir, "log"), exited: make(chan struct{})}
	log, err := os.OpenFile(p.log, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
	check(t, err)
	defer log.Close()
	p.cmd.Dir = dir
	p.cmd.Stdout = log
	p.cmd.Stderr = log
	check(t, p.cmd.Start())
	go func() {
		defer close(p.exited)
		_ = p.cmd.Wait()
	}()
	return p
}

// await waits until the process accepts a connection.
func (p *process) await(t testing.TB, url string) {
	t.Helper()
	deadline := time.After(timeout)
	for {
		conn, err := connect(url)
		if err == nil {
			_ = conn.Close(context.Background())
			return
		}
		select {
		case <-time.After(poll):
			continue
		case <-p.exited:
		case <-deadline:
		}
		log, _ := os.ReadFile(p.log)
		t.Fatalf("%s did not start: %v\n%s", p.cmd.Path, err, log[max(0, len(log)-4000):])
	}
}

// stop sends the signal and waits for the exit. p may be nil, or have exited.
func (p *process) stop(signal syscall.Signal) {
	if p == nil {
		return
	}
	_ = p.cmd.Process.Signal(signal)
	select {
	case <-p.exited:
	case <-time.After(timeout):
		_ = p.cmd.Process.Kill()
		<-p.exited
	}
}
