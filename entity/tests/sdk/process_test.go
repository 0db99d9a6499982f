//go:build process && linux

package sdk

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/tests/entityfixture"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/tests/fixture"
)

// These tests run testdata/jobs. They use no SDK client, whose retries would hide a failed call.

func (n *sdkNode) job(method, key, request string, header ...string) string {
	return fixture.ResponseText(fixture.PostJSON(n.URL+"/v1/call/job."+method+"?key="+key, request, header...))
}

// expectCount increments a key, and checks the result.
func (n *sdkNode) expectCount(t *testing.T, key string, want int) {
	t.Helper()
	if got := n.job("Add", key, ""); got != fmt.Sprint("200 ", want) {
		t.Errorf("%s: got %s, want the count %d", key, got, want)
	}
}

// appWorker identifies a process of the app.
type appWorker struct {
	Pid          int
	Node, Worker string
}

func (n *sdkNode) workerOf(t *testing.T, key string) appWorker {
	t.Helper()
	reply, ok := strings.CutPrefix(n.job("Where", key, ""), "200 ")
	if !ok {
		t.Fatalf("%s: %s", key, reply)
	}
	return decodeExact[appWorker](t, []byte(reply))
}

// awaitWorkers waits until two processes serve keys, and returns the keys by worker number. Each has
// served them twice in a row.
func (n *sdkNode) awaitWorkers(t *testing.T) (keys map[string][]string) {
	t.Helper()
	testkit.EventuallyWithReason(t, testkit.Timeout, func() bool {
		previous := fmt.Sprint(keys)
		keys = map[string][]string{}
		for _, key := range fixture.Keys(41) { // an odd number, or round robin would pass
			number := n.workerOf(t, key).Worker
			keys[number] = append(keys[number], key)
		}
		return len(keys) == 2 && len(keys["1"]) >= 5 && len(keys["2"]) >= 5 && fmt.Sprint(keys) == previous
	}, func() string { return fmt.Sprint("the keys are not spread over the workers, or do not stay: ", keys) })
	return keys
}

// load increments new keys until stop is called. Each call must succeed, and count once.
func (n *sdkNode) load(t *testing.T, keys ...string) (stop func()) {
	ctx, wg, stop := fixture.Background(t)
	for _, key := range keys {
		wg.Go(func() {
			for count := 1; !t.Failed() && pause.Sleep(ctx, 5*time.Millisecond); count++ {
				n.expectCount(t, key, count)
			}
		})
	}
	return stop
}

// hold starts a streamed call to a new key, and returns its process. finish checks that it succeeds.
func (n *sdkNode) hold(t *testing.T, key string) (pid int, finish func()) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "continue")
	resp, err := fixture.PostJSON(n.URL+"/v1/call/job.Hold?key="+key, strconv.Quote(file), "Accept", "application/x-ndjson")
	fixture.Must(t, err)
	t.Cleanup(func() { _ = resp.Body.Close() })
	lines := bufio.NewReader(resp.Body)
	first, _ := lines.ReadString('\n')
	if _, err := fmt.Sscanf(first, `{"chunk":%d}`, &pid); err != nil {
		t.Fatalf("the stream starts with %q", first)
	}
	return pid, func() {
		t.Helper()
		fixture.Must(t, os.WriteFile(file, nil, 0o600))
		if rest, _ := io.ReadAll(lines); strings.TrimSpace(string(rest)) != `{"reply":1}` {
			t.Errorf("the stream ends with %q", rest)
		}
	}
}

func TestSDKWorkerRestartFailsNoCall(t *testing.T) {
	entityfixture.ForEachSDK(t, func(t *testing.T, s entityfixture.SDK) {
		n := startSDKNode(t, "builtin", s.Command(t, "jobs/jobs"), "--app-workers", "2")
		keys := n.awaitWorkers(t)
		defer n.load(t, keys["1"][1], keys["1"][2], keys["2"][1], keys["2"][2])()
		first := n.workerOf(t, keys["1"][0])
		if first.Node != n.Name {
			t.Errorf("MESHNODE_NAME is %q, want %q", first.Node, n.Name)
		}
		fixture.SendSignal(t, first.Pid, syscall.SIGKILL)
		fixture.AwaitGone(t, []int{first.Pid})
		n.awaitWorkers(t)

		second, finish := n.hold(t, keys["2"][0])
		fixture.SendSignal(t, second, syscall.SIGTERM)
		testkit.EventuallyWithReason(t, testkit.Timeout, func() bool { return n.workerOf(t, keys["2"][3]).Pid != second },
			func() string { return "a draining worker still gets calls" })
		finish()
		fixture.AwaitGone(t, []int{second})
		n.awaitWorkers(t)
	})
}

func TestSDKWatchFailsNoCall(t *testing.T) {
	entityfixture.ForEachSDK(t, func(t *testing.T, s entityfixture.SDK) {
		app := s.Command(t, "jobs/jobs")
		source, err := os.ReadFile(app[len(app)-1])
		fixture.Must(t, err)
		dir := t.TempDir()
		fixture.Must(t, os.Symlink(filepath.Join(entityfixture.Apps(t), "node_modules"), filepath.Join(dir, "node_modules")))
		app[len(app)-1] = filepath.Join(dir, "jobs"+s.Extension)
		fixture.Must(t, os.WriteFile(app[len(app)-1], source, 0o600))
		workers := map[string]string{"typescript": "2", "python": "1"}[s.Name] // covers both in the time of one
		n := startSDKNode(t, "memory", app, "--app-workers", workers, "--watch", dir)
		defer n.load(t, fixture.Keys(4)...)()
		for _, method := range []string{"OldName", "NewName"} { // the second changes the manifest
			pid, finish := n.hold(t, method)
			fixture.Must(t, os.WriteFile(app[len(app)-1], []byte(strings.NewReplacer("OldName", method, "old reply", method).Replace(string(source))), 0o600))
			for _, key := range fixture.Keys(20) {
				fixture.AwaitMatch(t, `^200 "`+method, func() string { return n.job(method, key, "") })
			}
			finish()
			fixture.AwaitGone(t, []int{pid})
		}
	})
}

func TestSDKSeparatelyStartedApp(t *testing.T) {
	entityfixture.ForEachSDK(t, func(t *testing.T, s entityfixture.SDK) {
		dir, command := t.TempDir(), s.Command(t, "jobs/jobs")
		socket := map[string]string{"typescript": filepath.Join(dir, "s"), "python": fixture.FreeAddr(t)}[s.Name]
		fixture.Must(t, os.WriteFile(filepath.Join(dir, "secret"), []byte(appSecret), 0o600))
		early := connectApp(t, socket, "@"+filepath.Join(dir, "secret"), command)
		early.AwaitLog(socket) // it says that the node is absent
		n := startSDKNode(t, "builtin", nil, "--app-socket", socket, "--app-secret", appSecret)
		n.expectCount(t, "a", 1)
		n.crashAndRestart(t)
		n.expectCount(t, "a", 2)

		intruder := connectApp(t, socket, strings.ToUpper(appSecret), command)
		if intruder.Wait() == 0 || !strings.Contains(intruder.Log.String(), "secret") {
			t.Error("an app with a wrong secret did not fail with that reason")
		}
		fixture.AwaitMatch(t, `\nmeshnode_app_connection_errors_total\{\w+="wrong-secret"\} 1\n`, fixture.StatusAndBody(n.URL+"/metrics"))

		early.Terminate()
		fixture.AwaitMatch(t, "^503", fixture.StatusAndBody(n.URL+"/readyz"))
		connectApp(t, socket, appSecret+"\n", command) // as in a Kubernetes Secret that was made from a file
		fixture.AwaitMatch(t, "^200", fixture.StatusAndBody(n.URL+"/readyz"))
		n.expectCount(t, "a", 3)
	})
}

// The proxy reaches the app's own HTTP server, but never its entities.
func TestSDKAppBehindTheProxy(t *testing.T) {
	entityfixture.ForEachSDK(t, func(t *testing.T, s entityfixture.SDK) {
		proxy := fixture.FreeAddr(t)
		n := startSDKNode(t, "memory", s.Command(t, "jobs/jobs", "WEB=1"), "--proxy", proxy, "--route", "header:X-User")
		fixture.AwaitMatch(t, "^200", func() string { return n.job("Where", "a", "") }) // the port can open before the SDK connects
		const forged = `{"key": "a", "call_id": "c", "version": 0, "schema": 1, "state": {"count": 7}, "request": null}`
		for _, path := range []string{"/home", "/job.Add"} {
			if got := fixture.ResponseText(fixture.PostJSON("http://"+proxy+path, forged, "X-User", "mallory")); got != "200 page "+path {
				t.Errorf("%s: got %s", path, got)
			}
		}
		n.expectCount(t, "a", 1)
	})
}

func TestSDKBlockedEventLoop(t *testing.T) {
	entityfixture.ForEachSDK(t, func(t *testing.T, s entityfixture.SDK) {
		n := startSDKNode(t, "memory", s.Command(t, "jobs/jobs"), "--app-workers", "2")
		keys := n.awaitWorkers(t)
		defer n.load(t, keys["2"][0])()
		key := keys["1"][0]
		blocked := n.workerOf(t, key)
		if got := n.job("Block", key, ""); !strings.HasPrefix(got, "504 ") {
			t.Errorf("the blocking call: got %s", got)
		}
		fixture.AwaitMatch(t, `^200 .*"worker":"2"`, func() string { return n.job("Where", key, "", "Mesh-Timeout", "500ms") })
		n.expectCount(t, key, 1)
		if testkit.Size(false, true) { // takes over 10 seconds
			n.AwaitLog("unresponsive")
			fixture.AwaitGone(t, []int{blocked.Pid})
			n.awaitWorkers(t)
		}
	})
}

func TestSDKCrashFailsOnlyItsCause(t *testing.T) {
	entityfixture.ForEachSDK(t, func(t *testing.T, s entityfixture.SDK) {
		n := startSDKNode(t, "builtin", s.Command(t, "jobs/jobs"), "--entity", "job") // the flag must not require a port
		file := strconv.Quote(filepath.Join(t.TempDir(), "crashed"))
		var calls sync.WaitGroup
		var report sync.Once
		for _, key := range fixture.Keys(499) {
			calls.Go(func() {
				if got := n.job("Wait", key, file); got != "200 1" {
					report.Do(func() { t.Errorf("%s, and possibly others: got %s", key, got) })
				}
			})
		}
		if got := n.job("Crash", "cause", file); !strings.HasPrefix(got, "500 ") || !strings.Contains(got, "crash") {
			t.Errorf("the cause: got %s", got)
		}
		calls.Wait()
	})
}
