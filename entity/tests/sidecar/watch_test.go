//go:build process && linux

package sidecar

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/tests/fixture"
)

// watchedApp counts calls, and replies with the expression that replaces REPLY.
const watchedApp = `import json, os
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.answer({"kinds": [{"name": "counter", "methods": [{"name": "Add"}]}]})

    def do_POST(self):
        n = (json.loads(self.rfile.read(int(self.headers["Content-Length"])))["state"] or 0) + 1
        self.answer({"state": n, "reply": REPLY})

    def answer(self, value):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(value).encode())

ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
`

func TestSidecarWatchKeepsState(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	save := func(reply string) {
		if err := os.WriteFile(filepath.Join(dir, "app.py"), []byte(strings.Replace(watchedApp, "REPLY", reply, 1)), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	save(`"old %d" % n`)
	dev := fixture.StartDev(t, dir, 3, "--app-command", "python3 app.py", "--watch", ".", "--data-dir", "data")
	await := func(pattern string) (match []string) {
		t.Helper()
		testkit.EventuallyWithReason(t, testkit.Timeout, func() bool {
			match = regexp.MustCompile(pattern).FindStringSubmatch(dev.Log.String())
			return match != nil
		}, func() string { return "dev did not print " + pattern })
		return match
	}
	url := await(`curl -d '\{\}' '(.*counter.Add.*)'`)[1]
	// Each attempt has the same Idempotency-Key, so the call counts once. The key "probe" shows
	// which code is running without changing the state of "alice".
	call := func(url, id, want string) {
		t.Helper()
		var got []byte
		testkit.EventuallyWithReason(t, testkit.Timeout, func() bool {
			r, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, url, strings.NewReader("{}"))
			if id != "" {
				r.Header.Set("Idempotency-Key", id)
			}
			if resp, err := http.DefaultClient.Do(r); err == nil {
				got, _ = io.ReadAll(resp.Body)
				_ = resp.Body.Close()
			}
			return strings.HasPrefix(string(got), want)
		}, func() string { return "got " + string(got) + ", want " + want })
	}
	call(url, "first", `"old 1"`)

	save(`(`)
	await(`(?s)app.py changed; restarting the apps.*SyntaxError`)
	save(`"newer %d" % n`)
	await(`(?s)SyntaxError.*app.py changed; restarting the apps`)
	call(strings.Replace(url, "alice", "probe", 1), "", `"newer`)
	call(url, "second", `"newer 2"`)

	dev.Signal(syscall.SIGTERM)
	if status := dev.Wait(); status != 0 || strings.Count(dev.Log.String(), "changed; restarting") != 2 {
		t.Errorf("exit status %d; want 0, after two restarts", status)
	}
}

func TestSidecarDevMigratesAfterEachRestart(t *testing.T) {
	t.Parallel()
	const app = `from meshnode import Entity, serve
kinds = [Entity(storage, state={"n": 0}, storage=storage, %s) for storage in ("durable", "memory")]
for kind in kinds:
    kind.method("Set")(lambda ctx: ctx.state.update(n=1))
serve(*kinds)
`
	dir := t.TempDir()
	save := func(options string) {
		fixture.Must(t, os.WriteFile(filepath.Join(dir, "app.py"), fmt.Appendf(nil, app, options), 0o600))
	}
	save("schema=1")
	dev := fixture.StartDev(t, dir, 2, "--profile", "lan", "--app-command", "python3 -B app.py", "--watch", ".", "--data-dir", "data")
	fixture.AwaitMatch(t, "Entities: durable, memory", dev.Log.String)
	kinds := []string{"durable", "memory"}
	for _, kind := range kinds {
		dev.Await("call "+kind+".Set --key alice", 0)
	}

	save(`schema=2, migrate=lambda old, _: {"total": old["typo"]}`)
	for _, kind := range kinds {
		fixture.AwaitMatch(t, kind+" has completed: 1 visited, 0 converted, 1 failed\n  alice: ", dev.Log.String)
	}
	save(`schema=2, migrate=lambda old, _: {"n": 0, "total": old["n"]}`)
	for _, kind := range kinds {
		fixture.AwaitMatch(t, kind+" has completed: 1 visited, 1 converted, 0 failed", dev.Log.String)
		dev.Await("entity show "+kind+" alice", 0, `"total": 1`)
	}
	dev.Terminate()
}
