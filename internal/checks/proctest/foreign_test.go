//go:build process

package proctest

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// TestForeignClients runs third-party HTTP and MessagePack-RPC clients against a cluster.
// PROCTEST_MPRPC names a copy of the directory mprpc with its npm packages installed.
func TestForeignClients(t *testing.T) {
	dir := os.Getenv("PROCTEST_MPRPC")
	if dir == "" {
		t.Fatal("this test needs packages from npm and Debian: run .ci/run foreign")
	}
	const host, peer = "127.0.0.1", "node-2"
	dev := startDev(t, 3)
	port := portOf(dev.addr)
	url := awaitMatch(t, `(http://127[0-9.]+:\d+)\D`, dev.log.String)[1]

	t.Run("curl", func(t *testing.T) { testCurl(t, url, peer) })
	// Each script prints one line per case, which starts with "ok" or "FAIL".
	passed, failed := regexp.MustCompile(`(?m)^ok `), regexp.MustCompile(`(?m)^FAIL `)
	for name, command := range map[string][]string{
		"perl":             {"perl", "http/client.pl", url, peer},
		"msgpack5rpc":      {"node", dir + "/msgpack5rpc.js", host, port, peer},
		"msgpack-rpc-lite": {"node", dir + "/lite.js", host, port, peer},
		"pynvim":           {"/usr/bin/python3", dir + "/pynvim_client.py", host, port, peer},
		"neovim": {
			"env", "MESH_HOST=" + host, "MESH_PORT=" + port, "MESH_OTHER=" + peer,
			"nvim", "--headless", "-u", "NONE", "-i", "NONE", "-c", "luafile " + dir + "/nvim.lua",
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := execute(t, command[0], command[1:]...)
			out := r.stdout + "\n" + r.stderr
			cases := len(passed.FindAllString(out, -1))
			t.Logf("%s: %d cases passed", name, cases)
			if r.status != 0 || cases == 0 || failed.MatchString(out) {
				t.Errorf("exit status %d:\n%s", r.status, out)
			}
		})
	}
}

// testCurl runs the commands of docs/reference/http.md.
func testCurl(t *testing.T, url, peer string) {
	for _, tc := range []struct {
		name, path, want string
		flags            []string
	}{
		{"call by key", "/v1/call/mesh.Echo?key=alice", `"data":"tea"`, []string{"-d", `"tea"`}},
		{"call by peer", "/v1/call/mesh.Ping?peer=" + peer, `"node":"` + peer + `"`, []string{"-d", "{}"}},
		{"key in a header", "/v1/call/mesh.Echo", "Mesh-Partition", []string{"-i", "-H", "Mesh-Key: alice", "-d", "1"}},
		{"HTTP/2", "/livez", "HTTP/2 200", []string{"-i", "--http2-prior-knowledge"}},
		{"owners", "/v1/owner?key=alice", `"owners":`, nil},
	} {
		r := execute(t, "curl", append([]string{"-sS", url + tc.path}, tc.flags...)...)
		if !strings.Contains(r.stdout, tc.want) {
			t.Errorf("%s: want %s in:\n%s%s", tc.name, tc.want, r.stdout, r.stderr)
		}
	}
	// The stream never ends, so curl times out.
	awaitMatch(t, "event: ", func() string { return execute(t, "curl", "-sSN", "-m", "1", url+"/v1/events").stdout })
}
