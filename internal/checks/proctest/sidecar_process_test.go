//go:build process && unix

package proctest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/base/freeport"
	"github.com/meshnode/meshnode/internal/checks/testkit"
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
	*process
	dir, proxy, web, port string
}

func newNpmNode(t *testing.T) *npmNode {
	addrs := freeAddrs(t, 4)
	a := &npmNode{process: &process{addr: addrs[0]}, dir: t.TempDir(), proxy: addrs[1], web: addrs[2], port: addrs[3]}
	for name, text := range map[string]string{"package.json": `{"scripts": {"start": "node server.js; true"}}`, "server.js": npmServer} {
		if err := os.WriteFile(filepath.Join(a.dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return a
}

func (a *npmNode) start(t *testing.T) {
	a.process = start(t, "a", a.addr, "--bootstrap", "--http", a.web, "--proxy", a.proxy, "--route", "host", "--app", "http://"+a.port,
		"--", "npm", "--prefix", a.dir, "--no-update-notifier", "start")
}

// pids waits until the app serves, and returns the pids of npm's first run, the server and, on
// Linux, the helper.
func (a *npmNode) pids(t *testing.T) (pids []int) {
	t.Helper()
	texts := awaitMatch(t, `"pid":(\d+).*started the app`, a.log.String)[1:]
	for _, text := range append(texts, awaitMatch(t, `^200 (\d+) (\d+)$`, statusAndBody("http://"+a.proxy))[1:]...) {
		pid, _ := strconv.Atoi(text)
		pids = append(pids, pid)
	}
	if runtime.GOOS != "linux" {
		_ = syscall.Kill(pids[2], syscall.SIGKILL)
		return pids[:2]
	}
	return pids
}

func awaitGone(t *testing.T, pids []int) {
	t.Helper()
	for _, pid := range pids {
		testkit.EventuallyWithReason(t, testkit.TargetTimeout(20*time.Second), func() bool { return syscall.Kill(pid, 0) != nil },
			func() string { return fmt.Sprintf("process %d of %v still exists", pid, pids) })
	}
}

func sendSignal(t *testing.T, pid int, s syscall.Signal) {
	t.Helper()
	if err := syscall.Kill(pid, s); err != nil {
		t.Fatal(err)
	}
}

func TestSidecarKilledNpmLeavesNoOrphans(t *testing.T) {
	a := newNpmNode(t)
	a.start(t)
	pids := a.pids(t)
	sendSignal(t, pids[0], syscall.SIGKILL)
	awaitGone(t, pids)
	a.pids(t)
	awaitMatch(t, "\nmeshnode_app_restarts_total 1\n", statusAndBody("http://"+a.web+"/metrics"))
}

func TestSidecarKilledNodeLeavesNoOrphans(t *testing.T) {
	a := newNpmNode(t)
	a.start(t)
	pids := a.pids(t)
	sendSignal(t, a.cmd.Process.Pid, syscall.SIGKILL)
	awaitGone(t, pids)
	a.waitExit(t)
	a.start(t)
	a.pids(t)
}

func TestSidecarShutdownWaitsForAllProcesses(t *testing.T) {
	a := newNpmNode(t)
	a.start(t)
	pids := a.pids(t)
	sendSignal(t, a.cmd.Process.Pid, syscall.SIGTERM)
	awaitGone(t, []int{a.cmd.Process.Pid})
	for _, pid := range pids {
		if syscall.Kill(pid, 0) == nil {
			t.Errorf("process %d of %v outlived the node", pid, pids)
		}
	}
	if _, err := os.Stat(filepath.Join(a.dir, "graceful")); err != nil || a.waitExit(t) != 0 || strings.Contains(a.log.String(), "killing it") {
		t.Errorf("the shutdown was not graceful: %v", err)
	}
}

func TestSidecarIgnoresStaleServer(t *testing.T) {
	a := newNpmNode(t)
	stale := &process{name: "stale", log: &testkit.Log{}, done: make(chan struct{}), cmd: exec.Command("node", "testdata/chat/chat.js")}
	stale.cmd.Env = append(os.Environ(), "PORT="+strings.TrimPrefix(a.port, "127.0.0.1:"))
	stale.launch(t)
	awaitMatch(t, "^200", statusAndBody("http://"+a.port))
	a.start(t)
	awaitMatch(t, `^503 not ready: port \d+ is in use`, statusAndBody("http://"+a.web+"/readyz"))
	if got := statusAndBody("http://" + a.proxy)(); !strings.HasPrefix(got, "503") {
		t.Errorf("the proxy answered %q", got)
	}
	stale.kill()
	a.pids(t)
}

// An SDK app may never bind PORT. If another process took it, a restart would wait for the app to release it.
func TestSidecarKeepsAnUnusedPortReserved(t *testing.T) {
	p := start(t, "a", freeAddrs(t, 1)[0], "--bootstrap", "--", "sh", "-c", "echo got $PORT.; exec sleep 600")
	port, _ := strconv.Atoi(awaitMatch(t, `got (\d+)\.`, p.log.String)[1])
	if lock := fmt.Sprint("127.0.0.1:", port+1); port >= 32768 || freeport.Check(t.Context(), lock) == nil {
		t.Errorf("port %d is ephemeral, or its lock is not held", port)
	}
}

// The app gets SIGUSR1, is killed if it ignores SIGTERM, and dies with its supervisor.
func TestSidecarSignals(t *testing.T) {
	p := start(t, "a", freeAddrs(t, 1)[0], "--bootstrap", "--",
		"sh", "-c", `trap '' TERM; trap 'echo got USR$((1))' USR1; echo up $PPID $$; while :; do sleep 0.05; done`)
	first := awaitMatch(t, `up (\d+) (\d+)`, p.log.String)
	supervisor, _ := strconv.Atoi(first[1])
	// The app can print before its supervisor has reported it. A kill in between would be a failure to start.
	awaitMatch(t, "started the app", p.log.String)
	sendSignal(t, supervisor, syscall.SIGKILL)
	app, _ := strconv.Atoi(awaitMatch(t, `(?s)its supervisor exited.*up \d+ (\d+)`, p.log.String)[1])
	sendSignal(t, p.cmd.Process.Pid, syscall.SIGUSR1)
	awaitMatch(t, "got USR1", p.log.String)
	sendSignal(t, p.cmd.Process.Pid, syscall.SIGTERM)
	if status := p.waitExit(t); status != 0 || syscall.Kill(app, 0) == nil {
		t.Errorf("exit status %d, or the app outlived the node", status)
	}
}

func TestSidecarMissingCommandFailsTheNode(t *testing.T) {
	p := start(t, "a", freeAddrs(t, 1)[0], "--bootstrap", "--", "/no/such/app")
	if status := p.waitExit(t); status == 0 || !strings.Contains(p.log.String(), "cannot start the app: fork/exec /no/such/app") {
		t.Errorf("exit status %d", status)
	}
}
