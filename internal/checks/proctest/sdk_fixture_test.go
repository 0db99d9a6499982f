//go:build process

package proctest

import (
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testkit"
)

func TestSDKFixtureCleansUp(t *testing.T) {
	forEachSDK(t, func(t *testing.T, s sdk) {
		app := strings.Join(s.command(t, "jobs/jobs"), " ")
		for _, c := range []struct{ name, app, test, want string }{
			{"passes", app, "curl -s --data @claims $ADDRESS/v1/dev/token", `"token"`},
			{"killed", app, "echo ran-$?; kill -9 $PPID", "ran-0"},
			{"broken app", "ls no-such-app", "true", "no-such-app"},
		} {
			t.Run(c.name, func(t *testing.T) {
				dir, temp := t.TempDir(), t.TempDir()
				project := "data-dir: kept\napp-command: echo $$ >>pids; exec " + c.app
				must(t, os.WriteFile(filepath.Join(dir, "meshnode.yaml"), []byte(project), 0o600))
				must(t, os.WriteFile(filepath.Join(dir, "claims"), []byte(`{"sub":"alice"}`), 0o600))
				cmd := fixtureRunner(t, s, dir, c.test)
				cmd.Dir, cmd.Env = dir, append(os.Environ(), "TMPDIR="+temp, "PATH="+filepath.Dir(daemon)+":"+os.Getenv("PATH"))
				if out, err := cmd.CombinedOutput(); (err == nil) != (c.name == "passes") || !strings.Contains(string(out), c.want) {
					t.Fatalf("%v, want %q in:\n%s", err, c.want, out)
				}
				pids, err := os.ReadFile(filepath.Join(dir, "pids"))
				must(t, err)
				for text := range strings.FieldsSeq(string(pids)) {
					pid, err := strconv.Atoi(text)
					must(t, err)
					awaitGone(t, []int{pid})
				}
				testkit.EventuallyWithReason(t, testkit.Timeout, func() bool { left, _ := os.ReadDir(temp); return len(left) == 0 },
					func() string { return "the temporary store remains" })
				if _, err := os.Stat(filepath.Join(dir, "kept")); err == nil {
					t.Error("the test used the project's data directory")
				}
			})
		}
	})
}

// fixtureRunner returns a command that runs a shell script while the SDK's fixture is set up. ADDRESS is its node.
func fixtureRunner(t *testing.T, s sdk, dir, script string) *exec.Cmd {
	if s.name == "python" {
		test := "import os\ndef test(meshnode_client): os.system(f'ADDRESS={meshnode_client.addresses[0]}; " + script + "')"
		must(t, os.WriteFile(filepath.Join(dir, "test_it.py"), []byte(test), 0o600))
		return exec.Command(s.interpreter, "-m", "pytest", "-s")
	}
	must(t, os.Symlink(filepath.Join(os.Getenv("PROCTEST_SDK"), "node_modules"), filepath.Join(dir, "node_modules")))
	return exec.Command(s.interpreter, "--input-type=module", "-e", `
		import { execSync } from "node:child_process";
		import { meshnodeClient } from "meshnode/vitest";
		await meshnodeClient({}, async (client) => execSync("ADDRESS=" + client.addresses[0] + "; `+script+`", { stdio: "inherit" }));`)
}
