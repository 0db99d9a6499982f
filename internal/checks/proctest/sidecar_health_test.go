//go:build process

package proctest

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
)

// awaitMatch waits until the text that get returns matches a pattern, and returns the submatches.
func awaitMatch(t *testing.T, pattern string, get func() string) (match []string) {
	t.Helper()
	var text string
	re := regexp.MustCompile(pattern)
	testkit.EventuallyWithReason(t, testkit.TargetTimeout(30*time.Second), func() bool {
		text = get()
		match = re.FindStringSubmatch(text)
		return match != nil
	}, func() string { return fmt.Sprintf("no match of %q in:\n%s", pattern, text) })
	return match
}

// statusAndBody returns a function that GETs a URL and returns the status code and the body.
func statusAndBody(url string) func() string {
	return func() string {
		client := http.Client{Timeout: testkit.Timeout, Transport: &http.Transport{DisableKeepAlives: true}}
		resp, err := client.Get(url) //nolint:noctx // the client has a timeout
		if err != nil {
			return err.Error()
		}
		defer resp.Body.Close()
		body, _ := io.ReadAll(resp.Body)
		return fmt.Sprintf("%d %s", resp.StatusCode, body)
	}
}

// cliOutput returns a function that runs meshnode and returns its output followed by its error.
func cliOutput(args ...string) func() string {
	return func() string {
		ctx, cancel := context.WithTimeout(context.Background(), testkit.Timeout)
		defer cancel()
		out, err := exec.CommandContext(ctx, daemon, args...).CombinedOutput()
		return fmt.Sprint(string(out), err)
	}
}

func TestSidecarBrokenAppIsVisible(t *testing.T) {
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
			addrs := freeAddrs(t, 4)
			other, broken, web, proxy := addrs[0], addrs[1], addrs[2], addrs[3]
			args := []string{"--join", other, "--http", web}
			if !c.noProxy {
				args = append(args, "--proxy", proxy, "--route", "host")
			}
			start(t, "other", other, "--bootstrap")
			start(t, "broken", broken, append(append(args, "--"), c.command...)...)
			awaitMatch(t, "^503 not ready: "+c.reason, statusAndBody("http://"+web+"/readyz"))
			awaitMatch(t, "(?s)broken is not ready: "+c.reason+".*exit status 1$", cliOutput("health", "--ready", "--addr", broken))
			awaitMatch(t, "(?s)\nmeshnode_app_healthy 0\n.*\nmeshnode_ready 0\n", statusAndBody("http://"+web+"/metrics"))
			awaitMatch(t, "broken .* app down .*\nother .* serving ", cliOutput("members", "--addr", other))
			awaitMatch(t, `"app_unhealthy": true`, cliOutput("members", "-o", "json", "--addr", other))
			top := cliOutput("top", "--once", "--addr", other)
			awaitMatch(t, "(?s)1 app is unhealthy. broken: "+c.reason+".*broken +app down", top)
			if c.noProxy {
				return
			}
			go func() {
				for request := statusAndBody("http://" + proxy); t.Context().Err() == nil; <-time.After(20 * time.Millisecond) {
					request()
				}
			}()
			awaitMatch(t, `(?s) [\d.]*[1-9][\d.]* errors/s.*\(HTTP proxy\)`, top)
		})
	}
}

// An app may call the mesh before it listens, while its node is not ready yet.
func TestSidecarAppCallsMeshDuringStart(t *testing.T) {
	addrs := freeAddrs(t, 2)
	start(t, "a", addrs[0], "--bootstrap", "--http", addrs[1], "--serve", "cart.*", "--",
		"sh", "-c", `"$0" call mesh.Echo --key k && exec node testdata/cart/cart.js`, daemon)
	awaitMatch(t, "^200 ready", statusAndBody("http://"+addrs[1]+"/readyz"))
}

func TestSidecarDevShowsWhyAppFails(t *testing.T) {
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
	once := cliOutput(append(args, "--once")...)()
	if check(once); !strings.HasSuffix(once, "exit status 1") {
		t.Errorf("dev --once did not fail:\n%s", once)
	}
	live := &process{name: "dev", cmd: exec.Command(daemon, args...), log: &testkit.Log{}, done: make(chan struct{})}
	live.cmd.Stdout, live.cmd.Stderr = live.log, live.log
	live.launch(t)
	awaitMatch(t, want, live.log.String)
	awaitMatch(t, "3 of 3 processes run, all agree", live.log.String)
	if err := live.cmd.Process.Signal(os.Interrupt); err != nil {
		t.Fatal(err)
	}
	live.waitExit(t)
	check(live.log.String())
}

// Nagle's algorithm and delayed ACKs add at least 40 ms to every call on a connection but the first
// few. A busy machine delays some calls, but not all of a hundred.
func TestSidecarExamplesAvoidDelayedACK(t *testing.T) {
	for program, interpreter := range map[string]string{"cart/cart.py": "python3", "cart/cart.js": "node", "cart/cart.rb": "ruby"} {
		t.Run(program, func(t *testing.T) {
			c := startSidecars(t, 1, interpreter, program, "cart.Show", "{}", "--serve", "cart.*")
			fastest := time.Hour
			for i := range 120 {
				began := time.Now()
				if status, text, err := c.call(c.http["node-1"], "cart.Show?key=a"); status != 200 {
					t.Fatal(status, text, err)
				}
				if i >= 20 {
					fastest = min(fastest, time.Since(began))
				}
			}
			testkit.TargetAtMost(t, "the fastest call", fastest, 25*time.Millisecond)
		})
	}
}
