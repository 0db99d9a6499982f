//go:build process

package proctest

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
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
	dir := t.TempDir()
	save := func(reply string) {
		if err := os.WriteFile(filepath.Join(dir, "app.py"), []byte(strings.Replace(watchedApp, "REPLY", reply, 1)), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	save(`"old %d" % n`)
	dev := &process{name: "dev", log: &testkit.Log{}, done: make(chan struct{})}
	dev.cmd = exec.Command(daemon, "dev", "-n", "3", "--base-port", "0", "--app-command", "python3 app.py", "--watch", ".", "--data-dir", "data", "--log-dir", "logs")
	dev.cmd.Dir, dev.cmd.Stdout, dev.cmd.Stderr = dir, dev.log, dev.log
	dev.launch(t)
	await := func(pattern string) (match []string) {
		t.Helper()
		testkit.EventuallyWithReason(t, testkit.Timeout, func() bool {
			match = regexp.MustCompile(pattern).FindStringSubmatch(dev.log.String())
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

	_ = dev.cmd.Process.Signal(syscall.SIGTERM)
	if status := dev.waitExit(t); status != 0 || strings.Count(dev.log.String(), "changed; restarting") != 2 {
		t.Errorf("exit status %d; want 0, after two restarts", status)
	}
}

func TestSidecarWatchSeesTwoPythonEditsInOneSecond(t *testing.T) {
	t.Setenv("PYTHONDONTWRITEBYTECODE", "")
	dir := t.TempDir()
	save := func(version int64) {
		temp, modified := filepath.Join(dir, "lib.tmp"), time.UnixMilli(1e12+version)
		must(t, os.WriteFile(temp, fmt.Appendf(nil, "print('version %d', flush=True)", version), 0o600))
		must(t, os.Chtimes(temp, modified, modified))
		must(t, os.Rename(temp, filepath.Join(dir, "lib.py")))
	}
	save(1)
	p := start(t, "a", freeAddrs(t, 1)[0], "--bootstrap", "--watch", dir, "--", "env", "PYTHONPATH="+dir, "python3", "-c", "import lib, time; time.sleep(600)")
	awaitMatch(t, "version 1", p.log.String)
	save(2)
	awaitMatch(t, "version 2", p.log.String)
}
