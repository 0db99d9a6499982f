//go:build process && linux

package sidecar

import (
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/meshnode/meshnode/tests/fixture"
)

// npmServer answers with its pid. It starts a helper outside its process group, and takes 500 ms to
// exit after SIGTERM, which is longer than npm waits.
const npmServer = `
const helper = require('child_process').spawn('sleep', ['600'], { detached: true, stdio: 'ignore' });
require('http').createServer((_, w) => w.end(process.pid + ' ' + helper.pid)).listen(process.env.PORT, '127.0.0.1');
process.on('SIGTERM', () => setTimeout(() => { require('fs').writeFileSync('graceful', ''); process.exit(0); }, 500));
`

// npmNode is a node that runs "npm start" on a fixed port.
type npmNode struct {
	*fixture.Node
	dir, proxy, web, port string
}

func newNpmNode(t *testing.T) *npmNode {
	addrs := fixture.FreeAddrs(t, 4)
	a := &npmNode{Node: &fixture.Node{Addr: addrs[0]}, dir: t.TempDir(), proxy: addrs[1], web: addrs[2], port: addrs[3]}
	for name, text := range map[string]string{"package.json": `{"scripts": {"start": "node server.js; true"}}`, "server.js": npmServer} {
		if err := os.WriteFile(filepath.Join(a.dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return a
}

func (a *npmNode) start(t *testing.T) {
	a.Node = fixture.StartNode(t, "a", a.Addr, "--bootstrap", "--http", a.web, "--proxy", a.proxy, "--route", "host", "--app", "http://"+a.port,
		"--", "npm", "--prefix", a.dir, "--no-update-notifier", "start")
}

// pids waits until the app serves, and returns the pids of npm's first run, the server and, on
// Linux, the helper.
func (a *npmNode) pids(t *testing.T) (pids []int) {
	t.Helper()
	texts := fixture.AwaitMatch(t, `"pid":(\d+).*started the app`, a.Log.String)[1:]
	for _, text := range append(texts, fixture.AwaitMatch(t, `^200 (\d+) (\d+)$`, fixture.StatusAndBody("http://"+a.proxy))[1:]...) {
		pid, _ := strconv.Atoi(text)
		pids = append(pids, pid)
	}
	if runtime.GOOS != "linux" {
		_ = syscall.Kill(pids[2], syscall.SIGKILL)
		return pids[:2]
	}
	return pids
}

func TestSidecarKilledNpmLeavesNoOrphans(t *testing.T) {
	t.Parallel()
	a := newNpmNode(t)
	a.start(t)
	pids := a.pids(t)
	fixture.SendSignal(t, pids[0], syscall.SIGKILL)
	fixture.AwaitGone(t, pids)
	a.pids(t)
	fixture.AwaitMatch(t, "\nmeshnode_app_restarts_total 1\n", fixture.StatusAndBody("http://"+a.web+"/metrics"))
}

func TestSidecarKilledNodeLeavesNoOrphans(t *testing.T) {
	t.Parallel()
	a := newNpmNode(t)
	a.start(t)
	pids := a.pids(t)
	a.Signal(syscall.SIGKILL)
	fixture.AwaitGone(t, pids)
	a.Wait()
	a.start(t)
	a.pids(t)
}

func TestSidecarShutdownWaitsForAllProcesses(t *testing.T) {
	t.Parallel()
	a := newNpmNode(t)
	a.start(t)
	pids := a.pids(t)
	a.Signal(syscall.SIGTERM)
	fixture.AwaitGone(t, []int{a.PID()})
	for _, pid := range pids {
		if syscall.Kill(pid, 0) == nil {
			t.Errorf("process %d of %v outlived the node", pid, pids)
		}
	}
	if _, err := os.Stat(filepath.Join(a.dir, "graceful")); err != nil || a.Wait() != 0 || strings.Contains(a.Log.String(), "killing it") {
		t.Errorf("the shutdown was not graceful: %v", err)
	}
}

func TestSidecarIgnoresStaleServer(t *testing.T) {
	t.Parallel()
	a := newNpmNode(t)
	stale := fixture.Spawn(t, "stale", "env", "PORT="+fixture.PortOf(a.port), "node", fixture.Testdata("chat/chat.js"))
	fixture.AwaitMatch(t, "^200", fixture.StatusAndBody("http://"+a.port))
	a.start(t)
	fixture.AwaitMatch(t, `^503 not ready: port \d+ is in use`, fixture.StatusAndBody("http://"+a.web+"/readyz"))
	if got := fixture.StatusAndBody("http://" + a.proxy)(); !strings.HasPrefix(got, "503") {
		t.Errorf("the proxy answered %q", got)
	}
	stale.Kill()
	a.pids(t)
}

// The app gets SIGUSR1, is killed if it ignores SIGTERM, and dies with its supervisor.
func TestSidecarSignals(t *testing.T) {
	t.Parallel()
	p := fixture.StartNode(t, "a", fixture.FreeAddr(t), "--bootstrap", "--serve", "app.*", "--",
		"sh", "-c", `trap '' TERM; trap 'echo got USR$((1))' USR1; echo up $PPID $$; while :; do sleep 0.05; done`)
	first := fixture.AwaitMatch(t, `up (\d+) (\d+)`, p.Log.String)
	supervisor, _ := strconv.Atoi(first[1])
	// The app can print before its supervisor has reported it. A kill in between would be a failure to start.
	fixture.AwaitMatch(t, "started the app", p.Log.String)
	fixture.SendSignal(t, supervisor, syscall.SIGKILL)
	app, _ := strconv.Atoi(fixture.AwaitMatch(t, `(?s)its supervisor exited.*up \d+ (\d+)`, p.Log.String)[1])
	p.Signal(syscall.SIGUSR1)
	fixture.AwaitMatch(t, "got USR1", p.Log.String)
	p.Signal(syscall.SIGTERM)
	if status := p.Wait(); status != 0 || syscall.Kill(app, 0) == nil {
		t.Errorf("exit status %d, or the app outlived the node", status)
	}
}

func TestSidecarMissingCommandFailsTheNode(t *testing.T) {
	t.Parallel()
	p := fixture.StartNode(t, "a", fixture.FreeAddr(t), "--bootstrap", "--serve", "app.*", "--", "/no/such/app")
	if status := p.Wait(); status == 0 || !strings.Contains(p.Log.String(), "cannot start the app: fork/exec /no/such/app") {
		t.Errorf("exit status %d", status)
	}
}
