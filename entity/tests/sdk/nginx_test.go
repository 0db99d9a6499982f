//go:build process && linux

package sdk

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coder/websocket"

	"github.com/meshnode/meshnode/entity/tests/entityfixture"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/tests/fixture"
)

// startNginx serves the published configuration at front, and a proxy without any headers to the URL private at naive.
func startNginx(t *testing.T, front, public, naive, private string) {
	dir := t.TempDir()
	published, err := os.ReadFile("../../../deploy/nginx/meshnode.conf")
	fixture.Must(t, err)
	fixture.MustExecute(t, "openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", "/CN=mesh", "-keyout", dir+"/mesh.key", "-out", dir+"/mesh.crt")
	config := "daemon off; master_process off; pid nginx.pid; events {}\nhttp {\naccess_log off;\n"
	for _, module := range []string{"client_body", "proxy", "fastcgi", "uwsgi", "scgi"} {
		config += module + "_temp_path " + module + ";\n"
	}
	config += strings.NewReplacer("127.0.0.1:7181", public, "listen 443", "listen "+front, "/etc/nginx/tls", dir).Replace(string(published))
	config += fmt.Sprintf("server { listen %s; location / { proxy_pass %s; } }\n}\n", naive, private)
	fixture.Must(t, os.WriteFile(filepath.Join(dir, "nginx.conf"), []byte(config), 0o600))
	nginx := exec.CommandContext(t.Context(), "nginx", "-p", dir, "-c", "nginx.conf", "-e", "stderr")
	nginx.Stderr = t.Output()
	fixture.Must(t, nginx.Start())
	t.Cleanup(func() { _ = nginx.Wait() })
}

func TestSDKUsersBehindNginx(t *testing.T) {
	t.Parallel()
	tokens, flags := entityfixture.Users(t, sdkUserPolicy)
	alice := tokens["alice"]
	addrs := fixture.FreeAddrs(t, 3)
	n := startSDKNode(t, "builtin", entityfixture.SDKs[0].Command(t, "conformance/room"), append(flags, "--http-public", addrs[1])...)
	startNginx(t, addrs[0], addrs[1], addrs[2], n.URL)
	front := "https://" + addrs[0]
	naive := "http://" + addrs[2]

	ctx, cancel := context.WithTimeout(t.Context(), 2*testkit.Timeout)
	defer cancel()
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}
	defer client.CloseIdleConnections()
	// firstLine returns a response's status, and the start of its body.
	firstLine := func(method, url, token string) string {
		req, _ := http.NewRequestWithContext(ctx, method, url, nil)
		if token != "" {
			req.Header.Set("Authorization", "Bearer "+token)
		}
		resp, err := client.Do(req)
		if err != nil {
			return err.Error()
		}
		defer resp.Body.Close()
		line, _ := bufio.NewReader(resp.Body).ReadString('\n')
		return fmt.Sprint(resp.StatusCode, " ", line)
	}

	const call = "/v1/call/room.Caller?key=k"
	var last string
	testkit.EventuallyWithReason(t, testkit.Timeout, func() bool {
		last = firstLine("POST", front+call, alice)
		return strings.HasPrefix(last, `200 ["alice"`)
	}, func() string { return last })
	for _, c := range []struct{ method, url, token, want string }{
		{"GET", front + "/v1/entities/room/a%2Fb/events", alice, "200"},
		{"POST", front + call, "", "401"},
		{"GET", front + "/v1/members", alice, "404"},
		{"POST", naive + call, alice, "200"},
		{"POST", naive + call, "", "401"},
		{"GET", naive + "/v1/members", "", "401"},
	} {
		if got := firstLine(c.method, c.url, c.token); !strings.HasPrefix(got, c.want) {
			t.Errorf("%s %s with the token %.8q: %s; want %s", c.method, c.url, c.token, got, c.want)
		}
	}

	socket, _, err := websocket.Dial(ctx, front+"/v1/connect", &websocket.DialOptions{HTTPClient: client})
	fixture.Must(t, err)
	defer func() { _ = socket.CloseNow() }()
	fixture.Must(t, socket.Write(ctx, websocket.MessageText, fixture.EncodeJSON(object{"hello": object{"token": alice}})))
	if _, line, err := socket.Read(ctx); !strings.HasPrefix(string(line), `{"hello"`) {
		t.Errorf("the socket answers %q, %v", line, err)
	}
}
