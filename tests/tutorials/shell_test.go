//go:build process && linux

package tutorials

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"
)

const (
	commandTimeout = 8 * time.Minute // allows for a build with an empty cache
	retryTimeout   = 90 * time.Second
)

// prelude precedes each script. ready succeeds once the store accepts writes, and all five nodes of
// "meshnode dev" route a service to all five apps. It checks /readyz first, because a table also
// lists all nodes while no app is healthy.
const prelude = `set -aeo pipefail
PYTHONPATH=${PYTHONPATH:-/usr/lib/python3/dist-packages} # Debian's aiohttp stands for that of pip.
ready() {
	curl --fail --fail-early "http://127.0.0.1:[7180-7184]/readyz"
	for port in {7101..7105}; do
		meshnode owner alice --service "$1" --owners 5 --addr 127.0.0.1:$port | grep -E '(node-.*){5}'
	done
	meshnode store status
}
`

// saveState passes the variables, including PWD, to the next script.
const saveState = `trap 'env -0 >"$HOME/.env"' EXIT` + "\n"

// A shell runs the steps of one page, as the reader's current terminal would.
type shell struct {
	t        *testing.T
	home     string
	dir      string
	env      []string
	freshEnv []string // of a new terminal
	devLog   string   // output file of the last background step
}

func (sh *shell) do(ctx context.Context, s step) error {
	switch {
	case s.file != "":
		return sh.write(s)
	case s.mode == "background":
		cmd, log := sh.start(ctx, s.text)
		sh.t.Cleanup(func() { _ = cmd.Wait() })
		sh.killAtCleanup(cmd, log)
		sh.devLog, sh.dir, sh.env = log, sh.home, sh.freshEnv
		return poll(ctx, commandTimeout, func() error { // "go run" builds first
			if read(sh.t, log) == "" {
				return errors.New("no output")
			}
			return nil
		})
	case s.mode == "retry":
		return poll(ctx, retryTimeout, func() error {
			err := sh.run(ctx, s)
			if err != nil && s.want != "" {
				sh.t.Logf("line %d: retrying: %v", s.line, err)
			}
			return err
		})
	}
	return sh.run(ctx, s)
}

func (sh *shell) write(s step) (err error) {
	path, text := filepath.Join(sh.dir, s.file), s.text
	if !strings.HasPrefix(path, sh.home+"/") {
		return fmt.Errorf("%s is outside the temporary HOME", path)
	}
	if s.mode == "diff" {
		if text, err = applyDiff(read(sh.t, path), s.text); err != nil {
			return err
		}
	}
	return os.WriteFile(path, []byte(text), 0o600)
}

func (sh *shell) run(ctx context.Context, s step) error {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	cmd, log := sh.start(ctx, saveState+sh.insertPIDs(s.text))
	err := cmd.Wait()
	if syscall.Kill(-cmd.Process.Pid, 0) == nil { // the script has left processes running
		sh.killAtCleanup(cmd, log)
	}
	if got := read(sh.t, log); (err != nil) != (s.mode == "fails") || !matches(s.want, got) {
		return fmt.Errorf("%s\n%v, with the output:\n%s\nthe page shows:\n%s", s.text, cmd.ProcessState, got, s.want)
	}
	sh.env = strings.Split(read(sh.t, filepath.Join(sh.home, ".env")), "\x00")
	for _, variable := range sh.env {
		if dir, ok := strings.CutPrefix(variable, "PWD="); ok {
			sh.dir = dir
		}
	}
	return nil
}

// start runs script in a new process group. Its output goes to a file, because Wait would block on
// a pipe that a background process has inherited.
func (sh *shell) start(ctx context.Context, script string) (cmd *exec.Cmd, log string) {
	out, err := os.CreateTemp(sh.home, ".output")
	must(sh.t, err)
	defer out.Close()
	cmd = exec.CommandContext(ctx, "bash", "-c", prelude+script)
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr = sh.dir, sh.env, out, out
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	must(sh.t, cmd.Start())
	return cmd, out.Name()
}

// killAtCleanup kills the process group of cmd. The nodes and apps of "meshnode dev" have their
// own groups, but on Linux they exit with their parent.
func (sh *shell) killAtCleanup(cmd *exec.Cmd, log string) {
	sh.t.Cleanup(func() {
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
		if sh.t.Failed() {
			sh.t.Logf("background output:\n%s", read(sh.t, log))
		}
	})
}

func (sh *shell) insertPIDs(script string) string {
	if sh.devLog != "" {
		for _, m := range regexp.MustCompile(`node-(\d) .* pid (\d+) `).FindAllStringSubmatch(read(sh.t, sh.devLog), -1) {
			script = strings.ReplaceAll(script, "PID_OF_NODE_"+m[1], m[2])
		}
	}
	return script
}

// poll calls try until it succeeds, and returns its last error after the timeout.
func poll(ctx context.Context, timeout time.Duration, try func() error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for {
		err := try()
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(300 * time.Millisecond):
		}
	}
}

func read(t *testing.T, path string) string {
	t.Helper()
	data, err := os.ReadFile(path)
	must(t, err)
	return string(data)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
