//go:build process && linux

package sdk

import (
	"bufio"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/tests/fixture"
)

// chargingApp appends a character to the file "charges" whenever its handler runs.
const chargingApp = `
from meshnode import Entity, serve
card = Entity("card", state=0)
@card.method("Charge")
def charge(ctx):
    with open("charges", "a") as file:
        file.write("x")
    ctx.state += 1
    return ctx.state
serve(card)
`

// devTestCommand returns "dev --test" in a new project. Its cleanup checks that no app or store remains.
func devTestCommand(t *testing.T, app string, flags ...string) *exec.Cmd {
	dir, temp := t.TempDir(), t.TempDir()
	project := "data-dir: kept\napp-command: echo $$ >>pids; exec " + app
	fixture.Must(t, os.WriteFile(filepath.Join(dir, "meshnode.yaml"), []byte(project), 0o600))
	fixture.Must(t, os.WriteFile(filepath.Join(dir, "app.py"), []byte(chargingApp), 0o600))
	t.Cleanup(func() {
		pids, err := os.ReadFile(filepath.Join(dir, "pids"))
		fixture.Must(t, err)
		for text := range strings.FieldsSeq(string(pids)) {
			pid, err := strconv.Atoi(text)
			fixture.Must(t, err)
			fixture.AwaitGone(t, []int{pid})
		}
		if left, _ := os.ReadDir(temp); len(left) > 0 {
			t.Errorf("the temporary store remains: %v", left)
		}
		if _, err := os.Stat(filepath.Join(dir, "kept")); err == nil {
			t.Error("the test used the project's data directory")
		}
	})
	cmd := exec.CommandContext(t.Context(), fixture.Meshnode(t), append([]string{"dev", "--test"}, flags...)...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "TMPDIR="+temp)
	return cmd
}

func TestSDKDevTestRunsAHandlerTwiceOnlyWithFaults(t *testing.T) {
	t.Parallel()
	for flag, want := range map[string]int{"--faults=false": 1, "--faults": 2} {
		t.Run(flag, func(t *testing.T) {
			cmd := devTestCommand(t, "/usr/bin/python3 app.py", flag)
			cmd.Stderr = t.Output()
			stdin, err := cmd.StdinPipe()
			fixture.Must(t, err)
			stdout, err := cmd.StdoutPipe()
			fixture.Must(t, err)
			fixture.Must(t, cmd.Start())
			address, err := bufio.NewReader(stdout).ReadString('\n')
			fixture.Must(t, err)

			url := strings.TrimSpace(address) + "/v1/call/card.Charge?key=k"
			reply, err := exec.Command("curl", "-sS", "--noproxy", "*", "-X", "POST", url).CombinedOutput()
			charges, _ := os.ReadFile(filepath.Join(cmd.Dir, "charges"))
			if strings.TrimSpace(string(reply)) != "1" || len(charges) != want {
				t.Errorf("reply %q (%v) after %d charges, want 1 after %d", reply, err, len(charges), want)
			}
			fixture.Must(t, stdin.Close())
			fixture.Must(t, cmd.Wait())
		})
	}
}

func TestSDKDevTestReportsABrokenApp(t *testing.T) {
	t.Parallel()
	cmd := devTestCommand(t, "ls no-such-app")
	_, err := cmd.StdinPipe() // dev runs while this is open
	fixture.Must(t, err)
	if out, err := cmd.CombinedOutput(); err == nil || !strings.Contains(string(out), "no-such-app") {
		t.Fatalf("%v, want a failure with the app's output:\n%s", err, out)
	}
}

func TestSDKTestOptionsAreRefusedOutsideDev(t *testing.T) {
	binary := fixture.Meshnode(t) // The build must not count towards the timeout.
	for flag, want := range map[string]string{"--dev-faults": "only for the nodes of", "--harness": "unknown flag"} {
		ctx, cancel := context.WithTimeout(t.Context(), testkit.Timeout)
		out, err := exec.CommandContext(ctx, binary, "run", flag).CombinedOutput()
		cancel()
		if err == nil || !strings.Contains(string(out), want) {
			t.Errorf("run %s: %v, want %q in:\n%s", flag, err, want, out)
		}
	}
}
