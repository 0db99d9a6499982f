//go:build process && linux

package sidecar

import (
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/tests/fixture"
)

// An app may call the mesh before it listens, while its node is not ready yet.
func TestSidecarAppCallsMeshDuringStart(t *testing.T) {
	t.Parallel()
	addrs := fixture.FreeAddrs(t, 2)
	fixture.StartNode(t, "a", addrs[0], "--bootstrap", "--http", addrs[1], "--serve", "cart.*", "--",
		"sh", "-c", `"$0" call mesh.Echo --key k && exec node ../testdata/cart/cart.js`, fixture.Meshnode(t))
	fixture.AwaitMatch(t, "^200 ready", fixture.StatusAndBody("http://"+addrs[1]+"/readyz"))
}

func TestSidecarDevShowsWhyAppFails(t *testing.T) {
	t.Parallel()
	const want = `(?s)the app is unhealthy on \d nodes?\. node-\d: the app exited with status 3`
	args := []string{
		"dev", "--nodes", "3", "--base-port", "0", "--log-dir", t.TempDir(), "--serve", "cart.*",
		"--app-command", "echo on stdout; echo on stderr >&2; exit 3",
	}
	check := func(out string) {
		t.Helper()
		if !regexp.MustCompile(want).MatchString(out) || !strings.Contains(out, "│ on stdout\n  │ on stderr\n") || strings.Count(out, "on stderr") != 1 {
			t.Errorf("want the exit status, and the output once:\n%s", out)
		}
	}
	once := fixture.CommandOutput(t, append(args, "--once")...)()
	if check(once); !strings.HasSuffix(once, "exit status 1") {
		t.Errorf("dev --once did not fail:\n%s", once)
	}
	live := fixture.Launch(t, "dev", exec.Command(fixture.Meshnode(t), args...))
	fixture.AwaitMatch(t, want, live.Log.String)
	fixture.AwaitMatch(t, "3 of 3 processes run, all agree", live.Log.String)
	live.Signal(syscall.SIGINT)
	live.Wait()
	check(live.Log.String())
}

// Nagle's algorithm and delayed ACKs add at least 40 ms to every call on a connection but the first
// few. A busy machine delays some calls, but not all of a hundred.
func TestSidecarExamplesAvoidDelayedACK(t *testing.T) {
	t.Parallel()
	for program := range cartApps {
		t.Run(program, func(t *testing.T) {
			n := startCarts(t, 1, program).Node(0)
			fastest := time.Hour
			for i := range 120 {
				began := time.Now()
				if got := call(n, "cart.Show?key=a", "{}"); !strings.HasPrefix(got, "200 ") {
					t.Fatal(got)
				}
				if i >= 20 {
					fastest = min(fastest, time.Since(began))
				}
			}
			testkit.TargetAtMost(t, "the fastest call", fastest, 25*time.Millisecond)
		})
	}
}
