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

func TestSidecarBrokenAppIsVisible(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		command []string
		reason  string
		noProxy bool
	}{
		"exits":         {[]string{"sh", "-c", "exit 1"}, "the app exited with status 1", false},
		"never listens": {[]string{"sleep", "600"}, `nothing listens on port \d+`, false},
		"no manifest":   {[]string{"sleep", "600"}, `nothing listens on port \d+`, true},
	} {
		t.Run(name, func(t *testing.T) {
			addrs := fixture.FreeAddrs(t, 4)
			other, broken, web, proxy := addrs[0], addrs[1], addrs[2], addrs[3]
			args := []string{"--join", other, "--http", web}
			if !c.noProxy {
				args = append(args, "--proxy", proxy, "--route", "host")
			}
			fixture.StartNode(t, "other", other, "--bootstrap")
			fixture.StartNode(t, "broken", broken, append(append(args, "--"), c.command...)...)
			fixture.AwaitMatch(t, "^503 not ready: "+c.reason, fixture.StatusAndBody("http://"+web+"/readyz"))
			fixture.AwaitMatch(t, "(?s)broken is not ready: "+c.reason+".*exit status 1$", fixture.CommandOutput(t, "health", "--ready", "--addr", broken))
			fixture.AwaitMatch(t, "(?s)\nmeshnode_app_healthy 0\n.*\nmeshnode_ready 0\n", fixture.StatusAndBody("http://"+web+"/metrics"))
			fixture.AwaitMatch(t, "broken .* app down .*\nother .* serving ", fixture.CommandOutput(t, "members", "--addr", other))
			fixture.AwaitMatch(t, `"app_unhealthy": true`, fixture.CommandOutput(t, "members", "-o", "json", "--addr", other))
			top := fixture.CommandOutput(t, "top", "--once", "--addr", other)
			fixture.AwaitMatch(t, "(?s)1 app is unhealthy. broken: "+c.reason+".*broken +app down", top)
			if c.noProxy {
				return
			}
			go func() {
				for request := fixture.StatusAndBody("http://" + proxy); t.Context().Err() == nil; <-time.After(20 * time.Millisecond) {
					request()
				}
			}()
			fixture.AwaitMatch(t, `(?s) [\d.]*[1-9][\d.]* errors/s.*\(HTTP proxy\)`, top)
		})
	}
}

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
